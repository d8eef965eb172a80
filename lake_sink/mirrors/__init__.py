"""What only mirrors and histories need: changes, migrations and sweeps."""
