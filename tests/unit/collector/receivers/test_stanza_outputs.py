"""The operators file_output and stdout."""

import json
import logging

import pytest

from sextant._cluster.confinement.configured import needs_of
from sextant._systems.collector.component import Signal
from sextant._systems.collector.receivers.file_log.factory import FACTORY as FILE_LOG
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import receiver

LOGGER = logging.getLogger(__name__)
PLAIN = (
    '{"observed_timestamp":"0001-01-01T00:00:00Z","timestamp":"0001-01-01T00:00:00Z",'
    '"body":"a","severity":0,"scope_name":""}\n'
)


def test_entries_end_in_the_file_as_lines_of_json(tmp_path):
    dump = tmp_path / "dump.json"
    pipeline = LogPipeline([{"type": "file_output", "path": str(dump)}], LOGGER)
    assert not dump.exists()
    full = Entry({"b": 1.0, "a": "<é>"}, {"k": b"v"}, {"r": [1]}, 1_500_000_000, 1, 9, "info", b"t", b"s", 1, "lib")
    assert pipeline.run([Entry("a"), full], 0) == []
    assert dump.read_text() == PLAIN + (
        '{"observed_timestamp":"1970-01-01T00:00:00.000000001Z","timestamp":"1970-01-01T00:00:01.5Z",'
        '"body":{"a":"<é>","b":1},"attributes":{"k":"dg=="},"resource":{"r":[1]},"severity_text":"info",'
        '"span_id":"cw==","trace_id":"dA==","trace_flags":"AQ==","severity":9,"scope_name":"lib"}\n'
    )
    assert dump.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("{{.Timestamp}} {{.Body}}\n", "1970-01-01 00:00:01.000000005 +0000 UTC map[a:1.5 b:[x]]\n"),
        ('{{.Timestamp.Format "05.000000000"}} {{.Timestamp.UnixNano}}', "01.000000005 1000000005"),
        ("{{.ObservedTimestamp}}", "0001-01-01 00:00:00 +0000 UTC"),
        ('{{.Severity}} {{printf "%s %d" .Severity .Severity}} {{ge .Severity 9}}', "INFO INFO 9 true"),
        ('{{.Attributes.k}} {{.Attributes.x.y}} {{index .Resource "x"}}', "v <no value> <no value>"),
        ('{{printf "%x" .TraceID}} {{.SpanID}}', "74 []"),
    ],
)
def test_a_format_is_a_go_template(template, expected, tmp_path):
    pipeline = LogPipeline([{"type": "file_output", "path": str(tmp_path / "dump"), "format": template}], LOGGER)
    entry = Entry({"b": ["x"], "a": 1.5}, {"k": "v"}, time=1_000_000_005, severity=9, trace_id=b"t")
    assert pipeline.run([entry], 0) == []
    assert (tmp_path / "dump").read_text() == expected


def test_a_copy_goes_to_standard_output(capsys):
    operators = [{"type": "noop", "output": ["stdout", "rest"]}, {"type": "stdout"}, {"type": "noop", "id": "rest"}]
    assert LogPipeline(operators, LOGGER).run([Entry("a")], 0) == [Entry("a")]
    assert capsys.readouterr().out == PLAIN


def test_an_entry_that_cannot_be_written_is_reported_and_sent_on(tmp_path, caplog):
    pipeline = LogPipeline([{"type": "file_output", "path": str(tmp_path / "absent/dump")}], LOGGER)
    assert pipeline.run([Entry("a")], 0) == [Entry("a")]
    assert "absent/dump" in caplog.text


@pytest.mark.parametrize(
    ("settings", "message"), [({}, "must provide a path"), ({"path": "a", "format": "{{humanize 1}}"}, "not defined")]
)
def test_wrong_settings(settings, message):
    with pytest.raises(ValueError, match=message):
        LogPipeline([{"type": "file_output", **settings}], LOGGER)


def test_a_confined_collector_may_write_the_files(tmp_path):
    names = ["file_log", "journald", "syslog"]
    receivers = {name: {"operators": [{"type": "file_output", "path": name}]} for name in names}
    receivers["file_log"]["header"] = {"metadata_operators": [{"type": "file_output", "path": "header"}]}
    (tmp_path / "config.yaml").write_text(json.dumps({"receivers": receivers}))
    needs = needs_of(tmp_path / "config.yaml", tmp_path, system="telemetry")
    assert needs.written_files == {tmp_path / name for name in (*names, "header")}
    assert not needs.written_directories


@pytest.mark.parametrize("kind", ["file_output", "stdout"])
@pytest.mark.parametrize("place", ["operators: [%s]", "header: {pattern: a, metadata_operators: [%s]}"])
def test_a_pods_annotation_may_not_use_them(kind, place, tmp_path, monkeypatch, caplog):
    operator = {"type": kind, "path": str(tmp_path / "dump")}
    hints = {"enabled": "true", "config": "start_at: beginning\n" + place % json.dumps(operator)}
    annotations = {f"io.opentelemetry.discovery.logs/{key}": value for key, value in hints.items()}
    pod = {"name": "web", "namespace": "default", "uid": "1", "annotations": annotations}
    endpoint = {"id": "1", "type": "pod.container", "pod": pod}
    endpoint |= {"container_name": "main", "container_id": "c", "container_image": "web"}
    creator = receiver("receiver_creator", "{watch_observers: [a], discovery: {enabled: true}}", {Signal.LOGS: Sink()})
    monkeypatch.setattr(creator, "_factory", lambda _: FILE_LOG)
    assert list(creator._wanted(endpoint)) == []
    assert f"an annotation may not use the operator {kind}" in caplog.text
    assert LogPipeline([operator], LOGGER).run([Entry("a")], 0) == []  # the collector's own settings still may
