"""A queue on disk: what was acknowledged is there again, whatever happened to the process and to the files."""

import asyncio
import errno
import logging
import os
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.atomic import LockHeldError
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.errors import RefusedError
from sextant._systems.collector.exporterhelper import persistent_queue as log_module
from sextant._systems.collector.exporterhelper.config import QueueConfig
from sextant._systems.collector.exporterhelper.persistent_queue import PersistentQueueStore
from sextant._systems.collector.exporterhelper.queue import Queue, entry_of
from sextant._systems.collector.pdata.payload import Client
from sextant._tools.testkit.telemetry import spans


def open_queue(directory: Path, *, is_durable: bool = True) -> Queue:
    logger = logging.getLogger("sextant.telemetry.queue")
    store = PersistentQueueStore(directory, Signal.TRACES, QueueConfig(), SystemClock(), logger, is_durable=is_durable)
    return Queue(10**9, store)


async def put(queue: Queue, *names: str) -> None:
    for name in names:
        payload = spans(name).with_client(Client(metadata={"tenant": (name,)}))
        await queue.put(entry_of(payload, QueueConfig(), 0.0))


def name_of(payload: Payload | None) -> str:
    assert payload is not None
    assert payload.client.metadata["tenant"][0] == payload.message().resource_spans[0].scope_spans[0].spans[0].name
    return str(payload.message().resource_spans[0].scope_spans[0].spans[0].name)


def waiting(queue: Queue) -> list[str]:
    return [name_of(queue.load(entry)) for partition in queue.partitions.values() for entry in partition.entries]


@pytest.mark.parametrize("is_durable", [True, False])
async def test_what_was_not_finished_is_there_after_a_crash(tmp_path: Path, is_durable: bool) -> None:
    queue = open_queue(tmp_path, is_durable=is_durable)
    await put(queue, *"abcdef")
    taken = queue.take((), 4)
    queue.finish([taken[0], taken[2]])
    await queue.close()  # what was taken and not finished counts as waiting
    again = open_queue(tmp_path, is_durable=is_durable)
    assert waiting(again) == ["b", "d", "e", "f"]
    again.finish(again.take((), 4))
    await again.close()
    assert waiting(open_queue(tmp_path)) == []


async def test_many_are_written_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    syncs = 0
    really = os.fdatasync

    def count(descriptor: int) -> None:
        nonlocal syncs
        syncs += 1
        really(descriptor)

    monkeypatch.setattr(os, "fdatasync", count)
    queue = open_queue(tmp_path)
    await asyncio.gather(*(put(queue, str(number)) for number in range(200)))
    assert syncs < 20
    await queue.close()
    assert sorted(map(int, waiting(open_queue(tmp_path)))) == [*range(200)]


async def test_files_go_when_nothing_in_them_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "SEGMENT_BYTES", 500)
    monkeypatch.setattr(log_module, "CACHED_BYTES", 300)
    queue = open_queue(tmp_path)
    await put(queue, *map(str, range(50)))
    assert len(list(tmp_path.glob("*.queue"))) > 5
    kept, *rest = queue.take((), 50)
    assert name_of(queue.load(rest[-1])) == "49"
    queue.finish(rest)
    assert len(list(tmp_path.glob("*.queue"))) == 2
    await queue.close()
    assert waiting(open_queue(tmp_path)) == ["0"]
    assert kept.number == 1


@pytest.mark.parametrize("where", ["tail", "middle", "head", "length"])
async def test_a_damaged_file_costs_what_is_damaged(
    tmp_path: Path, where: str, caplog: pytest.LogCaptureFixture
) -> None:
    queue = open_queue(tmp_path)
    await put(queue, *"abcde")
    await queue.close()
    (file,) = tmp_path.glob("*.queue")
    data = bytearray(file.read_bytes())
    record = (len(data) - 8) // 5
    if where == "tail":
        del data[-3:]
    else:
        data[{"middle": 8 + 2 * record + 30, "head": 2, "length": 8 + record + 5}[where]] ^= 0xFF
    file.write_bytes(data)
    again = open_queue(tmp_path)
    expected = {"tail": "abcd", "middle": "abde", "head": "abcde", "length": "acde"}
    assert "".join(waiting(again)) == expected[where]
    assert len(list(tmp_path.glob("*.damaged"))) == (where in ("middle", "length"))
    assert ("damaged" in caplog.text) == (where in ("middle", "length"))
    await put(again, "f")
    await again.close()
    assert "".join(waiting(open_queue(tmp_path))) == expected[where] + "f"


async def test_a_file_of_another_version_is_left_aside(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "000000000007.queue").write_bytes(b"SXTQ\x63\x00\x01\x00 whatever")
    queue = open_queue(tmp_path)
    assert waiting(queue) == []
    assert (tmp_path / "000000000007.damaged").exists()
    assert "another version" in caplog.text


@pytest.mark.parametrize("fate", ["foreign", "deleted"])
async def test_a_done_file_does_not_outlive_its_segment(tmp_path: Path, fate: str) -> None:
    queue = open_queue(tmp_path)
    await put(queue, *"ab")
    queue.finish(queue.take((), 1))
    await queue.close()
    (file,) = tmp_path.glob("*.queue")
    if fate == "foreign":
        file.write_bytes(b"SXTQ\x63\x00\x01\x00 whatever")
    else:
        file.unlink()
    await open_queue(tmp_path).close()
    again = open_queue(tmp_path)
    await put(again, *"cd")
    await again.close()
    assert waiting(open_queue(tmp_path)) == ["c", "d"]
    assert not list(tmp_path.glob("*.done"))


async def test_a_full_disk_refuses_and_recovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = open_queue(tmp_path)
    await put(queue, "a")
    really = os.pwrite

    def half(descriptor: int, data: bytes, offset: int) -> int:
        really(descriptor, bytes(data)[: len(data) // 2], offset)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", half)
        with pytest.raises(RefusedError, match="No space left on device"):
            await put(queue, "b")
    assert queue.size == 1
    await put(queue, "c")
    await queue.close()
    assert waiting(open_queue(tmp_path)) == ["a", "c"]


async def test_a_directory_belongs_to_one_process(tmp_path: Path) -> None:
    queue = open_queue(tmp_path)
    with pytest.raises(LockHeldError, match="telemetry queue"):
        open_queue(tmp_path)
    await queue.close()


async def test_what_is_being_written_is_sent_though_its_sender_leaves(tmp_path: Path) -> None:
    queue = open_queue(tmp_path)
    leaving = asyncio.create_task(put(queue, "a"))
    await SystemClock().sleep(0)
    leaving.cancel()
    await asyncio.wait([leaving])
    assert leaving.cancelled()
    await put(queue, "b")
    assert waiting(queue) == ["a", "b"]
    await queue.close()


async def test_a_queue_that_filled_the_disk_frees_it_once_it_is_sent(tmp_path: Path, monkeypatch, caplog) -> None:
    really = os.pwrite

    def small_disk(descriptor: int, data: bytes, offset: int) -> int:
        if sum(file.stat().st_size for file in tmp_path.iterdir()) + len(data) > 3000:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return really(descriptor, data, offset)

    monkeypatch.setattr(os, "pwrite", small_disk)
    queue = open_queue(tmp_path)
    await put(queue, "a" * 1000)
    queue.finish(queue.take((), 1))
    with pytest.raises(RefusedError):
        await put(queue, "b" * 1000)
    await put(queue, "b" * 1000)
    assert waiting(queue) == ["b" * 1000]
    assert caplog.text.count("No space left on device") == 1
    await queue.close()


@pytest.mark.parametrize("is_durable", [True, False])
async def test_max_size_refuses_until_the_files_are_sent(tmp_path: Path, is_durable: bool) -> None:
    def bounded() -> Queue:
        common = (Signal.TRACES, QueueConfig(), SystemClock(), logging.getLogger("sextant.telemetry.queue"))
        return Queue(10**9, PersistentQueueStore(tmp_path, *common, is_durable=is_durable, max_size=5000))

    queue, large = bounded(), "x" * 1000
    await put(queue, large, large)
    await queue.close()
    queue = bounded()
    for _ in range(2):
        with pytest.raises(RefusedError, match="max_size of 5000 bytes"):
            await put(queue, large)
        queue.finish(queue.take((), 2))
        await put(queue, large, large)
    await queue.close()


async def test_a_failing_disk_ends_no_sender(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(*_arguments: object, **_options: object) -> None:
        raise OSError(errno.EIO, "Input/output error")

    queue = open_queue(tmp_path)
    await put(queue, "a")
    await queue.close()
    again = open_queue(tmp_path)
    (entry,) = again.take((), 1)
    with monkeypatch.context() as broken:
        broken.setattr(os, "pread", fail)
        broken.setattr(Path, "unlink", fail)
        assert again.load(entry) is None
        again.finish([entry])
    assert "has become unreadable" in caplog.text
    assert "cannot be deleted" in caplog.text
    await put(again, "b")
    assert waiting(again) == ["b"]
    await again.close()
