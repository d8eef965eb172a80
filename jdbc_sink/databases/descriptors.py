"""Keeps imports working from before this module moved to `windowlog.access`."""

from windowlog.access.descriptors import borrow, lock_again, one_at_a_time, opened, read_head

__all__ = ["borrow", "lock_again", "one_at_a_time", "opened", "read_head"]
