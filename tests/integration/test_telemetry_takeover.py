"""A directory of the Collector's ``file_storage`` is taken over: queued requests are sent once, and lines read once."""

import asyncio
import base64
import fcntl
import gzip
import itertools
import json
import os
import struct

import pytest
from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.bbolt import write_database
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.proto.codec import length_delimited
from sextant._systems.collector.component import Signal
from sextant._systems.collector.exporterhelper import persistent_queue
from sextant._systems.collector.exporterhelper.config import QueueConfig
from sextant._systems.collector.extensions.file_storage.extension import FileStorage, FileStorageConfig
from sextant._systems.collector.takeover import TakeoverError
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import items, receiver
from tests.support.collectors import ORIGINAL, backend, collector_process, eventually, needs_otelcol

CONFIG = """
extensions: {{file_storage: {{directory: {root}/storage, create_directory: true}}}}
receivers:
  {receiver}: {{include: [{root}/*.log*], start_at: {start_at}, poll_interval: 20ms, storage: file_storage, {settings}}}
exporters:
  {exporter}:
    endpoint: {url}
    compression: none
    retry_on_failure: {{max_elapsed_time: 0}}
    sending_queue: {{storage: file_storage, num_consumers: 1}}
service:
  extensions: [file_storage]
  telemetry: {{metrics: {{level: none}}}}
  pipelines: {{logs: {{receivers: [{receiver}], exporters: [{exporter}]}}}}
"""
QUEUE, FILES, KNOWN = "exporter_otlp_http_a_b_logs", "receiver_filelog_", b"file_input.knownFiles"


def config(root, url, start_at="end", receiver="file_log", exporter="otlp_http/a_b", settings=""):
    return CONFIG.format(exporter=exporter, root=root, url=url, start_at=start_at, receiver=receiver, settings=settings)


def write(path, keys):
    path.parent.mkdir(exist_ok=True)
    with path.open("wb") as file:
        write_database(file, {b"default": sorted(keys.items())})


def request(body):
    record = {"body": {"string_value": body}}
    return LogsData(resource_logs=[{"scope_logs": [{"log_records": [record]}]}]).SerializeToString()


def wrapped(body, *metadata, version=1):
    context = b"".join(length_delimited(b"\x12", pair.SerializeToString()) for pair in metadata)
    return (
        struct.pack("<BI", 0x0D, version)
        + length_delimited(b"\x12", context)
        + length_delimited(b"\x1a", request(body))
    )


def known_json(first_bytes, offset, **more):
    file = {"Fingerprint": {"first_bytes": base64.b64encode(first_bytes).decode()}, "Offset": offset, **more}
    return f"1\n{json.dumps(file)}\n".encode()


def known_protobuf(first_bytes, offset):
    fingerprint = length_delimited(b"\x0a", length_delimited(b"\x0a", first_bytes))
    return length_delimited(b"\x0a", fingerprint + bytes([0x10, offset]))


def bodies(requests):
    groups = [group for data in requests for group in LogsData.FromString(data).resource_logs]
    return [record.body.string_value for group in groups for scope in group.scope_logs for record in scope.log_records]


def append(path, text):
    with path.open("ab") as file:
        file.write(gzip.compress(text.encode()) if path.suffix == ".gz" else text.encode())


async def sent_until(last, root, **settings):
    """Run our collector until the record ``last`` has arrived and is finished, and return all that did."""
    async with backend() as behind, collector(config(root, behind.url, **settings)) as running:
        await eventually(lambda: last in bodies(behind.bodies["/v1/logs"]))
        exporter = running.component("exporter", settings.get("exporter", "otlp_http/a_b"))
        queue = exporter._queue_senders[Signal.LOGS]._handle.queue
        await eventually(lambda: queue.size == 0)
    return bodies(behind.bodies["/v1/logs"])


@pytest.mark.parametrize("known", [known_json, known_protobuf])
async def test_the_queued_request_and_only_the_new_lines_are_sent_once(tmp_path, known, caplog):
    write(tmp_path / "storage" / QUEUE, {b"qmv0": b"", b"9": request("older"), b"10": wrapped("old")})
    write(tmp_path / "storage" / FILES, {KNOWN: known(b"older\nold\n", 10), KNOWN + b"0": known(b"older\nold\n", 6)})
    write(tmp_path / "storage" / "exporter_gone__traces", {})
    before = (tmp_path / "storage" / QUEUE).read_bytes()
    append(tmp_path / "a.log", "older\nold\nnew\n")
    assert await sent_until("new", tmp_path) == ["older", "old", "new"]
    assert (tmp_path / "storage" / f"{QUEUE}.taken-over").read_bytes() == before
    (warning,) = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert "exporter_gone__traces has state of the Collector that is not used" in warning
    append(tmp_path / "a.log", "newer\n")
    assert await sent_until("newer", tmp_path, start_at="beginning") == ["newer"]


@needs_otelcol
@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("a.log", {}),
        ("a.log", {"receiver": "filelog", "exporter": "otlphttp", "settings": "polls_to_archive: 5"}),
        ("a.log.gz", {"receiver": "file_log/a_b", "settings": "compression: auto"}),
        ("a.log.gz", {"settings": "compression: gzip"}),
    ],
)
@pytest.mark.ci
async def test_a_directory_that_the_collector_wrote(tmp_path, name, settings):
    append(tmp_path / name, "old\n")
    document = config(tmp_path, f"http://127.0.0.1:{free_port()}", start_at="beginning", **settings)
    (tmp_path / "own").mkdir()
    async with collector_process(ORIGINAL, document, tmp_path / "own" / "otelcol.yaml"):
        await eventually(lambda: "Will retry the request" in (tmp_path / "own" / "otelcol.log").read_text())
        with pytest.raises(Exception, match="a running Collector uses it"):
            await asyncio.wait_for(sent_until("old", tmp_path, **settings), 60)
    append(tmp_path / name, "new\n")
    assert await sent_until("new", tmp_path, **settings) == ["old", "new"]
    assert sorted(path.suffix for path in (tmp_path / "storage").iterdir() if path.is_file()) == [".taken-over"] * 2


def open_queue(root):
    (root / "queue").mkdir(exist_ok=True)
    logger = settings_for("otlp").logger
    return persistent_queue.PersistentQueueStore(
        root / "queue", Signal.LOGS, QueueConfig(), SystemClock(), logger, original=root / QUEUE
    )


async def queued(root):
    store = open_queue(root)
    payloads = [store.load(entry) for entry in store.recovered()]
    await store.close()
    return payloads


class Killed(BaseException):
    pass


async def test_a_takeover_that_is_killed_at_any_step_ends_the_same(tmp_path, monkeypatch):
    monkeypatch.setattr(persistent_queue, "SEGMENT_BYTES", 100)
    monkeypatch.setattr(os, "fsync", lambda _: None)

    def dying(call, steps):
        def step(*arguments, **keywords):
            if next(steps) <= 0:  # nothing happens after a kill, not even a clean-up
                raise Killed
            return call(*arguments, **keywords)

        return step

    for survived in itertools.count():
        root = tmp_path / str(survived)
        write(root / QUEUE, {b"0": wrapped("ours")})
        await queued(root)
        write(root / QUEUE, {str(number).encode(): wrapped(str(number)) for number in range(8, 12)})
        steps = itertools.count(survived, -1)
        with monkeypatch.context() as patch:
            for name in ("fsync", "rename", "replace", "unlink", "rmdir"):
                patch.setattr(os, name, dying(getattr(os, name), steps))
            try:
                await queued(root)
            except Killed:
                pass
            else:
                break
        assert bodies(payload.data for payload in await queued(root)) == ["ours", "8", "9", "10", "11"]
        assert sorted(path.name for path in root.iterdir()) == [f"{QUEUE}.taken-over", f"{QUEUE}.taken-over.1", "queue"]
        assert not (root / "queue" / "takeover").exists()
    assert survived > 10


async def test_a_requests_metadata_is_kept(tmp_path):
    several = KeyValue(key="b", value={"array_value": {"values": [{"string_value": "1"}, {"string_value": ""}]}})
    write(tmp_path / QUEUE, {b"0": wrapped("x", KeyValue(key="Tenant", value={"string_value": "a"}), several)})
    (payload,) = await queued(tmp_path)
    assert payload.client.metadata == {"tenant": ("a",), "b": ("1", "")}


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ({b"0": wrapped("a"), b"1": b"\x0a\x7f"}, "request 1 is unreadable"),
        ({b"0": wrapped("a", version=2)}, "format version 2"),
        ({b"qmv1": b""}, "no key b'qmv1'"),
        (None, "not a database of the Collector"),
    ],
)
async def test_an_unknown_queue_is_refused_and_left_alone(tmp_path, keys, cause):
    write(tmp_path / QUEUE, keys) if keys else (tmp_path / QUEUE).write_bytes(b"x" * 9000)
    before = (tmp_path / QUEUE).read_bytes()
    with pytest.raises(TakeoverError, match=f"{QUEUE}.*{cause}.*move it away"):
        open_queue(tmp_path)
    assert (tmp_path / QUEUE).read_bytes() == before
    (tmp_path / QUEUE).unlink()
    assert await queued(tmp_path) == []


def test_a_file_in_use_is_refused(tmp_path):
    write(tmp_path / QUEUE, {})
    with (tmp_path / QUEUE).open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(TakeoverError, match="a running Collector uses it"):
            open_queue(tmp_path)


async def read_once(root, known, settings=""):
    write(root / "storage" / FILES, {KNOWN: known})
    storage, sink = (
        FileStorage(FileStorageConfig(directory=str(root / "storage")), settings_for("file_storage")),
        Sink(),
    )
    text = f"{{include: ['{root}/*.log*'], storage: keep, poll_interval: 1h, {settings}}}"
    files = receiver("file_log", text, {Signal.LOGS: sink}, settings_for("file_log", extensions={"keep": storage}))
    async with StandaloneHost("test") as host:
        await files.start(host)
        await files.poll()
        await files.stop()
    return [item for payload in sink.payloads for item in items(payload)]


async def test_the_offset_in_a_compressed_file_is_converted(tmp_path):
    append(tmp_path / "a.log.gz", "old\n" * 50)
    known = known_json(b"old\n" * 50, (tmp_path / "a.log.gz").stat().st_size, FileType=".gz")
    append(tmp_path / "a.log.gz", "new\n")
    assert [item["body"] for item in await read_once(tmp_path, known, "compression: auto")] == ["new"]


async def test_a_headers_attributes_and_the_record_number_go_on(tmp_path):
    append(tmp_path / "a.log", "#h\nold\n#new\n")
    attributes = {"log.file.name": "before.log", "key": "h"}
    known = known_json(b"#h\nold\n", 7, RecordNum=1, HeaderFinalized=True, FileAttributes=attributes)
    header = "header: {pattern: '^#', metadata_operators: [{type: noop}]}"
    (item,) = await read_once(tmp_path, known, f"start_at: beginning, include_file_record_number: true, {header}")
    assert item["attributes"] == {"log.file.name": "a.log", "key": "h", "log.file.record_number": 2}


async def test_the_further_of_our_checkpoint_and_the_collectors_counts(tmp_path):
    append(tmp_path / "a.log", "1\n2\n")
    assert [item["body"] for item in await read_once(tmp_path, known_json(b"1\n2\n", 2))] == ["2"]
    append(tmp_path / "a.log", "3\n")
    assert [item["body"] for item in await read_once(tmp_path, known_json(b"1\n2\n", 2))] == ["3"]


@pytest.mark.parametrize("known", [b"2\n" + known_json(b"a", 1)[2:], b"1\n{", b"\x0a\x7f", known_json(b"a", -1)])
async def test_unreadable_checkpoints_are_refused(tmp_path, known):
    with pytest.raises(TakeoverError, match=f"{FILES}.*move it away"):
        await read_once(tmp_path, known)
