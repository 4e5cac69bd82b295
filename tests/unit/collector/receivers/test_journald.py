"""The receiver journald, with a program in place of journalctl that notes its arguments."""

import json

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import configured
from tests.support.collectors import eventually
from tests.support.telemetry import all_items, receiving


async def test_entries_become_records_and_a_restart_continues_after_the_cursor(tmp_path, caplog):
    lines = [{"__CURSOR": "c1", "MESSAGE": "one"}, {"__CURSOR": "c2", "MESSAGE": list("twö".encode())}]
    texts = [json.dumps({**line, "__REALTIME_TIMESTAMP": "1700000000000001"}) for line in lines]
    (tmp_path / "entries").write_text(f"{texts[0]}\nnot JSON\n[]\n{texts[1]}\n")
    program = tmp_path / "journalctl"
    program.write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\ncat {tmp_path}/entries\nexec sleep 600\n')
    program.chmod(0o755)
    config = f"""
    extensions: {{file_storage: {{directory: {tmp_path}}}}}
    receivers:
      journald:
        journalctl_path: {program}
        storage: file_storage
        convert_message_bytes: true
        operators: [{{type: copy, from: body.MESSAGE, to: attributes.text}}]
    exporters: {{sink: }}
    service: {{extensions: [file_storage], pipelines: {{logs: {{receivers: [journald], exporters: [sink]}}}}}}
    """
    for _ in range(2):
        async with collector(config) as running:
            await eventually(lambda: len(all_items(running.sinks["sink"])) == 2)
    first, second = all_items(running.sinks["sink"])
    assert (first["body"], first["time_unix_nano"]) == (lines[0], 1_700_000_000_000_001_000)
    assert second["attributes"] == {"text": "twö"}
    assert "Failed to parse journal entry" in caplog.text
    usual = "--utc --output=json --follow --priority=info"
    assert (tmp_path / "calls").read_text().splitlines() == [
        f"{usual} --lines=0",
        f"{usual} --no-tail --after-cursor=c2",
    ]


async def test_a_failed_write_of_the_cursor_is_retried_without_a_new_entry(tmp_path, caplog):
    program = tmp_path / "journalctl"
    program.write_text(f"""#!/bin/sh
    find {tmp_path}/store -type d -name '*journald*' -exec mkdir {{}}/cursor ';'
    echo '{{"__CURSOR": "c1", "__REALTIME_TIMESTAMP": "1"}}'
    exec sleep 600
    """)
    program.chmod(0o755)
    (tmp_path / "store").mkdir()
    async with collector(f"""
    extensions: {{file_storage: {{directory: {tmp_path}/store}}}}
    receivers: {{journald: {{journalctl_path: {program}, storage: file_storage}}}}
    exporters: {{sink: }}
    service: {{extensions: [file_storage], pipelines: {{logs: {{receivers: [journald], exporters: [sink]}}}}}}
    """):
        await eventually(lambda: "Failed to save the cursor" in caplog.text, 20)
        (cursor,) = tmp_path.rglob("cursor")
        cursor.rmdir()
    assert cursor.read_text() == "c1"


def test_filters_become_arguments_that_cannot_be_taken_for_options():
    config = "{units: ['--rotate'], grep: a b, dmesg: true, files: [f], matches: [{B: '1', A: '2'}, {_UID: '0'}]}"
    command = configured("telemetry.receiver", "journald", config)[1].command("")
    assert command[6:] == ["--unit=--rotate", "--grep=a b", "--file=f", "--dmesg", "A=2", "B=1", "+", "_UID=0"]
    with pytest.raises(InvalidError, match="not a valid Systemd field name"):
        configured("telemetry.receiver", "journald", "matches: [{--vacuum-size: '1'}]")


async def test_a_missing_program_is_reported_at_the_start(tmp_path):
    with pytest.raises(SextantError, match="is not installed"):
        async with receiving("journald", f"journalctl_path: {tmp_path}/none", {Signal.LOGS: Sink()}):
            pass
