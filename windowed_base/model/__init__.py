"""The values that all packages exchange, such as plans and windows."""
