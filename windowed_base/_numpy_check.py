"""Says what to pin if pyarrow refuses the installed NumPy. pip does not know of that conflict."""

try:
    import pyarrow  # noqa: F401
except ImportError as error:
    if "numpy" in str(error).lower():
        error.add_note(
            'To keep NumPy 1, run: pip install "pyarrow<26"\n'
            'To upgrade it instead, run: pip install "numpy>=2"'
        )
    raise
