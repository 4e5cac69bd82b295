"""Data for the metrics benchmarks: real exporters' output, extended over time, and remote write requests."""

import asyncio
import contextlib
import struct
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np
from numpy.typing import NDArray

from bench._machine import CLOCK, scratch
from bench.prometheus._servers import PEER, PROMETHEUS, find_program, serving
from sextant._shared.promlib.columns.keys import encode_key
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._shared.promlib.textparse.columns import read
from sextant._shared.promlib.textparse.dialects import TEXT
from sextant._shared.promlib.textparse.text import TextReader
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.proto.codec import encode_varint, length_delimited
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.remote.histograms import to_message
from sextant._tools.testkit.ports import free_port

INTERVAL = 15_000
"""The scrape interval, in milliseconds."""
SAMPLES_PER_SEND = 2000
"""Prometheus' default size of a remote write request."""
_CAPTURES = 8


@dataclass(frozen=True, slots=True)
class Exporter:
    """An exporter's series, and their values in a few consecutive scrapes, with one row for each scrape."""

    job: str
    series: Sequence[Labels]
    captured: NDArray[np.float64]

    def history(self, scrapes: int, seed: int) -> NDArray[np.float64]:
        """Extend the captured values: counters grow by captured increments, and gauges take captured values."""
        picks = np.random.default_rng(seed).integers(len(self.captured) - 1, size=scrapes)
        is_counter = [dict(labels)[NAME].endswith(("_total", "_count", "_sum", "_bucket")) for labels in self.series]
        counters = self.captured[0] + np.diff(self.captured, axis=0).clip(0)[picks].cumsum(axis=0)
        return np.where(is_counter, counters.round(6), self.captured[picks])


async def _capture(job: str, url: str) -> Exporter:
    client, reader = HttpClient(url), TextReader(TEXT)
    pages: list[dict[Labels, float]] = []
    async with asyncio.timeout(120):
        while len(pages) < _CAPTURES:
            with contextlib.suppress(TransportError):  # it does not listen yet
                columns = read(reader, (await client.request("GET", "/metrics")).body)
                pages.append(dict(zip(columns.series, columns.values.tolist(), strict=True)))
            await CLOCK.sleep(0.2)
    await client.close()
    series = [labels for labels in pages[0] if all(labels in page for page in pages)]
    return Exporter(job, series, np.array([[page[labels] for labels in series] for page in pages]))


async def _capture_both(node_exporter: str) -> tuple[Exporter, Exporter]:
    address = f"127.0.0.1:{free_port()}"
    process = await asyncio.create_subprocess_exec(
        node_exporter, f"--web.listen-address={address}", stderr=asyncio.subprocess.DEVNULL
    )
    try:
        with scratch() as root:
            async with serving(PROMETHEUS, root / "data", {}) as server:
                return await asyncio.gather(_capture("node", f"http://{address}"), _capture("prometheus", server.url))
    finally:
        process.kill()
        await process.wait()


@cache
def exporters() -> tuple[Exporter, Exporter]:
    """Run node_exporter and Prometheus on this machine, and capture their ``/metrics`` pages."""
    node_exporter = find_program("node_exporter")
    if not node_exporter or not PEER:
        sys.exit("error: this scenario needs node_exporter and prometheus; run `make peers`")
    return asyncio.run(_capture_both(node_exporter))


def fleet(sources: Sequence[Exporter], hosts: int, start: int, scrapes: int) -> Iterator[tuple[Labels, Batch]]:
    """Yield the scrapes of hosts that run each of the exporters, in time order, each with its target's labels."""
    targets = []
    for host in range(hosts):
        for exporter in sources:
            target = labels_of({"job": exporter.job, "instance": f"host-{host}:9100"})
            series = [labels_of(dict(labels) | dict(target)) for labels in exporter.series]
            targets.append((target, series, exporter.history(scrapes, host)))
    for scrape in range(scrapes):
        for number, (target, series, values) in enumerate(targets):
            yield target, Batch(start + scrape * INTERVAL + number * INTERVAL // len(targets), series, values[scrape])


def write_requests(scrapes: Iterable[tuple[Labels, Batch]]) -> Iterator[bytes]:
    """Encode scrapes as Prometheus does for remote write 1.0: one sample for each series, and full requests."""
    encoded: dict[int, tuple[Sequence[Labels], list[bytes]]] = {}
    waiting: list[bytes] = []
    for _, batch in scrapes:
        if id(batch.series) not in encoded:
            encoded[id(batch.series)] = batch.series, [encode_key(labels) for labels in batch.series]
        time = b"\x10" + encode_varint(batch.time)
        zero, prefix = length_delimited(b"\x12", time), bytes((0x12, 9 + len(time), 0x09))
        samples = [prefix + struct.pack("<d", value) + time if value else zero for value in batch.values.tolist()]
        for place, histogram in batch.histograms.items():
            message = V1["Histogram"]()
            to_message(histogram, batch.time, message)
            samples[place] = length_delimited(b"\x22", message.SerializeToString())
        pairs = zip(encoded[id(batch.series)][1], samples, strict=True)
        waiting += [length_delimited(b"\x0a", labels + sample) for labels, sample in pairs]
        while len(waiting) >= SAMPLES_PER_SEND:
            yield pack(b"".join(waiting[:SAMPLES_PER_SEND]))
            del waiting[:SAMPLES_PER_SEND]
    if waiting:
        yield pack(b"".join(waiting))
