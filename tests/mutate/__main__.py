"""Try a random sample of the protocol's mutants against the quick tests, and list the survivors.

Each result is kept in .run/mutate, so a second call continues the first.
"""

import argparse
import json
import random
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed

from tests.architecture.source import ROOT
from tests.mutate.mutants import mutants_of
from tests.mutate.protocol import PROTOCOL
from tests.mutate.trials import record_lines, try_mutant

FOLDER = ROOT / ".run" / "mutate"
RESULTS = FOLDER / "results.jsonl"


def parse_options():
    parser = argparse.ArgumentParser(prog="make mutate MUTANTS=…", description=__doc__)
    parser.add_argument("names", nargs="*", help="try these mutants again, instead of a sample")
    parser.add_argument("--count", type=int, default=150, help="the sample's size; default: 150")
    parser.add_argument("--skip", type=int, default=0, help="leave out the first so many mutants")
    parser.add_argument("--seed", default="1", help="decides the order of mutants; default: 1")
    parser.add_argument("--again", action="store_true", help="try the sample's survivors again")
    parser.add_argument("--workers", type=int, default=2, help="default: 2")
    return parser.parse_args()


def draw(mutants, options):
    if unknown := set(options.names) - {mutant.name for mutant in mutants}:
        sys.exit(
            f"There is no mutant {min(unknown)}. Its line may have changed since it was tried."
        )
    if options.names:
        return [mutant for mutant in mutants if mutant.name in options.names]
    # A mutant keeps its place in this order when others come or go.
    order = sorted(mutants, key=lambda mutant: random.Random(options.seed + mutant.name).random())
    return order[options.skip :][: options.count]


def stored_results():
    lines = RESULTS.read_text().splitlines() if RESULTS.exists() else []
    return {result["name"]: result for result in map(json.loads, lines)}


def is_due(mutant, results, options):
    if options.names or mutant.name not in results:
        return True
    return options.again and not results[mutant.name]["caught_by"]


def try_all(mutants, workers):
    tests = record_lines(FOLDER / "lines.json", workers)
    pool = ThreadPoolExecutor(workers)
    trials = {pool.submit(try_mutant, mutant, tests): mutant for mutant in mutants}
    try:
        for number, trial in enumerate(as_completed(trials), 1):
            mutant = trials[trial]
            catcher, note = trial.result()
            with RESULTS.open("a") as file:
                result = {"name": mutant.name, "caught_by": catcher, "note": note}
                file.write(json.dumps(result) + "\n")
            outcome = f"caught by {catcher}" if catcher else "SURVIVED"
            sys.stderr.write(f"{number}/{len(mutants)} {mutant.path}:{mutant.lines[0]} {outcome}\n")
    finally:
        pool.shutdown(cancel_futures=True)


def main():
    options = parse_options()
    FOLDER.mkdir(parents=True, exist_ok=True)
    mutants = [one for path in PROTOCOL for one in mutants_of(path, (ROOT / path).read_text())]
    sample = draw(mutants, options)
    results = stored_results()
    if due := [mutant for mutant in sample if is_due(mutant, results, options)]:
        try_all(due, options.workers)
        results = stored_results()
    survivors = [mutant for mutant in sample if not results[mutant.name]["caught_by"]]
    for mutant in sorted(survivors, key=lambda mutant: (mutant.path, mutant.lines[0])):
        sys.stdout.write(f"\n{mutant.describe()}\n    {results[mutant.name]['note']}\n")
    caught = len(sample) - len(survivors)
    sys.stdout.write(f"\nCaught {caught} of {len(sample)}, drawn from {len(mutants)} mutants.\n")


if __name__ == "__main__":
    main()
