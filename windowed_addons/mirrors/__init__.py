"""What the sinks of mirrors and histories share: ending a copy by the keys that it has seen."""
