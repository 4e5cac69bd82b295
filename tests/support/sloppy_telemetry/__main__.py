"""Sends the same sloppy requests to one of Sextant's servers and its original, and prints each unlisted difference."""

import argparse
import asyncio
import sys
import tempfile
from pathlib import Path

from tests.support.sloppy_telemetry.runner import compare_collectors, compare_metrics_servers


def _main():
    parser = argparse.ArgumentParser(prog="python -m tests.support.sloppy_telemetry", description=__doc__)
    parser.add_argument("original", choices=["otelcol", "prometheus"])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=2000, help="how many requests to generate")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        if arguments.original == "otelcol":
            findings = asyncio.run(compare_collectors(Path(scratch), arguments.seed, arguments.requests))
        else:
            findings = compare_metrics_servers(Path(scratch), arguments.seed, arguments.requests)
    lines = sorted(set(findings.unlisted))
    lines += [f"accepted {count} times: {reason}" for reason, count in findings.accepted.most_common()]
    lines.append(f"status codes: {dict(sorted(findings.codes.items()))}")
    lines.append(f"{findings.codes.total()} requests, {len(findings.unlisted)} unlisted differences")
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if findings.unlisted else 0


if __name__ == "__main__":
    sys.exit(_main())
