"""`python -m samples.passthrough.driver INPUT OUTPUT STATE [--plain]`: run the copy job once.

With `--plain` it runs without Spark.
"""

from __future__ import annotations

import sys

from samples.passthrough.copying import build
from samples.session import local_session, need_java
from windowed import drained
from windowlog import KitError


def main(words: list[str]) -> int:
    """Return 0 if all input was copied. Otherwise print the reason and return 1."""
    plain = "--plain" in words
    source, target, state = (word for word in words if word != "--plain")
    try:
        if plain:
            build(source, target, state).run(None, until=drained(), progress=False)
            return 0
        need_java()
        spark = local_session("passthrough")
        try:
            build(source, target, state).run(spark, until=drained(), progress=False)
        finally:
            spark.stop()
    except (KitError, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
