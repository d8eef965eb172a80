"""What connectors and `windowed copy` share."""
