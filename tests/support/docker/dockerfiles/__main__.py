"""Runs the cases of a range of seeds. The exit code is 1 if any differs."""

import argparse
import collections
import sys
from functools import partial
from pathlib import Path

from tests.support.docker.dockerfiles.builders import BUILDERS, build_on, judge, plain_buildkit, remembering
from tests.support.docker.dockerfiles.generator import generate
from tests.support.docker.engines import real_engine

SHOWN_DETAILS = 6


def seeds_of(text: str) -> range:
    first, _, end = text.partition(":")
    return range(int(first), int(end or int(first) + 1))


def say(*lines: object) -> None:
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--builder", choices=BUILDERS, required=True)
    parser.add_argument("--seeds", type=seeds_of, nargs="+", required=True, metavar="FIRST[:END]")
    parser.add_argument("--answers", type=Path, metavar="FOLDER", help="keep Docker's results there for later runs")
    options = parser.parse_args()
    counts = collections.Counter()
    with real_engine() as real, plain_buildkit(real) as plain, BUILDERS[options.builder]() as ours:
        dockers = partial(build_on, real)
        if options.answers:
            dockers = remembering(dockers, options.answers)
        for seed in (seed for seeds in options.seeds for seed in seeds):
            case = generate(seed)
            verdict, details = judge(case, dockers, plain, ours, may_refuse=options.builder == "buildah")
            counts[verdict] += 1
            shown = [case] if verdict == "different" else []
            say(f"seed {seed}: {verdict}", *details[:SHOWN_DETAILS], *shown)
    say(dict(counts))
    return 1 if counts["different"] else 0


if __name__ == "__main__":
    sys.exit(main())
