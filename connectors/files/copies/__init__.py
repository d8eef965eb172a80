"""The add-on for `windowed copy`: its declaration, and detecting a format."""
