"""Compare Sextant's engine with Docker's on generated requests. Needs root and `make peers`."""

import argparse
import contextlib
import secrets
import sys
from pathlib import Path

from tests.support.docker.differential.runner import Runner
from tests.support.docker.engines import Engine, our_engine, real_engine


def show(line: str) -> None:
    sys.stdout.write(f"{line}\n")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.docker.differential", description=__doc__)
    parser.add_argument("--requests", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), help="of the first sequence")
    parser.add_argument("--show", type=int, metavar="SEED", help="play one sequence, and print every step")
    parser.add_argument("--no-replay", action="store_true", help="do not tell races from other differences")
    parser.add_argument("--control", action="store_true", help="compare Docker with Docker, to test the tester")
    for side in ("--ours", "--theirs"):
        parser.add_argument(side, type=Path, metavar="FOLDER", help="of a test engine that is already running")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        second_engine = real_engine if arguments.control else our_engine
        theirs = Engine(arguments.theirs) if arguments.theirs else stack.enter_context(real_engine())
        ours = Engine(arguments.ours) if arguments.ours else stack.enter_context(second_engine())
        for engine in (theirs, ours):
            engine.pull_first_image()
        if arguments.show is not None:
            return bool(Runner(theirs, ours, show).play(arguments.show).findings)
        runner, seed = Runner(theirs, ours), arguments.seed
        try:
            while runner.statuses.total() < arguments.requests:
                runner.check(seed, replays=not arguments.no_replay)
                seed += 1
        finally:
            show(f"seeds {arguments.seed} to {seed - 1}: {runner.report()}")
    return bool(runner.findings)


if __name__ == "__main__":
    sys.exit(main())
