"""What both lake sinks tell `windowed copy`."""
