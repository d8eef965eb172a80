"""The supported databases: one module each, named after its SQLAlchemy dialect.

To add a database, create `NAME.py` in this folder with one subclass of `base.Database`. Import its
driver inside methods only, so that the module also loads where the driver is not installed.
"""
