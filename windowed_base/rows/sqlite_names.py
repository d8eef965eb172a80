"""What the declared type of a SQLite column says about its values."""

# Part of a type name and the affinity that it implies, in SQLite's order of precedence.
AFFINITIES = (
    ("INT", "INTEGER"),
    ("CHAR", "TEXT"),
    ("CLOB", "TEXT"),
    ("TEXT", "TEXT"),
    ("BLOB", "BLOB"),
    ("REAL", "REAL"),
    ("FLOA", "REAL"),
    ("DOUB", "REAL"),
)
# Patterns for the lower-case names with NUMERIC affinity, which keeps values of any kind. Only its
# values show what a column with an unknown name holds.
NUMBER_NAMES = r"(num(eric|ber)?|dec(imal(_number)?)?|(small)?money) *(\(.*\))?"
BOOLEAN_NAMES = r"(bool(ean)?|bit)"
TIME_NAMES = r"(date|((small)?datetime|timestamp).*)"
_KNOWN_NAMES = f"({NUMBER_NAMES}|{BOOLEAN_NAMES}|{TIME_NAMES}|json)"
_WITH_OTHER_AFFINITY = "|".join(word.lower() for word, _ in AFFINITIES)
UNKNOWN_NAMES = f"(?!{_KNOWN_NAMES}$|.*({_WITH_OTHER_AFFINITY})).+"
