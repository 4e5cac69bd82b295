"""The collector as a log agent: reloads, busy files, a full disk and a shutdown while the pipeline refuses."""

import asyncio
import errno
import json
from contextlib import asynccontextmanager

import pytest

from sextant._systems.collector.component import RefusedError
from sextant._systems.collector.receivers.file_log import receiver as file_log
from sextant._tools.testkit.collector import collector
from tests.support.collectors import eventually
from tests.support.telemetry import all_items


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def configure(folder, receiver="file_log", processors=None, **keys):
    if receiver == "file_log":
        keys = {"include": [f"{folder}/*.log"], "start_at": "beginning", "poll_interval": "20ms"} | keys
    pipeline = {"receivers": [receiver], "processors": list(processors or ()), "exporters": ["sink"]}
    config = {
        "extensions": {"file_storage": {"directory": str(folder)}},
        "receivers": {receiver: keys},
        "processors": processors,
        "exporters": {"sink": None},
        "service": {"extensions": ["file_storage"], "pipelines": {"logs": pipeline}},
    }
    (folder / "config.yaml").write_text(json.dumps(config))


@asynccontextmanager
async def agent(folder):
    async with collector(f"file:{folder}/config.yaml") as running:
        yield running.service, running.sinks["sink"]


def bodies(sink):
    return [item["body"] for item in all_items(sink)]


async def test_a_reload_takes_changed_code_although_the_configuration_is_the_same(tmp_path):
    code = tmp_path / "log_agent_marks.py"
    code.write_text("def mark(record):\n    record.body += ' old'\n")
    configure(tmp_path, processors={"python": {"function": f"{code.stem}:mark", "path": [str(tmp_path)]}})
    async with agent(tmp_path) as (service, sink):
        code.write_text("def mark(record:\n")
        with pytest.raises(Exception, match="cannot be loaded"):
            await service.reload()
        append(tmp_path / "a.log", "1\n")
        await eventually(lambda: bodies(sink))
        code.write_text("def mark(record):\n    record.body += ' new'\n")
        await service.reload()
        append(tmp_path / "a.log", "2\n")
        await eventually(lambda: len(bodies(sink)) == 2)
    assert bodies(sink) == ["1 old", "2 new"]


@pytest.mark.parametrize("storage", [{}, {"storage": "file_storage"}])
@pytest.mark.parametrize("start_at", ["beginning", "end"])
async def test_a_changed_receiver_goes_on_where_its_predecessor_ended(tmp_path, storage, start_at):
    log, first = tmp_path / "a.log", "a first line that is longer than the later fingerprint"
    configure(tmp_path, **storage)
    append(log, f"{first}\n")
    async with agent(tmp_path) as (service, sink):
        await eventually(lambda: bodies(sink))
        configure(tmp_path, start_at=start_at, poll_interval="1h", fingerprint_size=16, **storage)
        await service.reload()
        append(log, "moved away\n")
        log.rename(tmp_path / "outside")
        append(log, "next file\n")
        configure(tmp_path, start_at=start_at, fingerprint_size=16, **storage)
        await service.reload()
        await eventually(lambda: "next file" in bodies(sink), 30)
    assert bodies(sink) == [first, "moved away", "next file"]


async def test_a_changed_journald_receiver_inherits_the_cursor(tmp_path):
    program, calls = tmp_path / "journalctl", tmp_path / "calls"
    entry = json.dumps({"__CURSOR": "c1", "__REALTIME_TIMESTAMP": "1"})
    program.write_text(f"#!/bin/sh\necho \"$@\" >>{calls}\necho '{entry}'\nexec sleep 600\n")
    program.chmod(0o755)
    configure(tmp_path, "journald", journalctl_path=str(program))
    async with agent(tmp_path) as (service, sink):
        await eventually(lambda: bodies(sink))
        configure(tmp_path, "journald", journalctl_path=str(program), priority="debug")
        await service.reload()
        await eventually(lambda: len(bodies(sink)) == 2)
    assert calls.read_text().splitlines()[1].endswith("--after-cursor=c1")


async def test_a_busy_file_does_not_starve_the_others(tmp_path):
    configure(tmp_path)
    async with agent(tmp_path) as (_, sink):
        consume = sink.consume

        async def consume_and_log(payload):
            append(tmp_path / "a.log", "busy\n")
            await consume(payload)

        sink.consume = consume_and_log
        append(tmp_path / "a.log", "busy\n")
        await eventually(lambda: sink.payloads)
        append(tmp_path / "b.log", "quiet\n")
        await eventually(lambda: "quiet" in bodies(sink), 30)


async def test_checkpoints_are_saved_once_the_disk_has_room_again(tmp_path, monkeypatch, caplog):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    configure(tmp_path, storage="file_storage")
    async with agent(tmp_path) as (_, sink):
        with monkeypatch.context() as patch:
            patch.setattr(file_log, "save", full)
            append(tmp_path / "a.log", "1\n")
            await eventually(lambda: "a restart would repeat records: No space left" in caplog.text, 30)
        await eventually(lambda: list(tmp_path.glob("*/known_files.json")))
    assert bodies(sink) == ["1"]


async def test_a_pause_between_retries_does_not_hold_up_the_shutdown(tmp_path):
    retry = {"enabled": True, "initial_interval": "1h", "max_interval": "1h", "max_elapsed_time": 0}
    configure(tmp_path, storage="file_storage", retry_on_failure=retry)
    refused = asyncio.Event()

    async def refuse(_):
        refused.set()
        raise RefusedError("full")

    async with agent(tmp_path) as (service, sink):
        sink.consume = refuse
        append(tmp_path / "a.log", "1\n")
        await refused.wait()
        await service.stop()  # raises if a component does not stop in time
    async with agent(tmp_path) as (_, sink):
        await eventually(lambda: bodies(sink) == ["1"])
