"""Every networked connector behind a proxy that fails."""
