"""Turns a window's rows into records, and commits them with the ledger."""
