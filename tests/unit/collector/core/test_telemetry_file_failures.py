"""The file exporter outlasts a disk that refuses writes, and writes what it has buffered once there is room."""

import contextlib
import resource
import signal

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.exporters.file.config import FileConfig, GroupConfig, RotationConfig
from sextant._systems.collector.exporters.file.exporter import FileExporter
from sextant._systems.collector.exporters.file.writer import RotatingFile
from sextant._tools.testkit.telemetry import settings_for, spans

MEGABYTE = b"x" * (1 << 20)


@contextlib.contextmanager
def no_file_beyond(size):
    """Make writes past ``size`` bytes fail, as on a full disk. The size exceeds that of pytest's own files."""
    limits, handler = resource.getrlimit(resource.RLIMIT_FSIZE), signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        signal.signal(signal.SIGXFSZ, handler)


async def test_a_failed_flush_is_repeated_and_stops_nothing(tmp_path, caplog):
    path, clock = tmp_path / "spans.json", VirtualClock()
    path.write_bytes(MEGABYTE)
    exporter = FileExporter(FileConfig(path=str(path), append=True), settings_for("file", clock=clock))
    async with StandaloneHost("test", clock) as host:
        await exporter.start(host)
        await exporter.consume(spans("kept"))
        with no_file_beyond(len(MEGABYTE)):
            await clock.advance(3)
        await clock.advance(1)
        assert path.read_bytes().count(b'"kept"') == 1
        await exporter.stop()
    assert caplog.text.count("File too large") == 1


def test_a_failed_rotation_loses_nothing_and_is_repeated(tmp_path):
    file = RotatingFile(tmp_path / "out", RotationConfig(max_megabytes=1), VirtualClock().now, appends=False)
    file.write(MEGABYTE[:-10])
    file.write(b"buffered")
    with no_file_beyond(len(MEGABYTE) - 10), pytest.raises(OSError, match="File too large"):
        file.write(b"refused")
    file.write(b"next")
    file.close()
    assert sorted(path.read_bytes()[-8:] for path in tmp_path.iterdir()) == [b"buffered", b"next"]


def test_a_file_that_was_deleted_is_begun_anew_at_the_rotation(tmp_path):
    file = RotatingFile(tmp_path / "out", RotationConfig(max_megabytes=1), VirtualClock().now, appends=False)
    file.write(MEGABYTE)
    (tmp_path / "out").unlink()
    file.write(b"next")
    file.close()
    assert (tmp_path / "out").read_bytes() == b"next"


def test_a_backup_that_cannot_be_deleted_costs_no_record_and_spares_no_other(tmp_path, caplog):
    stuck, older = tmp_path / "out-2001-01-01T00-00-00.000", tmp_path / "out-2000-01-01T00-00-00.000"
    stuck.mkdir()
    older.touch()
    rotation = RotationConfig(max_megabytes=1, max_backups=1)
    file = RotatingFile(tmp_path / "out", rotation, VirtualClock().now, appends=False)
    file.write(MEGABYTE)
    file.write(b"next")
    file.close()
    assert (tmp_path / "out").read_bytes() == b"next"
    assert not older.exists()
    assert stuck.name in caplog.text


def test_a_grouped_file_stays_open_until_its_records_are_written(tmp_path):
    (first := tmp_path / "first").write_bytes(MEGABYTE)
    config = FileConfig(path=str(tmp_path / "*"), group_by=GroupConfig(enabled=True, max_open_files=1))
    exporter = FileExporter(config, settings_for("file"))
    exporter._file(first).write(b"buffered")
    with no_file_beyond(len(MEGABYTE)), pytest.raises(OSError, match="File too large"):
        exporter._file(tmp_path / "second")
    exporter._file(tmp_path / "second").close()
    assert first.read_bytes().endswith(b"buffered")
