"""Keeps an import working that the word-count sample showed up to version 0.3."""

from windowed_base.clients.buckets.object_store import ObjectPlace, is_object_url

__all__ = ["ObjectPlace", "is_object_url"]
