"""What only mirrors and histories need: changes, migrations, sweeps and comparisons."""
