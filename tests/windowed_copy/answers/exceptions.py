"""The cells that cannot agree, each with the reason that the run must give."""


def reason_to_differ(column, source, target):
    return ""
