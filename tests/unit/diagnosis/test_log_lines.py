"""One corpus of log lines, for ``why``, the log search and the excerpts of ``dev``."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._systems.collector.exporters.explorer.line_fields import fields_of
from sextant._systems.collector.receivers.pod_logs.multiline import Joiner
from sextant._tools.diagnosis.log_records import parse_records
from sextant._tools.project.deploying.excerpts import excerpt

LINES = [
    (9, '{"message":"Sending newsletter","level":200,"level_name":"INFO"}'),
    (9, '{"message":"Sending newsletter","level":200}'),
    (17, '{"message":"Gone","level":400}'),
    (5, '{"level":"FINE","message":"Polling"}'),
    (17, '{"t":{"$date":"2026-01-02T15:04:05Z"},"s":"E","c":"STORAGE","msg":"Gone"}'),
    (17, '{"Level":"Error","Message":"Gone"}'),
    (17, '{"level":50,"msg":"Gone"}'),
    (13, '{"log":{"level":"warn"},"message":"Slow"}'),
    (0, '{"s":50,"msg":"Slept"}'),
    (21, "PHP Fatal error:  Allowed memory size of 8 bytes exhausted"),
    (21, "[02-Jan-2026 15:04:05 UTC] PHP Parse error:  syntax error"),
    (13, "PHP Deprecated:  Creation of dynamic property"),
    (9, "[2026-01-02 15:04:05] production.INFO: Retrying failed jobs"),
    (17, "E0102 15:04:05.000000       1 main.go:7] gone"),
    (13, 'time=15:04:05 level=warn msg="slow"'),
    (17, "2026/01/02 15:04:05 [error] 7#7: gone"),
    (17, "[Fri Jan 02 15:04:05 2026] [core:error] [pid 7] gone"),
    (9, "2026-01-02 15:04:05.000 UTC [7] LOG:  checkpoint starting"),
    (9, "2026-01-02T15:04:05Z 0 [System] [MY-010116] [Server] starting"),
    (17, "2026-01-02T15:04:05Z\terror\tgone"),
    (13, "15:04:05 | WARNING  | app:run:7 - slow"),
    (17, "fail: Shop.Worker[0]"),
    (5, "FINE: polling"),
    (21, "fatal error: all goroutines are asleep"),
    (13, "app.py:7: DeprecationWarning: old"),
    (0, "copied /logs/ERROR.txt"),
    (0, "ERROR count: 0"),
]
TRACES = [
    ["java.io.IOException: closed", "\tat a.B.c(B.java:7)", "\t... 3 more"],
    ["Uncaught TypeError: gone", "    at /app/a.js:7:1", "    at run (/app/b.js:7:1)"],
    ["System.Exception: gone", "   at A.B() in /a.cs:line 7", "   at A.C() in /a.cs:line 9"],
]


def searched(lines):
    joiner = Joiner()
    entries = []
    for line in lines:
        joiner.add(0, line, entries)
    joiner.flush(entries)
    return [entry.severity for entry in entries]


@pytest.mark.parametrize(("severity", "line"), LINES)
def test_all_agree_on_a_level(severity, line):
    (record,) = parse_records([(0, line)])
    assert searched([line]) == [severity]
    assert record.level == {0: "", 5: "info", 9: "info", 13: "warning", 17: "error", 21: "error"}[severity]
    assert record.is_failure == (line in excerpt([line, "end"], 1)) == (severity >= 17)


@pytest.mark.parametrize("lines", TRACES)
def test_all_agree_on_a_stack_trace(lines):
    assert searched(lines) == [17]
    assert [record.has_trace for record in parse_records((0, line) for line in lines)] == [True]
    assert excerpt(lines, 9) == lines[:2]


@pytest.mark.parametrize("line", ['10.0.0.1 - - "GET /cart?id=1 HTTP/1.1" 502 7', "method=GET path=/cart status=502"])
def test_all_agree_on_a_request(line):
    assert parse_records([(0, line)])[0].request[:3] == ("GET", "/cart", 502)
    assert fields_of(line)[1] == 502


@pytest.mark.slow
@given(st.sampled_from(LINES), st.integers(1, 60), st.text())
def test_a_damaged_line_is_still_one_record(row, length, rest):
    line = row[1][:length] + rest
    assert len(searched([line])) == len(parse_records([(0, line)])) == 1
