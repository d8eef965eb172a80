"""Features of a pipeline, tested together against a model."""
