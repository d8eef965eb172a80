"""Keeps an import working that copies of the word-count sample of version 0.1 contain."""

from windowed_base.clients.urls import make_engine

__all__ = ["make_engine"]
