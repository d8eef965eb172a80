"""The manual's DAGs on a real Airflow."""
