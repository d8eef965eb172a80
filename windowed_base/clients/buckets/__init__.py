"""Locations in S3, Google Cloud Storage and Azure, and their clients."""
