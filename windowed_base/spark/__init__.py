"""What the connectors share for Spark: fetching rows, shipping code, and differing versions."""
