"""Turns bytes and text into typed values, for all inputs."""
