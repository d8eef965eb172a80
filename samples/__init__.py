"""Complete jobs to copy from. Start with wordcount/job.py."""
