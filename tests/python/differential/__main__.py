"""Searches for differences from a peer, and saves a shrunk case for each kind. Exits 1 if it finds any.

Once a difference is fixed, move its case to PEER/cases and name it; CI then replays it without the peer.
"""

import argparse
import json
import random
import sys
import tempfile
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import hypothesis

from differential import NotComparable
from differential.compare import PEERS, driver_of, first_difference

# A difference counts only if it remains with waits that are this much longer.
PATIENT = 4
# After ten examples, Hypothesis mostly mutates earlier ones, which repeats nearly the same scenario.
BATCH = 10
# Scenarios that are saved for one kind of difference.
SAVED_MAX = 5


class Stop(BaseException):
    """Passes through Hypothesis, which has no time limit of its own."""


class Search:
    def __init__(self, driver, sides, options):
        self.driver, self.sides, self.options = driver, sides, options
        self.counts = Counter()
        self.kinds = Counter()
        self.tried = set()

    def compare(self, scenario, patience):
        started = time.monotonic()
        with ThreadPoolExecutor() as pool:
            runs = [
                pool.submit(run, json.loads(json.dumps(scenario)), patience) for run in self.sides
            ]
        theirs, ours = (run.result() for run in runs)
        time.sleep((time.monotonic() - started) * self.options.idle)
        return first_difference(self.driver, scenario, theirs, ours), theirs

    def confirmed(self, scenario, kind):
        """Returns the case, if the difference is reproducible."""
        difference, theirs = self.compare(scenario, PATIENT)
        if difference and difference.kind == kind:
            return {"difference": vars(difference), "scenario": scenario, "peer": theirs}
        return None

    def discover(self, scenario):
        """Returns the kind and the case of a difference that is new."""
        if (key := hash(json.dumps(scenario))) in self.tried:
            return None
        self.tried.add(key)
        difference, _ = self.compare(scenario, 1)
        self.counts["compared"] += 1
        if not difference:
            return None
        if difference.kind in self.kinds:
            self.kinds[difference.kind] += 1
            # The same symptom can have another cause.
            if self.kinds[difference.kind] <= SAVED_MAX:
                self.save(
                    f"again-{self.counts['compared']}", {**vars(difference), "scenario": scenario}
                )
            return None
        if case := self.confirmed(scenario, difference.kind):
            self.kinds[difference.kind] = 1
            return difference.kind, case
        self.counts["not reproducible"] += 1
        self.save(
            f"unstable-{self.counts['not reproducible']}",
            {**vars(difference), "scenario": scenario},
        )
        return None

    def reproduce(self, scenario, kind):
        self.counts["run for shrinking"] += 1
        difference, _ = self.compare(scenario, 1)
        return difference and difference.kind == kind and self.confirmed(scenario, kind)

    def until_first_difference(self, seed, deadline):
        kind = case = None

        def differs(scenario):
            nonlocal kind, case, deadline
            if time.monotonic() > deadline:
                raise Stop
            try:
                if kind and (smaller := self.reproduce(scenario, kind)):
                    case = min(smaller, case, key=lambda each: len(json.dumps(each["scenario"])))
                    return True
                if not kind and (found := self.discover(scenario)):
                    kind, case = found
                    deadline = time.monotonic() + self.options.shrink_seconds
                    return True
            except NotComparable:
                self.counts["not comparable"] += not kind
            except Exception:  # noqa: BLE001 - a broker that crashes must not end the search
                self.counts["errors"] += 1
                self.save(
                    f"error-{self.counts['errors']}",
                    {"error": traceback.format_exc(), "scenario": scenario},
                )
                time.sleep(1)
            return False

        settings = hypothesis.settings(
            max_examples=BATCH,
            deadline=None,
            database=None,
            phases=["generate", "shrink"],
            derandomize=False,
        )
        with suppress(Stop, hypothesis.errors.NoSuchExample, hypothesis.errors.Flaky):
            hypothesis.find(
                self.driver.scenarios(), differs, settings=settings, random=random.Random(seed)
            )
        if case:
            print(f"{self.save(f'seed-{seed}', case)}: {case['difference']}", flush=True)

    def save(self, name, case):
        path = self.options.out / f"{self.options.peer}-{name}.json"
        write(path, case)
        return path

    def run(self):
        batch, deadline = 0, time.monotonic() + self.options.seconds
        try:
            while time.monotonic() < deadline:
                self.until_first_difference(f"{self.options.seed}-{batch}", deadline)
                batch += 1
        finally:
            print(
                f"seed {self.options.seed}: {dict(self.counts)}; {len(self.kinds)} kinds of difference"
            )
            for kind, count in self.kinds.most_common():
                print(f"{count:6} {kind}")
        return bool(self.kinds or self.counts["errors"] or not self.counts["compared"])

    def record(self):
        failed = False
        for path in self.options.record:
            case = json.loads(path.read_text())
            difference, case["peer"] = self.compare(case["scenario"], PATIENT)
            write(path, case)
            print(f"{path}: {difference or 'same'}", flush=True)
            failed |= bool(difference)
        return failed


def write(path, case):
    path.parent.mkdir(parents=True, exist_ok=True)
    lines = ",\n".join(f" {json.dumps(key)}: {json.dumps(value)}" for key, value in case.items())
    path.write_text(f"{{\n{lines}\n}}\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("peer", choices=PEERS)
    parser.add_argument("--seconds", type=float, default=3600)
    parser.add_argument("--shrink-seconds", type=float, default=60, help="for each difference")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument(
        "--idle",
        type=float,
        default=0,
        help="pause after a scenario, as a multiple of its duration",
    )
    parser.add_argument(
        "--out", type=Path, default=Path(tempfile.gettempdir()) / "isthmus-differences"
    )
    parser.add_argument(
        "--record", type=Path, nargs="+", help="run these cases, and update the peer's observations"
    )
    options = parser.parse_args()
    driver = driver_of(options.peer)
    with ExitStack() as stack:
        sides = [
            stack.enter_context(start(Path(stack.enter_context(tempfile.TemporaryDirectory()))))
            for start in (driver.peer, driver.isthmus)
        ]
        search = Search(driver, sides, options)
        return search.record() if options.record else search.run()


if __name__ == "__main__":
    sys.exit(main())
