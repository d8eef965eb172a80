"""Tests of pipelines with state, without Spark. They share the word count in `world.py`."""
