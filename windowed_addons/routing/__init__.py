"""Fills a lake table or a folder for each frame, where no transaction spans two of them."""
