"""README's generated passages: the reasons on its first screen, and its two tables."""

import re
from collections.abc import Iterable
from dataclasses import replace

from bench import Result
from bench._markdown import figure, table
from bench._pages._highlights import Highlight, Runs, commands, idle_memory, result_of, tests_and_edits, worst_of
from bench._pages._words import verdict, work_of
from bench._results import Run
from bench.matrix import _report as matrix


def _ours(result: Result) -> str:
    return _short(result.ours, result.unit)


def _peers(result: Result) -> str:
    return _short(result.peer, result.unit)


def _short(value: float | None, unit: str) -> str:
    return figure(value, unit, digits=2 if unit == "s" else 3)


def reasons(runs: Runs) -> str:
    test = result_of(runs, "testing.command", "testing.nodes-1")
    python = result_of(runs, "dev.python", "dev.python")
    lines = [
        f"- **An edit runs after {_ours(python)}** in an untraced Python service, and `dev` needs no Dockerfile.",
        f"- **A test gets its own cluster in {_ours(test)}**, from start to stop and without root.",
        "- **`plan` rehearses a change** on a copy of your cluster, and `why` names the cause of a failure.",
        "- **Your tools keep working:** `kubectl`, Helm, `docker`, Compose files, Testcontainers and Grafana.",
    ]
    return "\n".join(lines)


def headlines(runs: Runs) -> str:
    worst = worst_of(runs)
    worst = replace(worst, label=f"The worst of all benchmarks: {worst.label}")
    highlights = [*tests_and_edits(runs), *commands(runs), idle_memory(runs), worst]
    rows = [["Measure", "Sextant", "Compared with", "Sextant is"], *map(_headline, highlights)]
    return f"{table(rows)}\n\n{_measured_on(one.run for one in highlights)}"


def _headline(one: Highlight) -> list[str]:
    return [one.label, _ours(one.result), f"{one.peer}: {_peers(one.result)}", verdict(one.result)]


def means(runs: Runs) -> str:
    """Return the matrix's table of means, with each worst row described in words."""
    parts = {name: runs[name].results for name in matrix.TITLES}
    lines = matrix.means(parts).splitlines()
    described = [_with_words(line, part) for line, part in zip(lines[2:], parts, strict=True)]
    return "\n".join([*lines[:2], *described, "", _measured_on(runs[name] for name in parts)])


def _with_words(line: str, part: str) -> str:
    return re.sub(r"`([^`]+)`", lambda row: work_of(part, row[1]), line)


def _measured_on(runs: Iterable[Run]) -> str:
    machines = dict.fromkeys(f"{run.machine.cores} cores ({run.machine.processor})" for run in runs)
    return f"Measured on {', and on '.join(machines)}."
