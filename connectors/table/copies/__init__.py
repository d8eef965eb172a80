"""The add-on for `windowed copy`: its declaration, and the columns' types."""
