"""The real Collector before and behind ours: what goes in at one end comes out at the other, unchanged and once.

``SEXTANT_EFFORT`` asks for more of each signal than the usual.
"""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from sextant._systems.collector.component import Signal
from sextant._systems.collector.ottl.walk import ITEMS, RESOURCES, SCOPES
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry_data import payload
from tests.support.collectors import ORIGINAL, OURS, backend, collector_process, needs_otelcol, post
from tests.support.effort import scaled

COUNT = scaled(5000)
PER_REQUEST = 500
IDS = {"trace_id": "ab" * 16, "span_id": "cd" * 8}


def requests(signal: Signal) -> list[bytes]:
    """Return requests in which no two items are the same."""
    names = [f"########-{number}" for number in range(PER_REQUEST)]
    point = {"count": 3, "sum": 2.5, "bucket_counts": [1, 2], "explicit_bounds": [0.5], "time_unix_nano": 2**62 + 1}
    items = {
        Signal.TRACES: [{"name": name, "status": {"code": 1}, "events": [{"name": "é"}], **IDS} for name in names],
        Signal.METRICS: [{"name": name, "histogram": {"data_points": [point]}} for name in names],
        Signal.LOGS: [{"body": {"name": name, "share": 0.5}, **IDS} for name in names],
    }
    template = payload(signal, items[signal], {"service.name": "shop"}, {"name": "library"}).data
    return [template.replace(b"########", b"%08d" % number) for number in range(COUNT // PER_REQUEST)]


def fingerprints(signal: Signal, bodies: Iterable[bytes]) -> list[int]:
    found = []
    for body in bodies:
        for group in getattr(MESSAGE_TYPES[signal].FromString(body), RESOURCES[signal]):
            for scope in getattr(group, SCOPES[signal]):
                frame = group.resource.SerializeToString() + scope.scope.SerializeToString()
                found += [hash(frame + item.SerializeToString()) for item in getattr(scope, ITEMS[signal])]
    return sorted(found)


def relay(protocol: str, port: int, exporter: str, url: str, **settings: Any) -> str:
    sending = {"endpoint": url, "tls": {"insecure": True}, "timeout": "5m", **settings}
    queue = {"block_on_overflow": True, "queue_size": 50, "batch": {"min_size": 1700, "max_size": 1700}}
    pipelines = {signal: {"receivers": ["otlp"], "exporters": [exporter]} for signal in Signal}
    config = {
        "receivers": {"otlp": {"protocols": {protocol: {"endpoint": f"127.0.0.1:{port}"}}}},
        "exporters": {exporter: {**sending, "sending_queue": queue}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    return json.dumps(config)


@needs_otelcol
@pytest.mark.slow
@pytest.mark.timeout(300 + COUNT // 500)
@pytest.mark.parametrize(
    ("protocol", "settings"),
    [
        ("grpc", {}),
        ("grpc", {"compression": "snappy"}),
        ("http", {"compression": "zstd"}),
        ("http", {"encoding": "json"}),
    ],
    ids=["gzip", "snappy", "zstd", "json"],
)
@pytest.mark.long(but_every=4)
async def test_nothing_is_lost_doubled_or_changed(tmp_path: Path, protocol: str, settings: dict[str, str]) -> None:
    first, ours, last = free_port(), free_port(), free_port()
    sent = {signal: requests(signal) for signal in Signal}

    def onward(received_by: str, port: int, following: int) -> str:
        return relay(received_by, port, f"otlp_{protocol}", f"http://127.0.0.1:{following}", **settings)

    async with (
        backend() as behind,
        collector_process(ORIGINAL, relay(protocol, last, "otlp_http", behind.url, compression="none"), tmp_path / "c"),
        collector_process(OURS, onward(protocol, ours, last), tmp_path / "b"),
        collector_process(ORIGINAL, onward("http", first, ours), tmp_path / "a"),
    ):
        for signal, bodies in sent.items():
            for body in bodies:
                assert await post(first, signal, body) == 200
    for signal, bodies in sent.items():
        found = fingerprints(signal, behind.bodies[f"/v1/{signal}"])
        assert (len(found), found == fingerprints(signal, bodies)) == (COUNT, True)
