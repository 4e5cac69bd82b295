"""Compare Sextant's engine with Docker's on generated requests. Needs root and `make peers`."""

import argparse
import contextlib
import math
import secrets
import sys
from pathlib import Path

from tests.support.docker.differential.generator import Generator
from tests.support.docker.differential.runner import STEPS, Runner
from tests.support.docker.differential.sloppy import SloppyGenerator
from tests.support.docker.engines import Engine, our_engine, real_engine


def show(line: str) -> None:
    sys.stdout.write(f"{line}\n")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.docker.differential", description=__doc__)
    parser.add_argument("--requests", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), help="of the first sequence")
    parser.add_argument("--show", type=int, metavar="SEED", help="play one sequence, and print every step")
    parser.add_argument("--sloppy", action="store_true", help="write each request as a careless or old client would")
    parser.add_argument("--verbose", action="store_true", help="print every step")
    parser.add_argument("--jobs", type=int, default=4, help="sequences that are played at once")
    parser.add_argument("--control", action="store_true", help="compare Docker with Docker, to test the tester")
    for side in ("--ours", "--theirs"):
        parser.add_argument(side, type=Path, metavar="FOLDER", help="of a test engine that is already running")
    arguments = parser.parse_args()
    generator = SloppyGenerator if arguments.sloppy else Generator
    with contextlib.ExitStack() as stack:
        second_engine = real_engine if arguments.control else our_engine
        docker = stack.enter_context(contextlib.ExitStack())
        theirs = Engine(arguments.theirs) if arguments.theirs else docker.enter_context(real_engine())
        ours = Engine(arguments.ours) if arguments.ours else stack.enter_context(second_engine())
        for engine in (theirs, ours):
            engine.pull_first_image()
        if arguments.show is not None:
            play = Runner(theirs, ours, generator=generator).play(arguments.show)
            show("\n".join(play.transcript))
            return bool(play.findings)
        runner = Runner(theirs, ours, show if arguments.verbose else lambda _line: None, generator=generator)
        seed = arguments.seed
        try:
            while (remaining := arguments.requests - runner.statuses.total()) > 0:  # a divergence ends a sequence
                seeds = range(seed, seed + math.ceil(remaining / STEPS))
                runner.check_all(seeds, arguments.jobs)
                seed = seeds.stop
                if runner.is_docker_stuck:
                    docker.close()
                    runner.replace_docker(docker.enter_context(real_engine()))
        finally:
            show(f"seeds from {arguments.seed}: {runner.report()}")
    return bool(runner.findings)


if __name__ == "__main__":
    sys.exit(main())
