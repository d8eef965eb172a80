"""The guard and its rulings, compared with a model of the manual."""
