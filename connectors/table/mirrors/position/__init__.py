"""What a ChangeInput remembers between windows, and how the log stores it."""
