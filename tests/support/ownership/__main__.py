"""Play random sequences of commands and faults on a Compose project. Needs root and `make peers`."""

import argparse
import secrets
import signal
import sys
import tempfile
import traceback
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from tests.support.ownership.machine import COMMITS, CURRENT, LAST, Releases, open_folder
from tests.support.ownership.sequence import Sequence, Setup, new_sequence
from tests.support.ownership.steps import WEIGHTS

_CLOCK = SystemClock()


def show(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.support.ownership", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), help="of the first sequence")
    parser.add_argument("--steps", type=int, default=200, help="of all sequences together")
    parser.add_argument("--length", type=int, default=25, help="the steps of one sequence")
    parser.add_argument("--rootless", action="store_true", help="run the cluster as an ordinary user")
    parser.add_argument("--release", choices=["last"], help="test the last release in place of this checkout")
    parser.add_argument("--start", choices=[*COMMITS, CURRENT], help="the cluster's first release; default: by seed")
    parser.add_argument("--replay", nargs="+", choices=WEIGHTS, metavar="STEP", help="play these steps once")
    parser.add_argument("--patience", type=float, default=60, help="the seconds within which a service must run")
    parser.add_argument("--logs", type=Path, default=Path(tempfile.gettempdir(), "ownership-logs"), help="of failures")
    parser.add_argument("--verbose", action="store_true", help="print every step")
    return parser.parse_args()


class Runner:
    def __init__(self, arguments: argparse.Namespace, releases: Releases) -> None:
        self.counts = Counter()
        self.failed_seeds = []
        self._arguments = arguments
        self._releases = releases
        self._seconds = Counter()
        self._records = 0

    def play(self, seed: int) -> None:
        """Play one sequence. A failure ends it and is printed."""
        arguments = self._arguments
        subject = LAST if arguments.release else CURRENT
        start = arguments.start or (subject if arguments.release else (CURRENT, LAST)[seed % 2])
        setup = Setup(start, subject, arguments.rootless, arguments.patience)
        count = min(arguments.length, arguments.steps - self.counts.total())
        try:
            with new_sequence(setup, self._releases, arguments.logs / str(seed)) as sequence:
                self._play_steps(sequence, arguments.replay or sequence.random_steps(seed, count))
        except Exception as error:  # noqa: BLE001 - reported, and the next sequence goes on
            self.failed_seeds.append(seed)
            is_finding = isinstance(error, AssertionError)
            lines = traceback.format_exception_only(error) if is_finding else traceback.format_exception(error)
            show(f"seed {seed} FAILED: {''.join(lines)}")
        else:
            show(f"seed {seed} passed: {len(sequence.taken)} steps from {start}")

    def _play_steps(self, sequence: Sequence, steps: Iterable[str]) -> None:
        try:
            for step in steps:
                self.counts[step] += 1
                started = _CLOCK.monotonic()
                sequence.play(step)
                seconds = _CLOCK.monotonic() - started
                self._seconds[step] += seconds
                if self._arguments.verbose:
                    show(f"  {step}: {seconds:.1f} s, running: {sequence.project.running or 'nothing'}")
        finally:
            self._records += sequence.ledger.acknowledged

    def report(self) -> None:
        for step in WEIGHTS:
            show(f"{self.counts[step]:5} {step:24} {self._seconds[step]:6.0f} s")
        show(f"{self.counts.total()} steps, {self._records} acknowledged records")
        show(f"failed seeds: {' '.join(map(str, self.failed_seeds)) or 'none'}")


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machine is removed
    with open_folder("releases-") as folder:
        runner = Runner(arguments, Releases(folder))
        try:
            # A sequence counts as one step at least, so that a cluster that never starts does not hold this up forever.
            for seed in range(arguments.seed, arguments.seed + arguments.steps):
                runner.play(seed)
                if arguments.replay or runner.counts.total() >= arguments.steps:
                    break
        finally:
            runner.report()
    return bool(runner.failed_seeds)


if __name__ == "__main__":
    sys.exit(main())
