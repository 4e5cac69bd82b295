"""``promtool test rules``: runs rule unit tests, with promtool's messages and exit codes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from glob import glob
from pathlib import Path
from typing import Final, TextIO

from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.config.scalars import Duration
from sextant._systems.prometheus.promql import ParserOptions
from sextant._systems.prometheus.rules.junit import Case, Suite, junit_xml
from sextant._systems.prometheus.rules.unittest import Settings, UnitTestRunner
from sextant._systems.prometheus.rules.unittest_files import UnitTestFile

SUCCESS: Final = 0
FAILURE: Final = 1
_MINUTE: Final = Duration(60)


@dataclass(frozen=True, slots=True)
class RunOptions:
    """Options of ``promtool test rules``."""

    run: Sequence[str] = ()
    """The ``--run`` patterns. Only test groups whose name matches one of them are run."""
    dialect: ParserOptions = field(default_factory=ParserOptions)
    removes_names_late: bool = False
    started: str = ""
    """When the tests began, for the JUnit report."""
    is_strict: bool = True
    """Whether unknown fields in rule files are refused."""
    shows_diff: bool = False
    dumps_samples: bool = False


class _AbortError(Exception):
    """An error that prevents a whole test file from running."""


def run_tests(
    files: Sequence[str], options: RunOptions, output: TextIO, errors: TextIO, junit: TextIO | None = None
) -> int:
    """Run the rule unit tests in ``files``, and return the exit code.

    A JUnit XML report is written to ``junit``, if given.
    """
    suites: list[Suite] = []
    for name in files:
        output.write(f"Processing test file: {name}\n")
        suite = Suite(name, started=options.started)
        suites.append(suite)
        problems = _run_file(Path(name), options, suite, errors)
        if problems:
            errors.write("  FAILED:\n")
            for problem in problems:
                errors.write(f"{problem}\n")
                output.write("\n")
        else:
            output.write("  SUCCESS\n")
        output.write("\n")
    if junit is not None:
        junit.write(junit_xml(suites))
    return FAILURE if any(suite.has_failed for suite in suites) else SUCCESS


def _run_file(path: Path, options: RunOptions, suite: Suite, errors: TextIO) -> list[str]:
    try:
        return _run_groups(path, options, suite, errors)
    except _AbortError as error:
        suite.abort(str(error))
        return [str(error)]


def _run_groups(path: Path, options: RunOptions, suite: Suite, errors: TextIO) -> list[str]:
    try:
        file = load(path.read_bytes(), UnitTestFile)
    except OSError as error:
        raise _AbortError(f"open {path}: {(error.strerror or str(error)).lower()}") from error
    except SettingsError as error:
        raise _AbortError(str(error)) from error
    rule_files = list(_rule_files(path.parent, file.rule_files, errors))
    order: dict[str, int] = {}
    for name in file.group_eval_order:
        if name in order:
            raise _AbortError(f"group name repeated in evaluation order: {name}")
        order[name] = len(order)
    pattern = Regex("|".join(options.run)) if options.run else None
    interval = file.evaluation_interval or _MINUTE
    problems: list[str] = []
    for number, group in enumerate(file.tests):
        if pattern is not None and not pattern.search(group.name):
            continue
        group.interval = group.interval or interval
        settings = Settings(
            float(interval),
            order,
            rule_files,
            options.dialect,
            options.removes_names_late,
            file.fuzzy_compare,
            options.is_strict,
            options.shows_diff,
        )
        trial, name = UnitTestRunner(group, settings), group.name or f"unnamed#{number}"
        found = trial.run()
        if options.dumps_samples:
            errors.writelines(f"{line}\n" for line in (f"DEBUG: Starting test {name}", *trial.dump()))
        suite.cases.append(Case(name, found))
        problems += found
    return problems


def _rule_files(directory: Path, patterns: Sequence[str], errors: TextIO) -> Iterator[Path]:
    for pattern in patterns:
        found = sorted(glob(str(directory / pattern)))  # noqa: PTH207 - the pattern may be absolute
        if not found:
            errors.write(f"  WARNING: no file match pattern {directory / pattern}\n")
        yield from map(Path, found)
