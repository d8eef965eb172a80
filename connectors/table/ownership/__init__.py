"""The add-on that asks a source where its rows came from."""
