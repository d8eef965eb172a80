"""What differs between databases: one module each, with one subclass of `base.Source`."""
