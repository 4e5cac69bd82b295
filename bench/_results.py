"""``bench/results.json``: the newest recorded run of each scenario."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from bench import CHECKOUT, Result
from bench._conditions import Load, Machine
from sextant._shared.foundation.files.atomic import write_atomic

RESULTS = CHECKOUT / "bench" / "results.json"
FORMAT = 1


@dataclass(frozen=True, slots=True)
class Run:
    """A scenario's results and their conditions. ``peers`` and ``second_peer`` are versions by name."""

    commit: str
    date: str
    machine: Machine
    code: str
    load: Load
    peers: dict[str, str]
    second_peer: dict[str, str]
    results: list[Result]


def read_runs(file: Path) -> dict[str, Run]:
    document = json.loads(file.read_text())
    if document["format"] != FORMAT:
        raise ValueError(f"{file} has format {document['format']!r}, and only {FORMAT} is supported")
    return {name: _run(fields) for name, fields in document["scenarios"].items()}


def _run(fields: dict[str, Any]) -> Run:
    results = [Result(**result) for result in fields["results"]]
    return replace(Run(**fields), machine=Machine(**fields["machine"]), load=Load(**fields["load"]), results=results)


def _given(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    """Leave out the figures that a result lacks, and an empty ``failure``."""
    return {name: value for name, value in fields if value is not None and (value or name != "failure")}


def write_runs(file: Path, runs: Mapping[str, Run]) -> None:
    document = {"format": FORMAT, "scenarios": {name: asdict(runs[name], dict_factory=_given) for name in sorted(runs)}}
    write_atomic(file, json.dumps(document, indent=1, ensure_ascii=False, allow_nan=False) + "\n", 0o644)
