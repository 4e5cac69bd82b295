import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Duration, Payload, PermanentError
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.batch.batcher import BatchProcessor
from sextant._systems.collector.processors.batch.config import BatchConfig
from sextant._tools.testkit.telemetry import Sink, settings_for, spans


@asynccontextmanager
async def batching(config: BatchConfig, sink: Sink, clock: VirtualClock) -> AsyncIterator[BatchProcessor]:
    batcher = BatchProcessor(config, settings_for("batch", clock=clock), sink)
    async with StandaloneHost("batch", clock) as host:
        await batcher.start(host)
        yield batcher
        await batcher.stop()


def sizes(sink: Sink) -> list[int]:
    return [payload.item_count for payload in sink.payloads]


async def test_a_batch_is_sent_for_its_size_or_its_age_or_at_the_end() -> None:
    sink, clock = Sink(), VirtualClock()
    async with batching(BatchConfig(send_batch_size=5), sink, clock) as batcher:
        for text in ("ab", "cd", "ef", "g"):
            await batcher.consume(spans(*text))
            await clock.advance(0)
        assert sizes(sink) == [6]
        await clock.advance(0.2)
        assert sizes(sink) == [6, 1]
        await batcher.consume(spans("h"))
    assert sizes(sink) == [6, 1, 1]


@pytest.mark.parametrize("timeout", [0, 10])
async def test_large_batches_are_parted_and_nothing_waits_without_a_size(timeout: int) -> None:
    sink, clock = Sink(), VirtualClock()
    config = BatchConfig(timeout=Duration(timeout), send_batch_size=0, send_batch_max_size=3)
    async with batching(config, sink, clock) as batcher:
        await batcher.consume(spans(*"abcdefg"))
        await clock.advance(0)
        assert sizes(sink) == [3, 3, 1]


async def test_senders_are_kept_apart_up_to_a_limit() -> None:
    sink, clock = Sink(), VirtualClock()
    config = BatchConfig(metadata_keys=["Tenant"], metadata_cardinality_limit=2)
    async with batching(config, sink, clock) as batcher:
        for tenant in ("a", "b", "a"):
            await batcher.consume(spans(tenant).with_client(Client("x", {"tenant": (tenant,), "other": ("1",)})))
        with pytest.raises(PermanentError, match="too many batcher metadata-value combinations"):
            await batcher.consume(spans("c").with_client(Client("x", {"tenant": ("c",)})))
    assert [(dict(payload.client.metadata), payload.item_count) for payload in sink.payloads] == [
        ({"tenant": ("a",)}, 2),
        ({"tenant": ("b",)}, 1),
    ]


class Slow(Sink):
    """Takes a batch only when it may."""

    def __init__(self) -> None:
        super().__init__()
        self.may = asyncio.Event()

    async def consume(self, payload: Payload) -> None:
        await self.may.wait()
        await super().consume(payload)


async def test_senders_wait_while_what_follows_is_slow_and_lose_nothing_by_leaving() -> None:
    sink, clock = Slow(), VirtualClock()
    async with batching(BatchConfig(send_batch_size=2), sink, clock) as batcher:
        await batcher.consume(spans("a", "b"))
        await clock.advance(0)
        await batcher.consume(spans("c", "d"))
        late = asyncio.create_task(batcher.consume(spans("e")))
        gone = asyncio.create_task(batcher.consume(spans("never")))
        await clock.advance(0)
        assert not late.done()
        gone.cancel()
        sink.may.set()
        await late
    names = [span.name for p in sink.payloads for g in p.message().resource_spans for span in g.scope_spans[0].spans]
    assert names == ["a", "b", "c", "d", "e"]
