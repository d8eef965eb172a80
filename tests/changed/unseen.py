"""The mark of a test that depends on more than the lines that it executes itself."""


def mark():
    """Do nothing. testmon records that the running test has executed this file."""
