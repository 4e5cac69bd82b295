"""From the lines of a container's log file to records: tracebacks, levels and trace IDs."""

import random

import pytest

from sextant._systems.collector.receivers.pod_logs.multiline import MAX_CHARACTERS
from sextant._systems.collector.receivers.pod_logs.streams import Stream, parse_time
from tests.support.pod_output import PYTHON, cri_lines, stamp

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
TRACEBACKS = {
    "python": PYTHON,
    "uvicorn": f"ERROR:    Exception in ASGI application\n{PYTHON}",
    "python thread": f"Exception in thread Thread-1 (run):\n{PYTHON}",
    "python group": """\
ERROR:    Exception in ASGI application
  + Exception Group Traceback (most recent call last):
  |   File "a.py", line 1, in <module>
  | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
  +-+---------------- 1 ----------------
    | KeyError: 'x'
    +------------------------------------

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "a.py", line 3, in <module>
KeyError: 'x'""",
    "java": """\
Exception in thread "main" java.lang.IllegalStateException: no cart
\tat shop.Cart.load(Cart.java:31)
Caused by: java.sql.SQLException: closed
\tat org.h2.Db.run(Db.java:9) ~[h2-2.2.jar:2.2]
\t... 12 more""",
    "spring": """\
2025-03-01T10:00:00.123Z ERROR 1 --- [nio-8080-exec-1] o.a.c.c.C.[dispatcherServlet] : Servlet.service() threw

java.lang.NullPointerException: null
\tat shop.Cart.load(Cart.java:31) ~[classes/:na]
\t... 48 common frames omitted
""",
    "node": """\
Error: connect ECONNREFUSED 127.0.0.1:5432
    at TCPConnectWrap.afterConnect [as oncomplete] (node:net:1555:16) {
  errno: -111,
  code: 'ECONNREFUSED'
}""",
    "node uncaught": """\
/app/index.js:3
throw new TypeError("boom");
^

TypeError: boom
    at Object.<anonymous> (/app/index.js:3:7)
    at node:internal/main/run_main_module:28:49

Node.js v20.11.0""",
    "go": """\
panic: runtime error: invalid memory address or nil pointer dereference
[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47e5b6]

goroutine 1 [running]:
main.(*Cart).Load(0x0, {0x4a0e20, 0x3})
\t/app/main.go:9 +0x16
created by net/http.(*Server).Serve in goroutine 1
\t/usr/local/go/src/net/http/server.go:3285 +0x4b4
exit status 2""",
    "go server": """\
2025/03/01 10:00:00 http: panic serving 10.88.0.1:5000: boom
goroutine 7 [running]:
net/http.(*conn).serve.func1()
\t/usr/local/go/src/net/http/server.go:1898 +0xbe
panic({0x6, 0x7})
\t/usr/local/go/src/runtime/panic.go:770 +0x132""",
}


def records(*chunks):
    stream = Stream()
    for chunk in chunks:
        stream.add_cri_lines(chunk.split(b"\n"))
    assert stream.flush(0, is_end=True)
    return stream.records


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize("name", TRACEBACKS)
def test_a_traceback_is_one_error_record(name, line_end):
    text = TRACEBACKS[name]
    written = cri_lines(f"listening\n{text}\n{text}\ngoing on".replace("\n", line_end))
    before, first, second, after = records(written)
    assert [before.body, first.body, second.body, after.body] == ["listening", text, text, "going on"]
    assert (before.severity, first.severity >= 17, after.severity) == (0, True, 0)


def test_the_other_stream_does_not_split_a_traceback_but_a_pause_does():
    lines = PYTHON.split("\n")
    written = [cri_lines("\n".join(lines[:2]), "stderr"), cri_lines("GET /"), cri_lines("\n".join(lines[2:]), "stderr")]
    late = cri_lines("  indented", "stderr", age=1)
    assert sorted(record.body for record in records(*written, late)) == ["  indented", "GET /", PYTHON]


@pytest.mark.parametrize(
    ("line", "severity"),
    [
        ('{"level":"WARN","msg":"error rate"}', 13),
        ('{"level":50,"msg":"pino"}', 17),
        ('{"severity":"CRITICAL"}', 21),
        ('{"log":{"level":"debug"}}', 5),
        ('{"msg":"ERROR is a word here"}', 0),
        ('time=2025-03-01T10:00:00Z level=info msg="ERROR budget"', 9),
        ("WARNING:root:slow", 13),
        ("\x1b[32mINFO\x1b[0m:     Started server process [1]", 9),
        ("2025-03-01 10:00:00,123 - shop - DEBUG - hello", 5),
        ("E0301 10:00:00.000000       1 main.go:9] failed", 17),
        ("2025/03/01 10:00:00 [error] 7#7: *1 open() failed", 17),
        ("[Sat Mar 01 10:00:00 2025] [core:warn] [pid 1] AH00098", 13),
        ('2025-03-01 10:00:00.000 UTC [71] FATAL:  database "x" does not exist', 21),
        ("2025-03-01 10:00:00.000 UTC [1] LOG:  checkpoint starting", 9),
        ("2025-03-01T10:00:00.000Z\twarn\tshop/main.go:9\tslow", 13),
        ("fail: Microsoft.AspNetCore.Server[13]", 17),
        ("10:00AM ERR failed", 17),
        ("no error so far", 0),
        ('10.0.0.1 - - "GET /ERROR?level2=x HTTP/1.1" 200', 0),
    ],
)
def test_levels(line, severity):
    assert [record.severity for record in records(cri_lines(line))] == [severity]


@pytest.mark.parametrize(
    "line",
    [
        f'{{"trace_id":"{TRACE}","span_id":"{SPAN}"}}',
        f'{{"traceId":"{TRACE.upper()}","spanId":"{SPAN}"}}',
        f"level=info traceID={TRACE} spanID={SPAN}",
        f"2025-03-01 INFO [app] [main.py:3] [trace_id={TRACE} span_id={SPAN} trace_sampled=True] - hello",
        f"INFO [shop,{TRACE},{SPAN}] hello",
        f"INFO 1 --- [shop] [exec-1] [{TRACE}-{SPAN}] hello",
        f"got traceparent: 00-{TRACE}-{SPAN}-01",
    ],
)
def test_trace_context(line):
    (record,) = records(cri_lines(line))
    assert (record.trace_id.hex(), record.span_id.hex()) == (TRACE, SPAN)


def test_an_id_of_zeros_or_of_another_length_is_none():
    lines = f'trace_id={"0" * 32}\ntrace_id={TRACE}ab\n{{"trace_id":"zz"}}'
    assert [record.trace_id for record in records(cri_lines(lines))] == [b""] * 3


def test_split_lines_are_joined_bytewise_and_records_are_bounded():
    head = stamp().encode()
    pieces = head + b" stdout P gr\xc3\n" + head + b" stdout F \xbc\xc3\x9f \xff\n" + head + b" stdout P no end\n"
    assert [record.body for record in records(b"torn\n" + pieces)] == ["grüß \ufffd", "no end"]
    endless = records(cri_lines("\n".join([" " + "x" * 9999] * 60)), (head + b" stdout P " + b"y" * 16384 + b"\n") * 40)
    assert max(len(record.body) for record in endless) < MAX_CHARACTERS + 20000


def test_times_in_the_forms_of_other_kubelets():
    forms = [b"2025-03-01T10:00:00.500000000Z", b"2025-03-01T10:00:00.5Z", b"2025-03-01T11:00:00.5+01:00"]
    assert {parse_time(form) for form in forms} == {parse_time(b"2025-03-01T10:00:00Z") + 5 * 10**8}


def test_no_line_is_lost_or_changed_whatever_follows_what():
    chance = random.Random(1)
    pool = [line for text in TRACEBACKS.values() for line in text.split("\n")] + ["{", "[", "{}", "level=", "\x1b["]
    for _ in range(200):
        text = "\n".join(chance.choices(pool, k=30))
        assert "\n".join(record.body for record in records(cri_lines(text))) == text
