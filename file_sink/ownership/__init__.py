"""The add-on that knows whose files a folder has, before they are deleted."""
