"""``python -m bench [NAME ...] [--json]``: without a name, the list; NAME is a group, or ``group.scenario``.

``all`` is every scenario that the manual publishes. ``group.scenario.PATTERN,...`` selects rows of the matrix.
"""

import argparse
import json
import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import tests.support  # noqa: F401 - puts the programs of `make peers` first on PATH
from bench import CHECKOUT, NotRecordedError, Result, Scenario
from bench._conditions import Host, measured_commit
from bench._pages import published
from bench._recorder import Recorder, run_all
from bench._results import RESULTS
from sextant._shared.foundation.native import code_form


def groups(wanted: list[str]) -> dict[str, list[Scenario]]:
    """Import the groups that ``wanted`` names; all of them if it is empty or names an unknown one."""
    systems = {path.stem: path.parent.name for path in Path(__file__).parent.glob("*/[!_]*.py")}
    names = sorted(systems)
    if wanted and (named := {text.partition(".")[0] for text in wanted}).issubset(names):
        names = sorted(named)
    modules = {name: import_module(f"bench.{systems[name]}.{name}") for name in names}
    return {name: list(module.scenarios()) for name, module in modules.items() if hasattr(module, "scenarios")}


def select(known: dict[str, list[Scenario]], wanted: list[str]) -> Iterator[tuple[str, Scenario]]:
    for text in wanted:
        group, _, rest = text.partition(".")
        name, _, rows = rest.partition(".")
        found = [scenario for scenario in known.get(group, []) if not name or scenario.name == name]
        if rows:
            found = [replace(one, patterns=tuple(rows.split(","))) for one in found if one.run_rows]
        if not found:
            names = [f"{group}.{scenario.name}" for group, members in known.items() for scenario in members]
            sys.exit(f"error: unknown scenario {text!r} (valid values: {sorted([*known, *names])})")
        yield from ((f"{group}.{scenario.name}", scenario) for scenario in found)


def rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 3)


def as_document(result: Result) -> dict[str, object]:
    return {
        "scenario": result.scenario,
        "label": result.label,
        "ours": rounded(result.ours),
        "peer": rounded(result.peer),
        "ratio": rounded(result.ratio),
        "second_peer": rounded(result.second_peer),
        "unit": result.unit,
        "cpu_seconds": {"ours": rounded(result.cpu_seconds_ours), "peer": rounded(result.cpu_seconds_peer)},
        "how": result.how,
        "failure": result.failure,
        "code": code_form(),
    }


def as_row(result: Result) -> str:
    cpu = "/".join("-" if cpu is None else f"{cpu:.2f}" for cpu in (result.cpu_seconds_ours, result.cpu_seconds_peer))
    peer = "-" if result.peer is None else f"{result.peer:,.4g}"
    ratio = "-" if result.ratio is None else f"{result.ratio:.2f}"
    second = "-" if result.second_peer is None else f"{result.second_peer:,.4g}"
    figures = f"{result.ours:>12,.4g} {peer:>12} {ratio:>7} {second:>12}"
    described = "; ".join(filter(None, (result.failure and f"FAILED: {result.failure}", result.label, result.how)))
    return f"{result.scenario:<28} {figures} {result.unit:<10} {cpu:>12}  {described}"


def recorder(*, is_timed: bool) -> Recorder:
    """Return the recorder of this run, or exit before anything is measured."""
    try:
        commit = measured_commit(CHECKOUT, code_form(), os.environ)
        if is_timed:
            Host().settle()
    except NotRecordedError as error:
        sys.exit(f"error: cannot record: {error}\nTo measure without recording: make bench NAME=... RECORD=0")
    return Recorder(RESULTS, commit, code_form(), Host())


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("name", nargs="*", help="a group, group.scenario, or all")
    parser.add_argument("--json", action="store_true", help="print one JSON object per result")
    parser.add_argument("--record", action="store_true", help="keep the results in bench/results.json")
    arguments = parser.parse_args()
    wanted = [name for text in arguments.name for name in (published() if text == "all" else [text])]
    known = groups(wanted)
    if not arguments.name:
        for group, members in known.items():
            for scenario in members:
                print(f"{group}.{scenario.name:<24} {scenario.summary}")
        return
    chosen: dict[str, Scenario] = {}
    for name, scenario in select(known, wanted):
        if chosen.setdefault(name, scenario).patterns != scenario.patterns:
            sys.exit(f"error: {name} is named twice; separate its patterns with commas")
    is_timed = any(scenario.is_timed for scenario in chosen.values())
    recording = recorder(is_timed=is_timed) if arguments.record else None
    if not arguments.json:
        print(f"ours: {code_form()} (`make bench` measures the compiled form, as releases have it)")
        figures = f"{'OURS':>12} {'PEER':>12} {'RATIO':>7} {'SECOND PEER':>12}"
        print(f"{'SCENARIO':<28} {figures} {'UNIT':<10} {'CPU S':>12}  HOW")

    def show(result: Result) -> None:
        print(json.dumps(as_document(result)) if arguments.json else as_row(result), flush=True)

    failures = run_all(chosen, show, recording)
    if recording:
        print("`make docs` publishes what was recorded", file=sys.stderr)
    if failures:
        lines = [f"  {name}: {reason}" for name, reason in failures.items()]
        sys.exit("\n".join([f"error: {len(failures)} of {len(chosen)} scenarios failed:", *lines]))


if __name__ == "__main__":
    main()
