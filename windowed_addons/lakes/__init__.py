"""What the inputs and the sinks of lake tables share."""
