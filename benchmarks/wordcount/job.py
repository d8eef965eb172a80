"""The word count as a job file for `windowed run`, with every default and no session of its own."""

from benchmarks.wordcount.programs import DATABASE, INBOX, count_words
from windowed import FileInput, JdbcSink, Pipeline, accumulate

mode = accumulate(key=["word"], add=["count"])
pipeline = Pipeline(
    "wordcount",
    inputs={"lines": FileInput(INBOX)},
    transform=count_words,
    sinks={"counts": JdbcSink(f"duckdb:///{DATABASE}", table="word_counts", mode=mode)},
    log="log",
)
