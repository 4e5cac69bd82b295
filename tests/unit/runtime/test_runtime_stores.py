"""Logs in CRI format, addresses, records and content."""

import errno
import os
from ipaddress import IPv4Network
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import digest_of
from sextant._systems.containers.runtime.errors import ImageError, NotFoundError, UnavailableError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.monitor.log import STDERR, STDOUT, Log
from sextant._systems.containers.runtime.net.ipam import AddressPool
from sextant._systems.containers.runtime.streaming.server import exit_status
from sextant._systems.containers.runtime.system.records import RecordStore

LOSS = b"sextant: warning: %s lost, as the node could not write the log file: No space left on device\n"


def parse(path: Path) -> dict[bytes, bytes]:
    """Join a log's pieces by stream, with a newline after each full line."""
    joined: dict[bytes, bytes] = {b"stdout": b"", b"stderr": b""}
    for line in path.read_bytes().split(b"\n")[:-1]:
        _, stream, tag, text = line.split(b" ", 3)
        assert len(text) <= 16384
        joined[stream] += text + (b"\n" if tag == b"F" else b"")
    return joined


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from([STDOUT, STDERR]), st.binary(max_size=50) | st.just(b"x" * 40_000)), max_size=12)
)
def test_a_log_keeps_every_byte(tmp_path_factory: pytest.TempPathFactory, pieces: list[tuple[int, bytes]]) -> None:
    path = tmp_path_factory.mktemp("log") / "0.log"
    log = Log(str(path))
    for stream, data in pieces:
        log.feed(stream, data)
    for stream in (STDOUT, STDERR):
        log.finish(stream)
    log.close()
    joined = parse(path)
    for stream, name in ((STDOUT, b"stdout"), (STDERR, b"stderr")):
        written = b"".join(data for number, data in pieces if number == stream)
        assert joined[name] == written


def test_long_lines_are_cut_at_16_kib(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    log = Log(str(path))
    log.feed(STDOUT, b"a" * 16384 + b"\n" + b"b" * 16385 + b"\n")
    log.close()
    tags = [line.split(b" ", 3)[2:] for line in path.read_bytes().splitlines()]
    assert [(tag, len(text)) for tag, text in tags] == [(b"F", 16384), (b"P", 16384), (b"F", 1)]


def test_a_full_disk_does_not_stop_a_log() -> None:
    log = Log("/dev/full")
    log.feed(STDOUT, b"lost\n")
    assert log.lost > 0
    log.close()


@pytest.mark.parametrize(("room", "kept"), [(10, b""), (45, b"kept\n"), (87, b"kept\n")])
def test_a_line_that_a_full_disk_cuts_is_not_joined_to_the_next(tmp_path: Path, room: int, kept: bytes) -> None:
    def write(fd: int, data: bytes) -> int:
        if os.fstat(fd).st_size >= room:
            raise OSError(errno.ENOSPC, "No space left on device")
        return real_write(fd, data[:room])

    log, real_write = Log(str(tmp_path / "0.log")), os.write
    with mock.patch.object(os, "write", write):
        log.feed(STDOUT, b"kept\nlost\n")
    assert log.lost == 90 - (tmp_path / "0.log").stat().st_size
    log.feed(STDOUT, b"later\n")
    log.close()
    lost = b"1 line of this output was" if kept else b"2 lines of this output were"
    assert parse(tmp_path / "0.log")[b"stdout"] == kept + LOSS % lost + b"later\n"


def test_each_stream_reports_its_lost_lines_once_on_a_line_of_its_own(tmp_path: Path) -> None:
    log = Log(str(tmp_path / "0.log"))
    log.feed(STDOUT, b"a" * 16385)
    with mock.patch.object(os, "write", side_effect=OSError(errno.ENOSPC, "No space left on device")):
        for _ in range(3):
            log.feed(STDOUT, b"one\r F two\n\n")
        log.feed(STDERR, b"b" * 40000 + b"\n")
    log.feed(STDOUT, b"later\n")
    log.feed(STDOUT, b"last\n")
    log.finish(STDERR)
    log.close()
    assert parse(tmp_path / "0.log") == {
        b"stdout": b"a" * 16384 + b"\n" + LOSS % b"6 lines of this output were" + b"later\nlast\n",
        b"stderr": LOSS % b"1 line of this output was",
    }


def test_addresses_belong_to_one_pod_across_restarts(tmp_path: Path) -> None:
    pool = AddressPool(tmp_path, IPv4Network("10.1.0.0/29"))
    given_out = [str(pool.allocate(f"pod{n}")) for n in range(5)]
    assert given_out == [f"10.1.0.{n}" for n in range(2, 7)]
    assert str(pool.allocate("pod3")) == "10.1.0.5"
    with pytest.raises(UnavailableError, match=r"no free address in 10\.1\.0\.0/29"):
        pool.allocate("pod9")
    again = AddressPool(tmp_path, IPv4Network("10.1.0.0/29"))
    assert again.owners() == pool.owners()
    again.release("pod1")
    again.release("pod1")
    assert str(again.allocate("new")) == "10.1.0.3"


def test_a_freed_address_is_not_given_out_next(tmp_path: Path) -> None:
    pool = AddressPool(tmp_path, IPv4Network("10.1.0.0/24"))
    first = pool.allocate("a")
    pool.release("a")
    assert pool.allocate("b") != first


def test_records_survive_and_damaged_ones_are_set_aside(tmp_path: Path) -> None:
    store = RecordStore(tmp_path, is_durable=True)
    store.put("sha256:" + "a" * 64, {"x": 1})
    store.put("plain", {"y": 2})
    (tmp_path / "torn.json").write_bytes(b'{"z":')
    assert dict(RecordStore(tmp_path, is_durable=False).load()) == {"sha256:" + "a" * 64: {"x": 1}, "plain": {"y": 2}}
    assert (tmp_path / "torn.damaged").exists()
    store.delete("plain")
    store.delete("plain")
    assert len(list(store.load())) == 1


def test_content_is_published_only_when_verified(tmp_path: Path) -> None:
    store = ContentStore(tmp_path)
    digest = digest_of(b"hello")
    with store.ingest(digest) as writer:
        writer.write(b"hel")
    with store.ingest(digest) as writer:
        assert writer.offset == 3
        writer.write(b"lo")
        assert not store.has(digest)
        writer.commit(digest, 5)
    assert store.read(digest) == b"hello"
    assert not list(store.ingests.iterdir())
    with store.ingest(digest_of(b"other")) as writer:
        writer.write(b"wrong")
        with pytest.raises(ImageError, match="expected"):
            writer.commit(digest_of(b"other"), 5)
    assert not store.has(digest_of(b"other"))
    assert list(store.digests()) == [digest]
    with pytest.raises(NotFoundError):
        store.read(digest_of(b"other"))
    with pytest.raises(ImageError):
        store.put(b"x", digest)
    assert os.listdir(store.blobs) == [digest.removeprefix("sha256:")]  # noqa: PTH208 - names


def test_an_exec_ends_with_the_status_that_kubectl_reads() -> None:
    assert exit_status(0) == b'{"metadata":{},"status":"Success"}'
    assert b'"causes":[{"reason":"ExitCode","message":"42"}]' in exit_status(42)


@pytest.mark.root
def test_a_snapshot_that_a_loss_of_power_emptied_goes_with_those_above_it(tmp_path: Path) -> None:
    snapshots = Snapshotter(tmp_path, use_overlay=False)
    for key, parent in (("a", ""), ("b", "a"), ("c", "b"), ("d", "c")):
        snapshots.commit_layer(snapshots.new_layer(), key, parent, {"implied": [], "size": 0})
    (tmp_path / "2/meta.json").write_bytes(b"")
    assert [one.key for one in Snapshotter(tmp_path, use_overlay=False).all()] == ["a"]
    assert [one.name for one in tmp_path.iterdir()] == ["1"]


def test_a_snapshotter_deletes_only_what_it_created(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    foreign = ["photos/a.jpg", "2023/a.jpg", "1/meta.json", "1/b.jpg", "new-york/fs/a.jpg", "notes.txt", "7"]
    for name in (*foreign, "new-2/fs/half-unpacked", Path("3", "work", "left")):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("{}")
    (tmp_path / "4").symlink_to(tmp_path / "new-york")
    with mock.patch(
        "sextant._systems.containers.runtime.image.snapshots.unmount"
    ):  # which needs root even where nothing is mounted
        snapshots = Snapshotter(tmp_path, use_overlay=True)
    assert {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()} == set(foreign)
    assert f"{tmp_path / 'photos'} is no snapshot" in caplog.text
    assert snapshots.commit_layer(snapshots.new_layer(), "a", "", {"implied": [], "size": 0}).number == 2024
