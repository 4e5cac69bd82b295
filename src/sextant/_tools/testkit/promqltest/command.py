"""``python -m sextant.testing.promqltest FILE...``: prints each failure, then the passed and failed counts."""

import sys
from collections.abc import Sequence
from pathlib import Path

from sextant._tools.testkit.promqltest.runner import run_script
from sextant._tools.testkit.promqltest.script import ScriptError


def run_files(arguments: Sequence[str]) -> int:
    """Run the files and return 0 if all passed, 1 if not, 2 if one could not be run."""
    if not arguments:
        sys.stderr.write("usage: python -m sextant.testing.promqltest FILE...\n")
        return 2
    passed = failed = 0
    is_broken = False
    for name in arguments:
        try:
            outcome = run_script(Path(name).read_text(encoding="utf-8-sig"))
        except (OSError, UnicodeDecodeError, ScriptError) as error:
            sys.stdout.write(f"{name}: {error}\n")
            failed += 1
            is_broken = True
            continue
        for failure in outcome.failures:
            sys.stdout.write(f"{name}:{failure.line}: {failure.reason}\n")
        passed += outcome.passed
        failed += len(outcome.failures)
    sys.stdout.write(f"{passed} passed, {failed} failed\n")
    return 2 if is_broken else int(failed > 0)


def main() -> None:
    sys.exit(run_files(sys.argv[1:]))
