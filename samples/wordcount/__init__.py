"""Count words from files or Kafka into a database or a Delta table, exactly once.

job.py                                 the job itself: one file to copy
topic_to_topic.py                      running totals from one topic into another: also one file
words.py, topics.py                    the same pipeline with options, for files and for Kafka
__main__.py, arguments.py, report.py   the command `python -m samples.wordcount`
database.py, delta.py                  reading the counts back
demo.py, kafka_demo.py, killing.py     demos that kill the command and verify its result
stdlib.py                              sample text
"""

from samples.wordcount.job import count_words
from samples.wordcount.topics import build_from_topics
from samples.wordcount.words import build

__all__ = ["build", "build_from_topics", "count_words"]
