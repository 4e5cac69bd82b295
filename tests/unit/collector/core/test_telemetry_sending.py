"""What exporters do with a back end that is slow, refuses, throttles, or is gone."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import Clock, SystemClock, VirtualClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Config, Duration, Payload, Settings
from sextant._systems.collector.confmap.decoding import DecodingError, InvalidError, decode
from sextant._systems.collector.errors import OversizedError, PermanentError, PoisonError, RefusedError, ThrottledError
from sextant._systems.collector.exporterhelper.config import BatchConfig, PartitionConfig, QueueConfig, RetryConfig
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.exporterhelper.retry_sender import RetrySender
from sextant._systems.collector.extensions.file_storage.extension import FileStorage, FileStorageConfig
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pdata.payload import Client
from sextant._tools.testkit.telemetry import counted, settings_for, spans


def names(payload: Payload) -> str:
    return "".join(
        span.name for group in payload.message().resource_spans for scope in group.scope_spans for span in scope.spans
    )


class Backend:
    """Keeps what it takes; ``verdict`` raises for what it does not."""

    def __init__(self) -> None:
        self.taken: list[str] = []
        self.verdict: Callable[[str], None] = lambda _: None
        self.gate = asyncio.Event()
        self.gate.set()

    async def start(self, host: Host) -> None: ...

    async def stop(self) -> None: ...

    async def push(self, payload: Payload) -> None:
        await self.gate.wait()
        self.verdict(names(payload))
        self.taken.append(names(payload))


NO_RETRY = RetryConfig(enabled=False)


@asynccontextmanager
async def exporting(
    backend: Backend,
    queue: QueueConfig | None,
    *,
    retry: RetryConfig = NO_RETRY,
    clock: Clock | None = None,
    settings: Settings | None = None,
) -> AsyncIterator[SendingExporter]:
    used = clock or SystemClock()
    exporter = SendingExporter(backend, settings or settings_for("out", clock=used), queue, retry, 5)
    async with StandaloneHost("out", used) as host:
        await exporter.start(host)
        yield exporter
        await exporter.stop()


async def test_what_is_in_the_queue_is_sent_before_the_end() -> None:
    backend = Backend()
    async with exporting(backend, QueueConfig(num_consumers=2)) as exporter:
        for name in "abcdef":
            await exporter.consume(spans(name))
        assert backend.taken == []
    assert "".join(sorted(backend.taken)) == "abcdef"


async def test_a_full_queue_refuses_or_lets_wait() -> None:
    backend, instruments = Backend(), Instruments()
    backend.gate.clear()
    settings = settings_for("out", instruments=instruments)
    async with exporting(backend, QueueConfig(queue_size=2), settings=settings) as exporter:
        await exporter.consume(spans("a"))
        await exporter.consume(spans("b"))
        with pytest.raises(RefusedError, match="sending queue is full"):
            await exporter.consume(spans("c"))
        assert counted(instruments)["otelcol_exporter_enqueue_failed_spans"] == 1
        assert counted(instruments)["otelcol_exporter_queue_size"] == 2
        backend.gate.set()
    backend.gate.clear()
    async with exporting(backend, QueueConfig(queue_size=1, block_on_overflow=True)) as exporter:
        await exporter.consume(spans("d"))
        waiting = asyncio.create_task(exporter.consume(spans("e")))
        _, pending = await asyncio.wait([waiting], timeout=0.05)
        assert pending
        backend.gate.set()
        await waiting
    assert backend.taken == ["a", "b", "d", "e"]


async def test_the_result_is_waited_for_where_that_is_wanted() -> None:
    backend = Backend()

    def refuse(_: str) -> None:
        raise PermanentError("no")

    async with exporting(backend, QueueConfig(wait_for_result=True)) as exporter:
        await exporter.consume(spans("a"))
        assert backend.taken == ["a"]
        backend.verdict = refuse
        with pytest.raises(PermanentError, match="no"):
            await exporter.consume(spans("b"))
    async with exporting(backend, None) as exporter:
        with pytest.raises(PermanentError, match="no"):
            await exporter.consume(spans("c"))


async def test_requests_are_sent_in_batches_of_one_sender() -> None:
    backend, clock = Backend(), VirtualClock()
    batch = BatchConfig(min_size=4, max_size=5, partition=PartitionConfig(metadata_keys=["Tenant"]))
    async with exporting(backend, QueueConfig(batch=batch), clock=clock) as exporter:
        for text in ("ab", "cd", "efghij", "k"):
            await exporter.consume(spans(*text))
        other = spans(*"xyz").with_client(Client(metadata={"tenant": ("t",)}))
        await exporter.consume(other)
        await clock.advance(0.1)
        assert backend.taken == ["abcd", "efghi", "j"]
        await clock.advance(0.2)
        assert backend.taken == ["abcd", "efghi", "j", "k", "xyz"]


async def test_one_bad_request_does_not_take_the_others_with_it() -> None:
    backend, instruments = Backend(), Instruments()

    def refuse_x(text: str) -> None:
        if "x" in text:
            raise PoisonError("x is not telemetry")

    backend.verdict = refuse_x
    settings = settings_for("out", instruments=instruments)
    queue = QueueConfig(batch=BatchConfig(min_size=9, flush_timeout=Duration(9)))
    async with exporting(backend, queue, settings=settings) as exporter:
        for text in ("a", "b", "xc", "d", "e", "f", "g", "h"):
            await exporter.consume(spans(*text))
    assert "".join(sorted("".join(backend.taken))) == "abdefgh"
    found = counted(instruments)
    assert (found["otelcol_exporter_sent_spans"], found["otelcol_exporter_send_failed_spans"]) == (7, 2)


async def test_what_is_too_large_is_sent_in_pieces() -> None:
    backend = Backend()

    def refuse_long(text: str) -> None:
        if len(text) > 3:
            raise OversizedError("received message larger than max")

    backend.verdict = refuse_long
    async with exporting(backend, QueueConfig()) as exporter:
        await exporter.consume(spans(*"abcdefgh"))
    assert "".join(backend.taken) == "abcdefgh"


async def test_pauses_grow_and_the_servers_wish_is_kept_up_to_the_longest() -> None:
    clock, at = VirtualClock(), []
    errors: list[Exception] = [RefusedError("down"), OSError("refused"), ThrottledError("slow", 60), RefusedError("x")]

    async def push(_: Payload) -> None:
        at.append(clock.monotonic())
        if errors:
            raise errors.pop(0)

    retry = RetryConfig(randomization_factor=0)
    attempts = RetrySender(push, retry, 5, clock, settings_for("x").logger, random.Random(1))
    sending = asyncio.create_task(attempts.send(spans("a")))
    await clock.advance(300)
    await sending
    assert at == [0, 5, 12.5, 42.5, 59.375]


async def test_attempts_end_after_a_time_or_at_the_stop() -> None:
    clock = VirtualClock()

    async def push(_: Payload) -> None:
        raise RefusedError("down")

    retry = RetryConfig(initial_interval=Duration(5), max_elapsed_time=Duration(30))
    attempts = RetrySender(push, retry, 5, clock, settings_for("x").logger)
    sending = asyncio.create_task(attempts.send(spans("a")))
    await clock.advance(40)
    with pytest.raises(RefusedError, match="no more retries left: down"):
        await sending
    sending = asyncio.create_task(attempts.send(spans("a")))
    await clock.advance(1)
    attempts.stop()
    with pytest.raises(RefusedError, match="interrupted due to shutdown"):
        await sending


@pytest.mark.parametrize("storage", [None, "file_storage"])
async def test_another_exporter_goes_on_with_the_queue(tmp_path: Path, storage: str | None) -> None:
    first, second = Backend(), Backend()
    kept = FileStorage(FileStorageConfig(directory=str(tmp_path)), settings_for("file_storage"))
    settings = settings_for("out", extensions={"file_storage": kept})

    def down(_: str) -> None:
        raise RefusedError("down")

    first.verdict = down
    retry = RetryConfig(initial_interval=Duration(60), max_interval=Duration(60))
    old = SendingExporter(first, settings, QueueConfig(num_consumers=2, storage=storage), retry, 5)
    new = SendingExporter(second, settings, QueueConfig(num_consumers=1, storage=storage), retry, 5)
    async with StandaloneHost("old") as host, StandaloneHost("new") as other:
        await old.start(host)
        for name in "abcdef":
            await old.consume(spans(name))
        await SystemClock().sleep(0.01)
        await new.start(other)
        await old.stop()
        while len(second.taken) < 6:
            await SystemClock().sleep(0.01)
        await new.stop()
    assert "".join(sorted(second.taken)) == "abcdef"


class SendingConfig(Config, frozen=True):
    sending_queue: QueueConfig | None = QueueConfig()
    retry_on_failure: RetryConfig = RetryConfig()


@pytest.mark.parametrize(
    ("raw", "problem"),
    [
        ({"sending_queue": {"num_consumers": 0}}, "sending_queue: `num_consumers` must be positive"),
        ({"sending_queue": {"sizer": "requests", "batch": {}}}, 'unsupported value "requests"'),
        ({"sending_queue": {"batch": {"min_size": 9, "max_size": 5}}}, r"`max_size` \(5\) must be greater or equal"),
        ({"retry_on_failure": {"max_elapsed_time": "1s"}}, "'max_elapsed_time' must not be less than"),
        ({"sending_queue": {"queue_sise": 1}}, "'sending_queue' has invalid keys: queue_sise"),
    ],
)
def test_settings_without_sense_are_refused(raw: dict[str, Any], problem: str) -> None:
    with pytest.raises((InvalidError, DecodingError), match=problem):
        decode(raw, SendingConfig)


async def test_a_kept_queue_gets_a_new_max_size_and_warns_of_a_new_fsync(tmp_path: Path, caplog) -> None:
    def with_storage(**keys: Any) -> Settings:
        storage = FileStorage(FileStorageConfig(directory=str(tmp_path), **keys), settings_for("file_storage"))
        return settings_for("out", extensions={"file_storage": storage})

    backend, queue, before = Backend(), QueueConfig(storage="file_storage"), with_storage(max_size=10)
    async with exporting(backend, queue, settings=before) as old:
        with pytest.raises(RefusedError, match="max_size of 10 bytes"):
            await old.consume(spans("a"))
        after = replace(with_storage(max_size=10_000, fsync=False), kept=before.kept)
        async with exporting(backend, queue, settings=after) as new:
            await new.consume(spans("b"))
    assert "'fsync' takes effect at the next restart" in caplog.text
