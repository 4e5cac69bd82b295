"""``promtool check rules``, with promtool's messages and exit codes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Final, TextIO

from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.promql import ParserOptions
from sextant._systems.prometheus.rules.files import Group, ParsedRules, parse_rules, read_rules

SUCCESS: Final = 0
FAILURE: Final = 1
LINT_FAILURE: Final = 3


@dataclass(frozen=True, slots=True)
class CheckOptions:
    """Options of ``promtool check rules``. ``finds_duplicates`` is the duplicate rules lint, which is on by default."""

    finds_duplicates: bool = True
    is_lint_fatal: bool = False
    dialect: ParserOptions = field(default_factory=ParserOptions)
    is_strict: bool = True
    """Whether unknown fields in rule files are refused."""


def check_rules(files: Sequence[str], options: CheckOptions, source: TextIO, output: TextIO, errors: TextIO) -> int:
    """Check rule files, or the rules from ``source`` if there are none, and return the exit code."""
    has_errors = has_lint = False
    readings: Iterator[tuple[str, ParsedRules]] = (
        (f"Checking {name}", read_rules(Path(name), dialect=options.dialect, is_strict=options.is_strict))
        for name in files
    )
    if not files:
        readings = iter(
            [
                (
                    "Checking standard input",
                    parse_rules(source.read(), dialect=options.dialect, is_strict=options.is_strict),
                )
            ]
        )
    for title, reading in readings:
        output.write(f"{title}\n")
        if reading.problems:
            has_errors = True
            errors.write("".join(f"{line}\n" for line in ("  FAILED:", *reading.problems)))
            continue
        if duplicates := _duplicates(reading.file.groups) if options.finds_duplicates else []:
            has_lint = True
            errors.write(f"  FAILED:\n{_lint(duplicates)}\n")
        else:
            count = sum(len(group.rules) for group in reading.file.groups)
            output.write(f"  SUCCESS: {count} rules found\n")
        output.write("\n")
    if has_errors:
        return FAILURE
    return LINT_FAILURE if has_lint and options.is_lint_fatal else SUCCESS


def _duplicates(groups: Sequence[Group]) -> list[tuple[str, Labels]]:
    """Find duplicate rules: return each name and label set that is shared by several rules."""
    rules = sorted((rule.name, labels_of({**group.labels, **rule.labels})) for group in groups for rule in group.rules)
    return sorted({rule for rule, following in pairwise(rules) if rule == following})


def _lint(duplicates: list[tuple[str, Labels]]) -> str:
    lines = [f"lint error {len(duplicates)} duplicate rule(s) found."]
    for metric, labels in duplicates:
        lines += [f"Metric: {metric}", "Label(s):", *(f"\t{name}: {value}" for name, value in labels)]
    return "\n".join([*lines, "Might cause inconsistency while recording expressions"])
