"""The top words for each minute of event time."""
