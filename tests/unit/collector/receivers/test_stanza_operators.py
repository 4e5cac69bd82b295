"""What operators make of log records."""

import logging
from typing import Any

import pytest

from sextant._systems.collector.confmap.documents import as_map, read_document
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.fields import Field
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline

NOW = 1_760_000_000 * 10**9  # 2025-10-09
LOGGER = logging.getLogger("sextant.test")


def run(operators: str, *entries: Entry, is_end: bool = True) -> list[Entry]:
    pipeline = LogPipeline(as_map(read_document(f"operators: {operators}"))["operators"], LOGGER)
    return [*pipeline.run(entries, NOW), *(pipeline.flush(NOW, is_end=True) if is_end else [])]


def one(operators: str, body: Any, **attributes: Any) -> Entry:
    (entry,) = run(operators, Entry(body, attributes))
    return entry


@pytest.mark.parametrize(
    ("operator", "body", "attributes"),
    [
        ("type: json_parser", '{"a": 1, "b": {"c": [true, null]}}', {"a": 1.0, "b": {"c": [True, None]}}),
        ("type: json_parser, parse_ints: true", '{"a": 1, "b": 1.5}', {"a": 1, "b": 1.5}),
        ("type: regex_parser, regex: '^(?P<k>\\w+)=(?P<v>.*)$'", "a=b c", {"k": "a", "v": "b c"}),
        ("type: csv_parser, header: 'a,b'", '1,"x,y"', {"a": "1", "b": "x,y"}),
        ("type: csv_parser, header: 'a|b', delimiter: '|', ignore_quotes: true", '1|"x', {"a": "1", "b": '"x'}),
        ("type: key_value_parser", 'a=1 b="x y"', {"a": "1", "b": "x y"}),
        ("type: key_value_parser, delimiter: ':', pair_delimiter: '|'", "a:1|b:2", {"a": "1", "b": "2"}),
        (
            "type: uri_parser",
            "https://u:p@host:80/a?x=1&x=2",
            {"scheme": "https", "user": "u", "host": "host", "port": "80", "path": "/a", "query": {"x": ["1", "2"]}},
        ),
        ("type: json_array_parser, parse_to: attributes.list", "[1, 2]", {"list": [1.0, 2.0]}),
        ("type: json_array_parser, header: 'a,b'", '[1, "x"]', {"a": 1.0, "b": "x"}),
    ],
)
def test_parsers(operator: str, body: str, attributes: dict[str, Any]) -> None:
    entry = one(f"[{{{operator}}}]", body)
    assert (entry.body, entry.attributes) == (body, attributes)


@pytest.mark.parametrize(
    ("operator", "before", "after"),
    [
        ("type: add, field: attributes.x, value: 5", {}, {"x": 5}),
        ("type: add, field: attributes.x, value: 'EXPR(body + \"!\") and more'", {}, {"x": "text! and more"}),
        ("type: remove, field: 'attributes[\"a.b\"]'", {"a.b": 1, "c": 2}, {"c": 2}),
        ("type: remove, field: attributes", {"a": 1}, {}),
        ("type: move, from: attributes.a, to: attributes.b.c", {"a": 1}, {"b": {"c": 1}}),
        ("type: copy, from: attributes.a, to: attributes.b", {"a": [1]}, {"a": [1], "b": [1]}),
        ("type: flatten, field: attributes.a", {"a": {"x": 1, "y": {"z": 2}}}, {"x": 1, "y": {"z": 2}}),
        (
            "type: retain, fields: [attributes.a, attributes.b.c]",
            {"a": 1, "b": {"c": 2, "d": 3}},
            {"a": 1, "b": {"c": 2}},
        ),
        ("type: unquote, field: attributes.a", {"a": '"x\\ty"'}, {"a": "x\ty"}),
        ("type: assign_keys, field: attributes.a, keys: [x, y]", {"a": [1, 2]}, {"a": {"x": 1, "y": 2}}),
        ("type: regex_replace, field: attributes.a, regex: 'b+', replace_with: '[$0]'", {"a": "abbc"}, {"a": "a[bb]c"}),
        (
            "type: regex_replace, field: attributes.a, regex_name: ansi_control_sequences",
            {"a": "\x1b[31mred\x1b[0m"},
            {"a": "red"},
        ),
    ],
)
def test_changes(operator: str, before: dict[str, Any], after: dict[str, Any]) -> None:
    assert one(f"[{{{operator}}}]", "text", **before).attributes == after


@pytest.mark.parametrize(
    ("block", "text", "seconds"),
    [
        ("layout: '%Y-%m-%d %H:%M:%S', location: UTC", "2023-11-14 22:13:20", 1_700_000_000),
        ("layout: '%Y-%m-%d %H:%M:%S', location: Europe/Vienna", "2023-11-14 23:13:20", 1_700_000_000),
        ("layout: '%d %b %H:%M:%S', location: UTC", "14 Nov 22:13:20", 1_731_622_400),
        (
            "layout_type: gotime, layout: '2006-01-02T15:04:05.000Z07:00'",
            "2023-11-14T22:13:20.500+00:00",
            1_700_000_000.5,
        ),
        ("layout_type: gotime, layout: 'Jan _2 15:04:05 2006', location: UTC", "Nov 14 22:13:20 2023", 1_700_000_000),
        ("layout_type: epoch, layout: ms", "1700000000500", 1_700_000_000.5),
        ("layout_type: epoch, layout: s.ms", 1_700_000_000.5, 1_700_000_000.5),
        (
            "layout: '%H:%M %Z %Y-%m-%d', time_zone_locations: {CET: Europe/Vienna}",
            "23:13 CET 2023-11-14",
            1_699_999_980,
        ),
    ],
)
def test_times(block: str, text: Any, seconds: float) -> None:
    entry = one(f"[{{type: time_parser, parse_from: attributes.t, {block}}}]", "", t=text)
    assert entry.time == int(seconds * 1e9)


@pytest.mark.parametrize(
    ("block", "value", "number", "text"),
    [
        ("", "ERROR", 17, "ERROR"),
        ("", "Warning", 13, "Warning"),
        ("", 9, 9, "9"),
        ("", "other", 0, "other"),
        ("mapping: {fatal: [oops, 5xx], info: {min: 300, max: 302}}", 503, 21, "503"),
        ("mapping: {fatal: [oops, 5xx], info: {min: 300, max: 302}}", "302", 9, "302"),
        ("preset: none, mapping: {error3: bad}, overwrite_text: true", "BAD", 19, "ERROR3"),
    ],
)
def test_severities(block: str, value: Any, number: int, text: str) -> None:
    entry = one(f"[{{type: severity_parser, parse_from: attributes.s, {block}}}]", "", s=value)
    assert (entry.severity, entry.severity_text) == (number, text)


def test_a_parser_with_blocks() -> None:
    operators = """
        - type: regex_parser
          regex: '^(?P<time>\\S+) (?P<sev>[A-Z]*) (?P<trace_id>[0-9a-f]*) (?P<msg>.*)$'
          timestamp: {parse_from: attributes.time, layout: '%Y-%m-%d', location: UTC, drop_field: true}
          severity: {parse_from: attributes.sev}
          trace: {trace_id: {parse_from: attributes.trace_id}}
          scope_name: {parse_from: attributes.msg}
          body: attributes.msg
    """
    entry = one(operators, f"2020-02-02 INFO {'ab' * 16} hello")
    assert (entry.time, entry.severity, entry.trace_id) == (1_580_601_600 * 10**9, 9, b"\xab" * 16)
    assert (entry.body, entry.scope, set(entry.attributes)) == ("hello", "hello", {"sev", "msg", "trace_id"})


def test_branches() -> None:
    operators = """
        - type: router
          routes: [{expr: 'body startsWith "a"', output: first, attributes: {route: 'EXPR(body)'}}, {expr: 'body == "b"', output: [first, second]}]
          default: last
        - {type: add, id: first, field: attributes.by, value: first, output: last}
        - {type: add, id: second, field: attributes.by, value: second}
        - {type: noop, id: last}
    """  # noqa: E501
    found = run(operators, Entry("ax"), Entry("b"), Entry("c"))
    assert [(entry.body, entry.attributes) for entry in found] == [
        ("ax", {"route": "ax", "by": "first"}),
        ("b", {"by": "second"}),
        ("b", {"by": "first"}),
        ("c", {}),
    ]


def test_filters_conditions_and_failures(caplog: pytest.LogCaptureFixture) -> None:
    found = run("[{type: filter, expr: 'body matches \"^x\"'}]", Entry("xy"), Entry("y"))
    assert [entry.body for entry in found] == ["y"]
    guarded = "[{type: json_parser, if: 'body startsWith \"{\"'}]"
    assert one(guarded, "plain").attributes == {}
    assert not caplog.records
    assert run("[{type: json_parser, on_error: drop}]", Entry("no json")) == []
    assert "failed to parse JSON" in caplog.text
    assert [entry.body for entry in run("[{type: json_parser, on_error: send_quiet}]", Entry("no json"))] == ["no json"]


def test_recombining() -> None:
    lines = [
        Entry(text, {"log.file.path": path}, observed=NOW)
        for text, path in zip(["1", " a", "x", " b", "2"], "ppqpp", strict=True)
    ]
    operators = "[{type: recombine, combine_field: body, is_first_entry: 'body not matches \"^ \"'}]"
    assert [entry.body for entry in run(operators, *lines)] == ["1\n a\n b", "x", "2"]
    last = (
        "[{type: recombine, combine_field: body, combine_with: '', is_last_entry: 'body endsWith \";\"', "
        "max_batch_size: 3}]"
    )
    assert [entry.body for entry in run(last, *map(Entry, ["a", "b;", "c", "d", "e", "f"]))] == ["ab;", "cde", "f"]
    assert run(operators, Entry("1", observed=NOW), is_end=False) == []


PATH = "/var/log/pods/some-ns_kube-1_49cc7c1f-d3d7/start-pod/3.log"


@pytest.mark.parametrize(
    ("lines", "body", "stream"),
    [
        (
            ['{"log":"INFO: line\\n","stream":"stderr","time":"2029-03-30T08:31:20.545192187Z"}'],
            "INFO: line\n",
            "stderr",
        ),
        (
            ["2029-03-30T08:31:20.545192187Z stdout P part one ", "2029-03-30T08:31:20.5Z stdout F and two"],
            "part one and two",
            "stdout",
        ),
        (["2029-03-30T10:31:20.545192187+02:00 stdout F text"], "text", "stdout"),
    ],
)
def test_containers(lines: list[str], body: str, stream: str) -> None:
    (entry,) = run("[{type: container}]", *(Entry(line, {"log.file.path": PATH}) for line in lines))
    assert (entry.body, entry.attributes["log.iostream"]) == (body, stream)
    assert entry.time == 1_869_553_880_545_192_187
    assert entry.resource == {
        "k8s.namespace.name": "some-ns",
        "k8s.pod.name": "kube-1",
        "k8s.pod.uid": "49cc7c1f-d3d7",
        "k8s.container.name": "start-pod",
        "k8s.container.restart_count": "3",
    }


def test_syslog() -> None:
    entry = one(
        "[{type: syslog_parser, protocol: rfc3164}]", "<34>Jan 12 06:30:00 1.2.3.4 apache_server[7]: test message"
    )
    assert entry.attributes == {
        "priority": 34,
        "facility": 4,
        "facility_text": "auth",
        "hostname": "1.2.3.4",
        "appname": "apache_server",
        "proc_id": "7",
        "message": "test message",
    }
    assert (entry.time, entry.severity, entry.severity_text) == (1_736_663_400 * 10**9, 18, "crit")
    text = (
        '<86>1 2015-08-05T21:58:59.693Z 192.168.1.132 SecureAuth0 23108 ID52020 [Sec@27389 UserHost="1.1.1.1" '
        'x="a\\"b"] Found'
    )
    entry = one("[{type: syslog_parser, protocol: rfc5424}]", text)
    assert entry.attributes["structured_data"] == {"Sec@27389": {"UserHost": "1.1.1.1", "x": 'a"b'}}
    assert (entry.attributes["version"], entry.attributes["msg_id"], entry.attributes["message"]) == (
        1,
        "ID52020",
        "Found",
    )
    assert entry.time == 1_438_811_939_693 * 10**6


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("body", ("body",)),
        ('attributes["a.b"].c', ("attributes", "a.b", "c")),
        ("resource['x'][\"y\"]", ("resource", "x", "y")),
    ],
)
def test_fields(text: str, keys: tuple[str, ...]) -> None:
    field = Field.parse(text)
    assert (field.root, *field.keys) == keys


@pytest.mark.parametrize("text", ["", "x", "attributes", "body[x]", "body['x", "body['x'y", "body.x."])
def test_no_fields(text: str) -> None:
    with pytest.raises(ValueError, match=r"field|brackets?|quote"):
        Field.parse(text)


@pytest.mark.parametrize(
    ("operators", "problem"),
    [
        ("[{type: nothing}]", "unsupported type 'nothing'"),
        ("[{type: noop, output: x}]", "wants output 'x', which does not exist"),
        ("[{type: noop, id: a}, {type: noop, output: a}]", "circular dependency"),
        ("[{type: regex_parser, regex: '(a)'}]", "no named capture groups"),
        ("[{type: add, field: attributes.x, value: 'EXPR(1 +)'}]", "failed to compile expression"),
        ("[{type: move, from: body}]", "missing required field 'to'"),
        ("[{type: noop, on_error: extra}]", "extra"),
        ("[{type: time_parser, parse_from: body, layout: '%!'}]", "invalid strptime layout"),
    ],
)
def test_mistakes(operators: str, problem: str) -> None:
    with pytest.raises(ValueError, match="operator") as caught:
        run(operators)
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("line", "body", "attributes"),
    [
        ('{"ts":"2026-07-06T22:56:21.5Z","level":"warn","msg":"m","resource":{"a":"b"},"x":1}', "m", {"x": 1}),
        ('2026-07-06T22:56:21.5Z\twarn\ttx.go:127\tm\t{"resource":{"a":"b"}}', "m", {"caller": "tx.go:127"}),
        (
            '2026-07-06T22:56:21.5+0000\twarn\tname\ttx.go:1\tpool {default}\tis\t{"resource":{"a":"b"}}\nat x\nat y',
            "pool {default}\tis",
            {"logger": "name", "caller": "tx.go:1", "stacktrace": "at x\nat y"},
        ),
    ],
)
def test_a_collectors_own_log(line: str, body: str, attributes: dict[str, Any]) -> None:
    entry = one("[{type: otelcol}]", line)
    assert (entry.body, entry.attributes, entry.resource) == (body, attributes, {"a": "b"})
    assert (entry.severity, entry.severity_text, entry.time) == (13, "warn", 1783378581_500_000_000)


def test_another_log_stays_as_it_is() -> None:
    assert one("[{type: otelcol}]", "hello").body == "hello"
