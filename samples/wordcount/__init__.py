"""Count words from files or Kafka into a database or a Delta table, exactly once.

Each job is one file that you can copy:

job.py                   from text files into DuckDB; begin with this one
kafka_to_postgresql.py   from Kafka into PostgreSQL and an archive of files, with the log on HDFS
topic_to_topic.py        running totals from one topic into another

Each has a function `build`, and a unit test beside it, such as test_job.py, which needs no server.

`python -m samples.wordcount FOLDER` counts your own files. The folder demo/ has the parts of that
command, and the demos that kill a word count and verify its result.
"""

from samples.wordcount.demo.topics import build_from_topics
from samples.wordcount.demo.words import build
from samples.wordcount.job import count_words

__all__ = ["build", "build_from_topics", "count_words"]
