"""Keeps an import working that copies of the word-count sample of version 0.1 contain."""

from windowlog.access.urls import make_engine

__all__ = ["make_engine"]
