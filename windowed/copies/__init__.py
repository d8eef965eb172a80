"""The add-on for pipelines without a transform, and for starting over."""
