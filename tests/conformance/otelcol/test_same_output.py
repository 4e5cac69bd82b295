"""Our collector and the real one give the same output: components, and statements of OTTL."""

import hashlib
import json
import re
import subprocess
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from difflib import unified_diff
from itertools import groupby, product
from pathlib import Path
from typing import Any

import pytest
import yaml

from sextant._systems.collector.component import Signal
from sextant._systems.collector.ottl.walk import ITEMS, RESOURCES, SCOPES
from sextant._systems.collector.pdata.validation import received
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry_data import payload, plain
from tests.support.collectors import ORIGINAL, OURS, backend, collector_process, eventually, needs_otelcol, post

pytestmark = [needs_otelcol, pytest.mark.slow, pytest.mark.timeout(600)]

HERE = Path(__file__).parent
INPUTS = yaml.safe_load((HERE / "inputs.yaml").read_text())
SCOPE = {"name": "library", "version": "1"}
VALUES = '«@text¦@digits¦@empty¦@int¦@double¦@bool¦@list¦@map¦@none¦0x0aff¦[1, "a"]¦{"k": 1.0}»'
SIGNALS = {"log": "logs", "span": "traces", "spanevent": "traces", "metric": "metrics", "datapoint": "metrics"}
GATES = (
    "--feature-gates=ottl.functions.enableLambda,pkg.ottl.functions.enableExperimental,"
    "processor.transform.enableExperimentalFunctions"
)
AFTER_THE_INPUTS = 1_710_000_000 * 10**9
STATEMENTS_A_PIPELINE = 40
KNOWN_DIFFERENCES = re.compile(
    r"""
      ExtractPatterns\(body,\ "\(\\           # without a named group: refused here, an error for each item there
    | ^(append.*|set.*"list"]\[1]),\ attributes\["list"]\)  # it cannot put a list into a list
    | ,\ (event_index|bucket_counts)\)       # it cannot put these into an attribute
    | ^aggregate_on_attributes\("count".*\)$  # it leaves a point that is alone at its value, not at 1
    | ^aggregate_on_attribute_value.*\)$      # it drops the points of summaries
    """,
    re.VERBOSE,
)
"""Where the Collector does something else than we do; docs/reference/ottl.md tells users."""


@dataclass
class Case:
    """One component between a receiver and an exporter of its own."""

    section: str
    type: str
    config: Any
    signal: Signal
    target: Signal
    request: bytes
    exports: int = 0


def document(cases: Sequence[Case], ports: Sequence[int], url: str) -> str:
    config, pipelines = defaultdict(dict), {}
    for number, (case, port) in enumerate(zip(cases, ports, strict=True)):
        receiver, own, exporter = (f"{type_}/{number}" for type_ in ("otlp", case.type, "otlphttp"))
        out = f"{case.target}/out{number}"
        config["receivers"][receiver] = {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}
        config[case.section][own] = json.loads(json.dumps(case.config).replace('"OUT"', f'"{out}"'))
        unqueued = {"compression": "none", "sending_queue": {"enabled": False}}
        config["exporters"][exporter] = {"endpoint": f"{url}/{number}", **unqueued}
        if case.section == "processors":
            pipelines[out] = {"receivers": [receiver], "processors": [own], "exporters": [exporter]}
        else:
            pipelines[f"{case.signal}/{number}"] = {"receivers": [receiver], "exporters": [own]}
            pipelines[out] = {"receivers": [own], "exporters": [exporter]}
    return written({**config, "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines}})


def written(config: Any) -> str:
    return json.dumps(config).replace("$", "$$")


async def outputs(command: Sequence[str], cases: Sequence[Case], file: Path) -> list[list[dict[str, Any]]]:
    """Return the items that each case exported by the collector's end."""
    ports = list({free_port() for _ in range(2 * len(cases))})[: len(cases)]
    async with backend() as behind, collector_process([*command, GATES], document(cases, ports, behind.url), file):
        exported = [(case, behind.bodies[f"/{number}/v1/{case.target}"]) for number, case in enumerate(cases)]
        for case, port in zip(cases, ports, strict=True):
            assert await post(port, case.signal, case.request) == 200, case.config
        await eventually(lambda: all(sum(map(bool, bodies)) >= case.exports for case, bodies in exported))
    return [
        list(flattened(case.target, [*filter(None, bodies)][-1] if case.exports else b"".join(bodies)))
        for case, bodies in exported
    ]


def flattened(signal: Signal, data: bytes) -> Iterator[dict[str, Any]]:
    """Yield every span, point and record with all that surrounds it: how they are grouped has no meaning."""
    for resource in plain(received(Signal(signal), data).message()).get(RESOURCES[signal], []):
        for scope in resource.pop(SCOPES[signal], []):
            for item in scope.pop(ITEMS[signal], []):
                data = next((one for one in item.values() if isinstance(one, dict) and "data_points" in one), {})
                for point in data.pop("data_points", [{}]):
                    yield settled({"resource": resource, "scope": scope, "item": item, "point": point})


def settled(value: Any, key: str = "") -> Any:
    """Leave out what differs between two runs of one collector, and messages that one encoder writes though empty."""
    if key in {"attributes", "body"}:
        return {**value, "collector.instance.id": ""} if "collector.instance.id" in str(value) else value
    if isinstance(value, dict):
        return {name: kept for name, inner in value.items() if (kept := settled(inner, name)) not in ({}, None)}
    if isinstance(value, list):
        return [settled(inner) for inner in value]
    if isinstance(value, float):
        return float(f"{value:.12g}")
    return "now" if key.endswith("unix_nano") and value > AFTER_THE_INPUTS else value


def difference(title: str, theirs: list[Any], ours: list[Any]) -> str:
    """Return how the first item differs, or nothing. As text, 1 is neither 1.0 nor true."""
    one, other = (Counter(json.dumps(item, sort_keys=True, default=repr) for item in side) for side in (theirs, ours))
    if one == other:
        return ""
    first = [re.split(r', |(?<=\{)(?=")', min(only, default="")) for only in (one - other, other - one)]
    lines = [line for line in unified_diff(*first, n=0) if not line.startswith(("@@", "---", "+++"))]
    return f"{title} ({len(theirs)}, {len(ours)}): {' '.join(lines)[:500]}\n"


def rounds(signal: Signal) -> bytes:
    """Return the inputs many times, from several services, with other ids and durations."""
    parts = []
    for number in range(2 if signal is Signal.METRICS else 30):
        items = json.loads(json.dumps(INPUTS[signal]))
        for item in items:
            if "trace_id" in item:
                item["trace_id"] = hashlib.sha256(bytes([number])).hexdigest()[:32]
                item["attributes"]["round"] = number
            if "end_time_unix_nano" in item:
                item["end_time_unix_nano"] += number * 10**6
        resource = {"service.name": ("shop", "cart")[number % 2], "zone": number % 2}
        parts.append(payload(signal, items, resource, SCOPE).data)
    return b"".join(parts)


async def test_processors_and_connectors(tmp_path: Path) -> None:
    requests = {signal: rounds(signal) for signal in Signal}
    cases = [
        Case(
            f"{kind}s", one[kind], one["config"], signal, one.get("to", signal), requests[signal], one.get("exports", 0)
        )
        for one in yaml.safe_load((HERE / "components.yaml").read_text())
        for kind in one.keys() & {"processor", "connector"}
        for signal in one.get("signals", Signal)
    ]
    theirs = await outputs(ORIGINAL, cases, tmp_path / "theirs.yaml")
    ours = await outputs(OURS, cases, tmp_path / "ours.yaml")
    titles = [f"{case.type} of {case.signal} {str(case.config)[:100]}" for case in cases]
    if differences := "".join(map(difference, titles, theirs, ours, strict=False)):
        pytest.fail(differences, pytrace=False)
    assert all(theirs)


def statements() -> Iterator[tuple[str, str]]:
    """Yield context and statement for all that the file stands for."""
    context = ""
    for line in (HERE / "statements.ottl").read_text().splitlines():
        if line.startswith("["):
            context = line.strip("[]")
        elif line and not line.startswith("#"):
            whole = {"=": f"set(@result,{line[1:]})", "?": f"set(@result, 1) where{line[1:]}"}.get(line[0], line)
            for choice in product(*(part.split("¦") for part in re.split("[«»]", whole.replace("VALUE", VALUES)))):
                yield context, re.sub(r"@(\w{3,})", r'attributes["\1"]', "".join(choice))


def transform(context: str, numbered: Sequence[tuple[int, str]]) -> dict[str, Any]:
    groups = [
        {"context": context, "conditions": [f'resource.attributes["case"] == {number}'], "statements": [statement]}
        for number, statement in numbered
    ]
    return {"error_mode": "silent", f"{SIGNALS[context][:-1]}_statements": groups}


def refused(command: Sequence[str], given: Sequence[tuple[str, str]], file: Path) -> set[int]:
    """Return the numbers of the statements that ``validate`` names."""
    processors = {f"transform/{n}": transform(context, [(n, text)]) for n, (context, text) in enumerate(given)}
    file.write_text(written({"processors": processors}))
    told = subprocess.run([*command, "validate", GATES, "--config", file], capture_output=True, text=True, check=False)
    return set(map(int, re.findall(r"processors::transform/(\d+)", told.stderr)))


def transforming(given: Sequence[tuple[str, str]], numbers: Sequence[int]) -> Iterator[Case]:
    """Yield cases in which each statement has a copy of the input for itself."""
    for (context, _), group in groupby(numbers, lambda n: (given[n][0], n // STATEMENTS_A_PIPELINE)):
        signal, numbered = Signal(SIGNALS[context]), [(number, given[number][1]) for number in group]
        message = payload(signal, INPUTS[signal][: 1 if context == "log" else None], {"case": 0}, SCOPE).message()
        request = b""
        for number, _ in numbered:
            getattr(message, RESOURCES[signal])[0].resource.attributes[0].value.int_value = number
            request += message.SerializeToString()
        yield Case("processors", "transform", transform(context, numbered), signal, signal, request)


async def test_statements(tmp_path: Path) -> None:
    given = [one for one in statements() if not KNOWN_DIFFERENCES.search(one[1])]
    by_them, by_us = (refused(command, given, tmp_path / "all.yaml") for command in (ORIGINAL, OURS))
    differences = [f"{given[n][1]}: refused\n" for n in sorted(by_us - by_them)]
    numbers = sorted(set(range(len(given))) - by_them - by_us)
    cases = list(transforming(given, numbers))
    theirs, ours = defaultdict(list), defaultdict(list)
    for command, name, found in ((ORIGINAL, "theirs.yaml", theirs), (OURS, "ours.yaml", ours)):
        for items in await outputs(command, cases, tmp_path / name):
            for item in items:
                found[item["resource"]["resource"]["attributes"]["case"]].append(item)
    differences += [difference(given[number][1], theirs[number], ours[number]) for number in numbers]
    if any(differences):
        pytest.fail("".join(differences), pytrace=False)
    assert sum(map(bool, theirs.values())) == len(numbers) > 1000
