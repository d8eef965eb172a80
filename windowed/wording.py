"""Keeps an import working that copies of the word-count sample of version 0.1 contain."""

from windowed.progress import size_text as sized

__all__ = ["sized"]
