"""ChangeInput, which reads the changes of PostgreSQL tables from the write-ahead log.

`input.py` plans a window in these steps, of which `tables.py` runs the first two:

1. `catalog/` finds the tables and publishes them.
2. `migrations/` compares each table with its state after the last window.
3. `slot/` reads the changes, and `copier.py` reads the rows of a copy.
4. `window/` joins both into the rows of the window.
5. `position/` stores where the next window starts.
"""
