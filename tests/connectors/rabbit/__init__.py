"""Tests of RabbitInput, on a real broker."""
