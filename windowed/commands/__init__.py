"""The commands of `windowed` and `python -m windowed`.

To add a command, add a file NAME.py with a function NAME to this folder. Typer turns the function's
parameters into arguments and options, and its docstring into the help. `reset.py` is a short
example. Files whose names start with an underscore are helpers, not commands.
"""
