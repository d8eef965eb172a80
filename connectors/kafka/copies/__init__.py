"""The add-on for `windowed copy`: its declaration, and taking over a group."""
