"""The public import path of HdfsTree, for `storage=`. The code is in `file_sink/filesystems/`."""

from file_sink.filesystems.hdfs import HdfsTree

__all__ = ["HdfsTree"]
