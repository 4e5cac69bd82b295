"""Our log operators and expressions give the real collector's output, also on missing, null and mistyped fields.

The cases avoid the deliberate differences, which the operators' README lists.
"""

import json
import random
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import yaml

from sextant._systems.collector.component import Signal
from sextant._systems.collector.expr.functions import FUNCTIONS, ITEMWISE
from tests.conformance.otelcol.test_same_output import difference, flattened, written
from tests.support.collectors import ORIGINAL, OURS, backend, collector_process, eventually, needs_otelcol
from tests.support.effort import EFFORT

pytestmark = [needs_otelcol, pytest.mark.slow, pytest.mark.timeout(600)]

HERE = Path(__file__).parent
SEED = 1
MUTATIONS = 12 * EFFORT
MISSING = ...
VALUES = [
    *(MISSING, None, True, False, 0, 3, -2, 2**63 - 1, 2.5, 1234567.0),
    *("", "hello", "l", "12", " 1", "éaß <ll", "2024-02-03", "1h", "aGk="),
    *([], [3, 1.5, 3], ["l", "a"], [1, None, True], [["k", 1]], {}, {"k": {"j": 1}}, {"l": None}),
]
MODES = ("send", "send_quiet", "drop", "drop_quiet")
EXPRESSIONS_A_CHAIN = 100
READ = [
    {"type": "json_parser", "id": "read", "parse_ints": True},
    {"type": "move", "id": "number", "from": "attributes.line", "to": "resource.line"},
    {"type": "remove", "id": "clear", "field": "body"},
]


@dataclass
class Chain:
    """The operators of one receiver, and the attributes of the entries that they get."""

    operators: list[dict[str, Any]]
    lines: list[dict[str, Any]]


async def outputs(command: Sequence[str], chains: Sequence[Chain], folder: Path) -> dict[tuple[int, int], list[Any]]:
    """Return the exported records by the numbers of their chain and line."""
    folder.mkdir()
    receivers = {}
    for number, chain in enumerate(chains):
        file = folder / f"{number}.jsonl"
        lines = ({key: value for key, value in line.items() if value is not MISSING} for line in chain.lines)
        file.write_text("".join(f"{json.dumps({'line': f'{number} {n}', **line})}\n" for n, line in enumerate(lines)))
        reading = {"start_at": "beginning", "delete_after_read": True, "include_file_name": False}
        receivers[f"filelog/{number}"] = {"include": [str(file)], "operators": READ + chain.operators, **reading}
    pipelines = {"logs": {"receivers": list(receivers), "exporters": ["otlphttp"]}}
    service = {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines}
    async with backend() as behind:
        exporter = {"endpoint": behind.url, "compression": "none"}
        config = written({"receivers": receivers, "exporters": {"otlphttp": exporter}, "service": service})
        async with collector_process(
            [*command, "--feature-gates=filelog.allowFileDeletion"], config, folder / "c.yaml"
        ):
            await eventually(lambda: not any(folder.glob("*.jsonl")))
    records = defaultdict(list)
    for record in flattened(Signal.LOGS, b"".join(behind.bodies["/v1/logs"])):
        record.get("scope", {}).get("scope", {}).pop("version", None)
        records[tuple(map(int, record["resource"]["resource"]["attributes"]["line"].split()))].append(record)
    return records


def report(differences: dict[str, list[str]]) -> None:
    lines = [f"{title}: {len(found)}\n  " + "\n  ".join(found[:6]) for title, found in differences.items()]
    if lines:
        pytest.fail("\n".join(lines), pytrace=False)


def mutated(text: str, rng: random.Random) -> str:
    position = rng.randrange(len(text) + 1)
    return text[:position] + rng.choice(["", *" \t\"'\\,=:;/?#@&[]é", "%z"]) + text[position + rng.randrange(2) :]


def operator_chains(rng: random.Random) -> Iterator[tuple[dict[str, Any], Chain]]:
    """Yield each operator with a chain that routes every value to a copy of it for each ``on_error``."""
    for group in yaml.safe_load((HERE / "operators.yaml").read_text()):
        texts = group.get("mutated", [])
        values = [*VALUES, *group.get("values", []), *texts, *(mutated(text, rng) for text in texts * MUTATIONS)]
        to_body = {"type": "move", "from": "attributes.v", "to": "body", "on_error": "send_quiet"}
        router = {"type": "router", "routes": [{"expr": f"attributes.mode == '{m}'", "output": m} for m in MODES]}
        lines = [{"mode": mode, "v": value} for mode in MODES for value in values]
        for operator in group["operators"]:
            copies = [{"id": mode, "on_error": mode, "output": "out", **operator} for mode in MODES]
            first = [to_body] if group.get("body") else []
            yield operator, Chain([*first, router, *copies, {"type": "noop", "id": "out"}], lines)


async def test_operators(tmp_path: Path) -> None:
    operators, chains = zip(*operator_chains(random.Random(SEED)), strict=True)
    theirs = await outputs(ORIGINAL, chains, tmp_path / "theirs")
    ours = await outputs(OURS, chains, tmp_path / "ours")
    differences = defaultdict(list)
    for chain, line in sorted(theirs.keys() | ours.keys()):
        if found := difference(str(chains[chain].lines[line]), theirs[chain, line], ours[chain, line]):
            differences[str(operators[chain])].append(found.strip())
    report(differences)
    assert len({chain for chain, _ in theirs}) == len(chains)


def expressions() -> Iterator[str]:
    for line in (HERE / "expressions.expr").read_text().splitlines()[1:]:
        yield from map("".join, product(*(part.split("¦") for part in re.split("[«»]", line))))


def evaluating(text: str) -> dict[str, Any]:
    """Return an operator that puts the expression's value in the body, under its text in hexadecimal."""
    value = re.sub(r"\b[AB]\b", r"attributes.\g<0>", f"EXPR({text})")
    return {"type": "add", "field": f"body.{text.encode().hex()}", "value": value, "on_error": "send_quiet"}


def rounded(value: Any) -> Any:
    """Drop a float's last digits, in which Go's powers differ from the C library's."""
    return float(f"{value:.13g}") if isinstance(value, float) else value


async def test_expressions(tmp_path: Path) -> None:
    assert set(re.findall(r"\w+", " ".join(expressions()))) >= {*FUNCTIONS, *ITEMWISE}
    chains = []
    for has_two, seconds in ((False, [MISSING]), (True, VALUES)):
        adds = [evaluating(text) for text in expressions() if bool(re.search(r"\bB\b", text)) == has_two]
        lines = [{"A": first, "B": second} for first in VALUES for second in seconds]
        chains += [Chain(adds[n : n + EXPRESSIONS_A_CHAIN], lines) for n in range(0, len(adds), EXPRESSIONS_A_CHAIN)]
    theirs = await outputs(ORIGINAL, chains, tmp_path / "theirs")
    ours = await outputs(OURS, chains, tmp_path / "ours")
    assert len(theirs) == len(ours) == sum(len(chain.lines) for chain in chains)
    differences = defaultdict(list)
    for chain, line in sorted(theirs):
        results = [side[chain, line][0]["item"].get("body", {}) for side in (theirs, ours)]
        for key in results[0].keys() | results[1].keys():
            one, other = (
                json.dumps(rounded(side[key]), sort_keys=True) if key in side else "error" for side in results
            )
            if one != other:
                differences[bytes.fromhex(key).decode()].append(f"{chains[chain].lines[line]}: {one:.80} {other:.80}")
    report(differences)
