"""Sends the same sloppy requests to Sextant and to kube-apiserver, and prints each unlisted difference."""

import argparse
import gc
import re
import sys
import tempfile
from pathlib import Path

import uvloop

from tests.support.sloppy.generator import round_of
from tests.support.sloppy.runner import compare


def _main():
    parser = argparse.ArgumentParser(prog="python -m tests.support.sloppy", description=__doc__)
    parser.add_argument("program", help="the kube-apiserver to compare with")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=2000, help="how many requests to generate")
    parser.add_argument("--only", default="", help="send only those whose description matches this regular expression")
    arguments = parser.parse_args()
    requests = [one for one in round_of(arguments.seed, arguments.requests) if re.search(arguments.only, str(one))]
    gc.set_threshold(100_000)
    with tempfile.TemporaryDirectory() as scratch:
        runner = uvloop.run(compare(arguments.program, Path(scratch), requests))
    lines = sorted(runner.findings)
    lines += [f"accepted {count} times: {reason}" for reason, count in runner.accepted.most_common()]
    lines.append(f"status codes: {dict(sorted(runner.codes.items()))}")
    lines.append(f"{runner.codes.total()} requests, {len(runner.findings)} unlisted differences")
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if runner.findings or not runner.codes else 0


if __name__ == "__main__":
    sys.exit(_main())
