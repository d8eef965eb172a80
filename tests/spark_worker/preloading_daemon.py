"""PySpark's worker daemon, with the imports done once instead of in every worker.

Spark puts pyspark.zip first on a worker's path. It has no bytecode, so each new worker would
compile PySpark again. This file has a folder to itself so that workers can import nothing else.
"""

import gc
import importlib
import sys
from contextlib import suppress
from importlib.machinery import PathFinder

if __name__ == "__main__":
    unzipped = [path for path in sys.path if not path.endswith(("pyspark.zip", "-src.zip", ".jar"))]
    # Some tests give the workers a Python without packages. That one needs the archives.
    if PathFinder.find_spec("pyspark", unzipped):
        sys.path[:] = unzipped
        sys.path_importer_cache.clear()
    importlib.import_module("pyspark.worker")
    for name in ("pyarrow", "pandas"):
        with suppress(ImportError):
            importlib.import_module(name)
    # A worker collects garbage after each task. It need not look at the modules.
    gc.freeze()
    importlib.import_module("pyspark.daemon").manager()
