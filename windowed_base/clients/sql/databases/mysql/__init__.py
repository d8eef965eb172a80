"""The catalog and the types of MySQL and MariaDB."""
