"""The add-on for `windowed copy`, and for starting over."""
