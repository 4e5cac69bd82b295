"""Compare `sextant compose` with Docker Compose on small generated projects. Needs root and `make peers`."""

import argparse
import contextlib
import itertools
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from tests.support.docker.compose import reach
from tests.support.docker.engines import our_engine, real_engine


def show(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def seed_ranges(text: str) -> list[int]:
    bounds = ([int(number) for number in part.split(":")] for part in text.split(","))
    return [seed for first, *end in bounds for seed in range(first, end[0] if end else first + 1)]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.docker.compose", description=__doc__)
    parser.add_argument("--seeds", type=seed_ranges, default="0:20", metavar="FIRST[:END],...")
    parser.add_argument("--jobs", type=int, default=2, help="projects that are compared at once")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compose-")))
        theirs = stack.enter_context(reach.with_servers(stack.enter_context(real_engine()), is_docker=True))
        ours = stack.enter_context(reach.with_servers(stack.enter_context(our_engine()), is_docker=False))

        def differs(seed: int) -> bool:
            try:
                differences = reach.compare(theirs, ours, folder, seed)
            except AssertionError as error:
                differences = [f"it could not be compared: {error}"]
            show(f"seed {seed}: " + ("\n  ".join(["differs", *differences]) if differences else "the same"))
            return bool(differences)

        clock = SystemClock()
        began, failed = clock.monotonic(), 0
        for _, group in itertools.groupby(arguments.seeds, reach.has_firewall):
            seeds = list(group)
            reach.set_firewall((theirs, ours), seeds[0])
            with ThreadPoolExecutor(arguments.jobs) as pool:
                failed += sum(pool.map(differs, seeds))
        count = len(arguments.seeds)
        show(f"{failed} of {count} projects differ; {(clock.monotonic() - began) / count:.1f} s for each")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
