"""Rows that push samples into the metrics server: remote write and OTLP."""

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from bench.matrix import _otlp, _remote_write
from bench.matrix._outputs import compared, of_exemplars, of_query
from bench.matrix._runner import Group, Measure, Outcome, sized, timed
from bench.matrix._samples import KINDS, SAMPLED_ROUTE, START
from bench.matrix._servers import Pair, api, ask, metrics_servers
from bench.matrix._shapes import Shape

WRITE, OTLP = "/api/v1/write", "/api/v1/otlp/v1/metrics"
_WARM_UP = 2
_SEVERAL = 5


@dataclass(frozen=True, slots=True)
class Push:
    """``body`` encodes a step, which spans ``seconds`` of sample time. The series have the row's name as ``job``."""

    job: str
    target: str
    headers: Mapping[str, str]
    body: Callable[[int, Shape], bytes]
    has_exemplars: bool
    seconds: int = 1


def groups() -> Iterator[Group]:
    written = [name for name, kind in KINDS.items() if kind.type.startswith(("counter", "native"))]
    for version in _remote_write.VERSIONS:
        rows = [_write(version, name) for name in (*written, "several-samples")]
        yield Group(_start, {row.job: row for row in rows})
    for encoding in _otlp.CONTENT_TYPES:
        rows = [_export(encoding, name) for name in _otlp.METRIC_INPUTS]
        yield Group(_start, {row.job: row for row in rows})


def _write(version: str, name: str) -> Push:
    job = f"write-{version}/{name}"
    kind, seconds = (KINDS[name], 1) if name in KINDS else (KINDS["floats"], _SEVERAL)

    def body(step: int, shape: Shape) -> bytes:
        steps = range(step * seconds, (step + 1) * seconds)
        return _remote_write.request(version, job, kind.shaped(shape), sized(2000), steps)

    return Push(job, WRITE, _remote_write.headers(version), body, kind.has_exemplars, seconds)


def _export(encoding: str, name: str) -> Push:
    job = f"otlp-{encoding}/{name}"
    body = partial(_otlp.request, name, encoding, sized(500), job=job)
    headers = {"content-type": _otlp.CONTENT_TYPES[encoding]}
    return Push(job, OTLP, headers, body, _otlp.METRIC_INPUTS[name].has_exemplars)


@contextlib.asynccontextmanager
async def _start(_rows: Sequence[Push]) -> AsyncIterator[Measure]:
    async with metrics_servers() as servers:
        yield partial(_measure, servers)


async def _measure(servers: Pair, row: Push, shape: Shape) -> Outcome:
    """Compare the last sample and exemplar of every series, and the whole history of some."""

    async def step(number: int) -> None:
        body = row.body(number, shape)
        for server in servers:
            await ask(server.client, row.target, body, row.headers)

    cost = await timed(servers, step, _WARM_UP, delay=0.01)
    end = START + (_WARM_UP + cost.steps) * row.seconds - 1
    job = f'job="{row.job}"'
    checks = [
        (api("query", query=f"{{{job}}}[1s]", time=end), of_query),
        (api("query", query=f'{{{job},http_route="{SAMPLED_ROUTE}"}}[2h]', time=end), of_query),
    ]
    if row.has_exemplars:
        checks.append((api("query_exemplars", query=f"{{{job}}}", start=end, end=end), of_exemplars))
    for target, decode in checks:
        if found := compared([decode(await ask(server.client, target)) for server in servers]):
            return cost, found
    return cost, ""
