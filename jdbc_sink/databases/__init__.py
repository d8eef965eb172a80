"""The supported databases: one module or folder each, named after its SQLAlchemy dialect.

To add a database, create `NAME.py` in this folder with one subclass of `base.Database`, which names
its subclasses of the classes in `parts/`. Import its driver inside methods only, so that the module
also loads where the driver is not installed.
"""
