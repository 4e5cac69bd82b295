"""What statements do to a log record, one statement a case."""

from typing import Any

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import ResourceLogs

from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.errors import EvalError, ParseError
from sextant._systems.collector.ottl.functions.standard import STANDARD
from sextant._systems.collector.ottl.signature import INT, MAP_TARGET, STRING, Environment, declare, declare_builder
from sextant._systems.collector.ottl.statements import ErrorMode
from sextant._systems.collector.ottl.values import Identifier, Map, Slice, get_value, raw, set_map
from tests.support.ottl_engines import evaluate, execute

NOW = 1_581_452_772_000_000_321  # 2020-02-11 20:26:12 and 321 ns
ENVIRONMENT = Environment(now=lambda: NOW, random=lambda count: bytes(range(count)))
ATTRIBUTES = {
    "http.method": "get",
    "http.path": "/health",
    "http.url": "http://localhost/health",
    "flags": "A|B|C",
    "number": 0,
    "ratio": 1.5,
    "tags": ["staging", "eu"],
    "things": [{"name": "foo", "value": 2}, {"name": "bar", "value": 5}],
    "foo": {"bar": "pass", "flags": "pass", "slice": ["val"], "nested": {"test": "pass"}},
    "A|B|C": "something",
    "ip": "192.168.0.1",
}


def record() -> Context:
    resource = ResourceLogs()
    set_map(Map(resource.resource.attributes), {"host.name": "localhost"})
    scope = resource.scope_logs.add()
    scope.scope.name = "scope"
    log = scope.log_records.add(time_unix_nano=NOW, severity_number=1, trace_id=bytes(range(1, 17)))
    log.span_id = bytes(range(1, 9))
    log.body.string_value = "operationA"
    set_map(Map(log.attributes), ATTRIBUTES)
    context = Context(resource, scope)
    context.log = log
    return context


def run(*statements: str) -> Context:
    context = record()
    execute(context, statements, ENVIRONMENT)
    return context


def attributes(context: Context) -> dict[str, Any]:
    return raw(Map(context.log.attributes))


def value_of(expression: str) -> Any:
    found = evaluate(record(), expression, ENVIRONMENT)
    return raw(found) if isinstance(found, Map | Slice | dict | list) else found


CONVERTERS = [
    ('Base64Encode("pass")', "cGFzcw=="),
    ('Base64Encode("data+values/items", "base64-url")', "ZGF0YSt2YWx1ZXMvaXRlbXM="),
    ('Base64Encode("data+values/items!", "base64-raw")', "ZGF0YSt2YWx1ZXMvaXRlbXMh"),
    ('Base64Decode("cGFzcw==")', "pass"),
    ('Decode("cGFzcw", "base64-raw")', "pass"),
    ('Decode("pass", "us-ascii")', "pass"),
    ('Bool("T")', True),
    ("Bool(0.0)", False),
    ('Concat([attributes["tags"], 0x0a], "")', '["staging","eu"]0a'),
    ('ToUpperCase("größe")', "GRÖßE"),
    ("String(0.000001234)", "0.000001234"),
    ('Format("%[2]v %[1]v", [1, 2])', "2 1"),
    ('UnixSeconds(Time("1/2/70", "%D"))', 86400),
    ('IsInCIDR("x", ["10.0.0.0/8"])', False),
    ('Coalesce([attributes["none"], attributes["http.method"], "fallback"])', "get"),
    ("Coalesce([nil, nil])", None),
    ('CommunityID("123.124.125.126", 12345, "55.56.57.58", 80, "TCP", 0)', "1:9qr9Z1LViXcNwtLVOHZ3CL8MlyM="),
    ('CommunityID("123.124.125.126", 12345, "55.56.57.58", 80, "UDP", 1)', "1:1viZaClxhTkWejXjxmQXaZzI8F4="),
    ('CommunityID("123.124.125.126", 12345, "55.56.57.58", 80, "ICMP6", 10)', "1:D7dVM6HJooFwvHhLnrMrNMw/UR4="),
    ('Concat(["A", 1, 2.5, true, nil], ":")', "A:1:2.5:true:<nil>"),
    ('ContainsValue(attributes["tags"], "eu")', True),
    ("ContainsValue([1, 2], 2.0)", True),
    ('ConvertCase("fooBar", "snake")', "foo_bar"),
    ('ToCamelCase("my_metric_name")', "MyMetricName"),
    ('ToUpperCase(attributes["http.method"])', "GET"),
    ('Double("1")', 1.0),
    ("Double(true)", 1.0),
    ('ExtractPatterns("aa123bb", "(?P<numbers>\\\\d+)")', {"numbers": "123"}),
    ('ExtractPatterns("aabb", "(?P<numbers>\\\\d+)")', {}),
    (
        'ExtractGrokPatterns("http://user:password@example.com:80/path?query=string", "%{ELB_URI}", true)',
        {
            "url.scheme": "http",
            "url.username": "user",
            "url.domain": "example.com",
            "url.port": 80,
            "url.path": "/path",
            "url.query": "query=string",
        },
    ),
    (
        (
            'ExtractGrokPatterns("smith:pass123:1", "%{USERNAME:user.name}:%{PASSWORD:word}:%{INT}", true, '
            '["PASSWORD=%{WORD}"])'
        ),
        {"user.name": "smith", "word": "pass123"},
    ),
    ('FNV("pass")', 266877920130663416),
    ('Format("%v %v %v", [0.0000001, 1234567.0, [0.00001]])', "1e-07 1.234567e+06 [1e-05]"),
    (r'ParseCSV("1,2\r\n", "a,b")', {"a": "1", "b": "2"}),
    ('Format("%03d-%s", [7, "test"])', "007-test"),
    ('Format("%d %s", ["x"])', "%!d(string=x) %!s(MISSING)"),
    ("Hex(1.0)", "3ff0000000000000"),
    ("Hex(12)", "000000000000000c"),
    ('Hex("12")', "3132"),
    ('Hour(Time("12", "%H"))', 12),
    ('Hours(Duration("90m"))', 1.5),
    ('Index("opentelemetry", "telemetry")', 4),
    ('Index(attributes["tags"], "none")', -1),
    ("Int(1.9)", 1),
    ('Int("12")', 12),
    ("IsBool(false)", True),
    ("IsDouble(1)", False),
    ('IsEmpty(attributes["none"])', True),
    ("IsEmpty([])", True),
    ('IsInCIDR(attributes["ip"], ["10.0.0.0/8", "192.168.0.0/16"])', True),
    ('IsList(attributes["foo"]["slice"])', True),
    ('IsMap({"a": 1})', True),
    ('IsMatch("aa123bb", "\\\\d{3}")', True),
    ('IsMatch(attributes["none"], ".*")', False),
    ('IsValidLuhn("17893729974")', True),
    ("IsValidLuhn(17893729975)", False),
    ('Sort(Keys({"foo": "bar", "baz": "foo"}))', ["baz", "foo"]),
    ('Len(attributes["foo"])', 4),
    ("Log(1)", 0.0),
    ('MD5("pass")', "1a1dc91c907325c69271ddf0c944bc72"),
    ('SHA1("pass")', "9d4e1e23bd5b727046a9e3b4b7db57bd8d6ee684"),
    ('SHA256("pass")', "d74ff0ee8da3b9806b18c877dbf29bbde50b5bd8e4dad7a3a725000feb82e8f1"),
    ('Microseconds(Duration("1ms"))', 1000),
    ('Minutes(Duration("1h"))', 60.0),
    ('Murmur3Hash("Hello World")', "ce837619"),
    ('Murmur3Hash128("Hello World")', "dbc2a0c1ab26631a27b4c09fcf1fe683"),
    ('XXH3("hello world")', "d447b1ea40e6988b"),
    ('XXH128("hello world")', "df8d09e93f874900a99b8775cc15b6c7"),
    ('ParseCSV("val1;val2", "header1|header2", ";", "|", "strict")', {"header1": "val1", "header2": "val2"}),
    ('ParseCSV("\\"a,\\"\\"b\\",c", "x,y")', {"x": 'a,"b', "y": "c"}),
    ('ParseCSV("\\"a,b", "x,y", mode="ignoreQuotes")', {"x": '"a', "y": "b"}),
    ('ParseInt("0xAF", 0)', 175),
    ('ParseInt("0b1111_0000", 0)', 240),
    ('ParseInt("-20", 8)', -16),
    ('ParseJSON("{\\"id\\":1}")', {"id": 1.0}),
    ('ParseJSON("[\\"value1\\"]")', ["value1"]),
    ('ParseKeyValue("k1!v1_k2!\\"v2__!__v2\\"", "!", "_")', {"k1": "v1", "k2": "v2__!__v2"}),
    (
        'ParseSeverity(severity_number, {"error":[{"range":{"min":3,"max":4}}],"info":[{"range":{"min":1,"max":2}}]})',
        "info",
    ),
    ('ParseSeverity("err", {"error":[{"equals": ["err"]}]})', "error"),
    ('ParseSeverity(404, {"warn":[{"range": "4xx"}]})', "warn"),
    ('SliceToMap(attributes["things"], ["name"], ["value"])', {"foo": 2, "bar": 5}),
    ('SliceToMap(attributes["tags"])', {"0": "staging", "1": "eu"}),
    ('Sort(Split(attributes["flags"], "|"), "desc")', ["C", "B", "A"]),
    ("Sort([11, 2.2, -1])", [-1, 2.2, 11]),
    ('Sort([false, 11, 2.2, "three"])', [11, 2.2, False, "three"]),
    ('Split("pass|fail", "|")[attributes["number"]]', "pass"),
    ("String(span_id)", "[1,2,3,4,5,6,7,8]"),
    ("String([1,2,3])", "[1,2,3]"),
    ("String(0x0aff)", "0aff"),
    ('Substring("pass", 0, 2)', "pa"),
    ('Substring("一二三", 0, 4, true)', "一"),
    ('ToKeyValueString(ParseKeyValue("k1=v1 k2=v2=v3"), "=", " ", true)', 'k1=v1 k2="v2=v3"'),
    ('Trim("!!this is a test!!", "!!")', "this is a test"),
    ('TrimPrefix("ingest_service", "ingest_")', "service"),
    ('FormatTime(time, "%Y-%m-%d %H:%M:%S.%f %a %b %e")', "2020-02-11 20:26:12 Tue Feb 11"),
    ('UnixNano(TruncateTime(time, Duration("1s")))', NOW - 321),
    ('UnixSeconds(Time("1986-10-01T00:17:33+0200", "%Y-%m-%dT%H:%M:%S%z"))', 528502653),
    ('UnixSeconds(Time("2023-05-26 12:34:56", "%Y-%m-%d %H:%M:%S", "America/New_York"))', 1685118896),
    ("Weekday(time)", 2),
    ("Year(Unix(0))", 1970),
    ("Len(attributes) + 1 * 2", 13),
    ("-5 / 2", -2),
    ("7 / 2.0", 3.5),
    ("UUID()", "00010203-0405-4607-8809-0a0b0c0d0e0f"),
    (
        'URL("http://name:word@www.example.com:80/foo.gif?key1=val1#part")',
        {
            "url.original": "http://name:word@www.example.com:80/foo.gif?key1=val1#part",
            "url.scheme": "http",
            "url.domain": "www.example.com",
            "url.path": "/foo.gif",
            "url.port": 80,
            "url.fragment": "part",
            "url.user_info": "name:word",
            "url.username": "name",
            "url.password": "word",
            "url.query": "key1=val1",
            "url.extension": "gif",
        },
    ),
    (
        'UserAgent("curl/7.81.0")',
        {
            "user_agent.name": "curl",
            "user_agent.version": "7.81.0",
            "user_agent.original": "curl/7.81.0",
            "os.name": "Other",
        },
    ),
    ('ConvertAttributesToElementsXML("<Log id=\\"1\\"><M>x</M></Log>")', "<Log><M>x</M><id>1</id></Log>"),
    ('ConvertTextToElementsXML("<a><b/>foo</a>")', "<a><b></b><value>foo</value></a>"),
    (
        'ConvertTextToElementsXML("<a><b/>foo</a><c><b/>bar</c>", "/a", "custom")',
        "<a><b></b><custom>foo</custom></a><c><b></b>bar</c>",
    ),
    ('GetXML("<a><b>1</b><c><b>2</b></c></a>", "/a//b")', "<b>1</b><b>2</b>"),
    ('GetXML("<a x=\\"1\\"/><a x=\\"2\\">t</a>", "//a[@x=\'2\']/text()")', "t"),
    ('InsertXML("<a></a>", "/a", "<b></b>")', "<a><b></b></a>"),
    ('RemoveXML("<Log id=\\"1\\"><M>x</M></Log>", "/Log/M")', '<Log id="1"></Log>'),
    (
        'ParseSimplifiedXML("<a><b>1</b><b>2</b><c/><d><e>3</e></d></a>")',
        {"a": {"b": ["1", "2"], "d": {"e": "3"}}},
    ),
    (
        'ParseXML("<Log id=\\"1\\"><M> x </M></Log>")',
        {"tag": "Log", "attributes": {"id": "1"}, "children": [{"tag": "M", "content": "x"}]},
    ),
    # lambdas
    ('All(attributes["tags"], (_, v) => v == "eu")', False),
    ('Any(attributes["tags"], (_, v) => v == "eu")', True),
    ('Filter(attributes["foo"], (k, _) => HasPrefix(k, "b"))', {"bar": "pass"}),
    ('Find(attributes["tags"], (i, _) => i == 1, (_, v) => ToUpperCase(v))', "EU"),
    ("MapEach([1, 2], (_, v) => v * 2)", [2, 4]),
    ('MapKeys({"a": 1}, (k, _) => Concat(["x", k], "."))', {"x.a": 1}),
    ("Reduce([1, 2, 3], 0, (sum, _, v) => sum + v)", 6),
    ('When(() => attributes["number"] > 0, "positive", "not")', "not"),
]


@pytest.mark.parametrize(("expression", "expected"), CONVERTERS)
def test_converters(expression: str, expected: Any) -> None:
    found = value_of(expression)
    assert found == expected
    assert type(found) is type(expected)


EDITORS: list[tuple[str, dict[str, Any], list[str]]] = [
    ('delete_key(attributes, "flags")', {}, ["flags"]),
    ('delete_key(attributes["foo"], "bar")', {"foo": {k: v for k, v in ATTRIBUTES["foo"].items() if k != "bar"}}, []),
    ('delete_matching_keys(attributes, "^http")', {}, ["http.method", "http.path", "http.url"]),
    ('keep_keys(attributes["foo"], ["bar", "none"])', {"foo": {"bar": "pass"}}, []),
    (
        'merge_maps(attributes, attributes["foo"], "insert")',
        {"bar": "pass", "slice": ["val"], "nested": {"test": "pass"}},
        [],
    ),
    ('merge_maps(attributes, attributes["foo"], "update")', {"flags": "pass"}, []),
    ('merge_maps(attributes, ParseJSON("{\\"json\\":\\"pass\\"}"), "upsert")', {"json": "pass"}, []),
    ('replace_all_matches(attributes, "*/*", "test")', {"http.path": "test", "http.url": "test"}, []),
    (
        'replace_all_patterns(attributes, "value", "/", "@")',
        {"http.path": "@health", "http.url": "http:@@localhost@health"},
        [],
    ),
    (
        'replace_all_patterns(attributes, "key", "^http[.](.*)", "web_$1")',
        {"web_method": "get", "web_path": "/health", "web_url": "http://localhost/health"},
        ["http.method", "http.path", "http.url"],
    ),
    ('replace_match(attributes["http.path"], "*/*", "test")', {"http.path": "test"}, []),
    (
        'replace_pattern(attributes["http.path"], "/", "@", SHA256)',
        {"http.path": "c3641f8544d7c02f3580b07c0f9887f0c6a27ff5ab1d4a3e29caf197cfc299aehealth"},
        [],
    ),
    ('replace_pattern(attributes["http.path"], "^/(.+)$", "$1", ToUpperCase, "<%s>")', {"http.path": "<HEALTH>"}, []),
    ('set(attributes["test"], nil)', {"test": None}, []),
    ('clear(attributes["foo"])', {"foo": {}}, []),
    ('replace_pattern(attributes["ip"], "1$", "x", ToUpperCase)', {"ip": "192.168.0.X"}, []),
    ('set(attributes["test"], attributes["none"]["inner"])', {"test": None}, []),
    ('set(attributes["foo"]["nested"]["test"], 3)', {"foo": {**ATTRIBUTES["foo"], "nested": {"test": 3}}}, []),
    ('set(attributes["new"]["a"][1], true)', {"new": {"a": [None, True]}}, []),
    ('set(attributes[attributes["flags"]], "x")', {"A|B|C": "x"}, []),
    (
        'set(attributes["things"][Len(attributes["things"]) - 1]["name"], "last")',
        {"things": [{"name": "foo", "value": 2}, {"name": "last", "value": 5}]},
        [],
    ),
    ('set(attributes["list"], [nil, "nil", {"a": [1]}])', {"list": [None, "nil", {"a": [1]}]}, []),
    ('set(attributes["x"], "pass") where body == "operationB"', {}, []),
    ('set(attributes["x"], "pass") where resource.attributes["host.name"] == "localhost"', {"x": "pass"}, []),
    ('set(attributes["x"], severity_number) where severity_number == SEVERITY_NUMBER_TRACE', {"x": 1}, []),
    ('set(attributes["x"], 1) where Time("10", "%M") - Time("01", "%M") < Duration("10m")', {"x": 1}, []),
    ('set(attributes["x"], 1) where not (attributes["number"] > 0 or false) and true', {"x": 1}, []),
    (
        'stringify_all(attributes["foo"])',
        {"foo": {"bar": "pass", "flags": "pass", "slice": '["val"]', "nested": '{"test":"pass"}'}},
        [],
    ),
    ('append(attributes["tags"], "one")', {"tags": ["staging", "eu", "one"]}, []),
    ('append(attributes["flags"], values=["x", 2])', {"flags": ["A|B|C", "x", 2]}, []),
    ('append(attributes["new"], "x")', {"new": ["x"]}, []),
    ('delete_index(attributes["tags"], 0)', {"tags": ["eu"]}, []),
    ('delete_index(attributes["tags"], 0, endIndex=2)', {"tags": []}, []),
]


@pytest.mark.parametrize(("statement", "changed", "gone"), EDITORS)
def test_editors(statement: str, changed: dict[str, Any], gone: list[str]) -> None:
    expected = {**ATTRIBUTES, **changed}
    for key in gone:
        del expected[key]
    assert attributes(run(statement)) == expected


def test_truncation_counts_the_marker_and_keeps_whole_characters() -> None:
    found = attributes(run('set(attributes["x"], "äöü")', 'truncate_all(attributes, 5, truncation_marker=".")'))
    assert found["x"] == "äö."
    assert found["http.path"] == "/hea."
    assert found["flags"] == "A|B|C"


def test_limit_drops_what_has_no_priority() -> None:
    found = attributes(run('limit(attributes, 2, ["ip"])'))
    assert found == {"http.method": "get", "ip": "192.168.0.1"}


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ('flatten(attributes["foo"])', {"bar": "pass", "flags": "pass", "slice.0": "val", "nested.test": "pass"}),
        (
            'flatten(attributes["foo"], "x", 1)',
            {"x.bar": "pass", "x.flags": "pass", "x.slice.0": "val", "x.nested.test": "pass"},
        ),
    ],
)
def test_flatten(statement: str, expected: dict[str, Any]) -> None:
    assert attributes(run(statement))["foo"] == expected


def test_flatten_with_conflicts_numbers_the_later_ones() -> None:
    statement = 'set(attributes["m"], {"a": {"b": 1}, "a.b": 2, "c": ["x", "y"]})'
    found = attributes(run(statement, 'flatten(attributes["m"], resolveConflicts=true)'))
    assert found["m"] == {"a.b": 1, "a.b.0": 2, "c": "x", "c.0": "y"}


def test_fields_of_the_record() -> None:
    context = run(
        'set(body, {"raw": body, "time": UnixNano(time)})',
        "set(span_id, SpanID(0x0000000000000000))",
        'set(trace_id.string, "0102030405060708090a0b0c0d0e0f11")',
        "set(time_unix_nano, 5)",
        'set(resource.attributes["service.name"], instrumentation_scope.name)',
        'set(instrumentation_scope.version, "v1")',
        "set(severity_number, SEVERITY_NUMBER_WARN2)",
        'set(log.severity_text, "warn")',
    )
    log = context.log
    assert raw(get_value(log.body)) == {"raw": "operationA", "time": NOW}
    assert (log.span_id, log.trace_id[-1], log.time_unix_nano) == (b"", 0x11, 5)
    assert (log.severity_number, log.severity_text) == (14, "warn")
    assert Map(context.resource.attributes).get("service.name") == "scope"
    assert context.scope.version == "v1"
    assert value_of("trace_id") == Identifier("TraceID", bytes(range(1, 17)))


def test_the_cache_lasts_as_long_as_the_context() -> None:
    assert attributes(run('set(cache["x"], "y")', 'set(attributes["z"], cache["x"])'))["z"] == "y"


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ('set(attributes["x"] "y")', '1:21: statement has invalid syntax near `"y")`: (expected ")" Key*)'),
        ('set(attributes["x"], "y") when true', "1:27: statement has invalid syntax near `when true`: "),
        (
            'Set(attributes["x"], "y")',
            (
                "1:1: statement failed to parse near `Set(attrib`: editor names must start with a lowercase letter "
                "but got 'Set'"
            ),
        ),
        (
            'set(attributes["x"], concat(["a"], ""))',
            "converter names must start with an uppercase letter but got 'concat'",
        ),
        ('set(attributes["x"], "y")["z"]', "only paths and converters may be indexed, not editors, but got set[z]"),
        ('put(attributes["x"], "y")', 'undefined function "put"'),
        (
            'set(log.atributes["a"], "1")',
            (
                'segment "atributes" from path "log.atributes[a]" is not a valid path nor a valid OTTL keyword for '
                "the Log context"
            ),
        ),
        (
            'set(attributes["a"])',
            'error while parsing arguments for call to "set": incorrect number of arguments. Expected: 2 Received: 1',
        ),
        ('set("a", 1)', "invalid argument at position 0: must be a path"),
        ('set(severity_text["a"], 1)', 'the keys indexing "severity_text" were not used by the context'),
        ("set(severity_text.a, 1)", 'the path section "a" was not used by the context'),
        ("set(severity_number, NO_SUCH)", "enum symbol, NO_SUCH, not found"),
        ('set(attributes["a"], IsMatch("a", "("))', "error parsing regexp"),
        (
            'limit(attributes, 0, ["a"])',
            "invalid limit for limit function, 0 cannot be less than number of priority attributes 1",
        ),
        ('set(attributes["a"], 1) where attributes["a"]', "statement has invalid syntax"),
        ('merge_maps(attributes, body, "replace")', "invalid value for strategy: replace"),
        ('set(attributes["a"], Any([1], (v) => true))', "lambda should be defined with exactly 2 formal(s), but has 1"),
        ('set(attributes["a"], Any([1], (v, v) => true))', 'duplicate local identifier "v"'),
        ('set(attributes["a"], 0x123)', "byte literals must have an even number of hexadecimal digits, but got 0x123"),
        ('set(attributes["a"], "\\w")', "invalid quoted string"),
        (
            "set(attributes, " + "(" * 100 + "1" + ")" * 100 + ")",
            "expression exceeds maximum allowed nesting depth of 80",
        ),
    ],
)
def test_mistakes_are_told_with_their_place(statement: str, message: str) -> None:
    with pytest.raises(ParseError) as caught:
        run(statement)
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ('set(attributes["x"], attributes[1])', "unable to resolve a string index in map: invalid key type"),
        (
            'set(attributes["tags"][0.0], "x")',
            (
                "unable to resolve an integer index in slice: could not resolve key for map/slice, expecting 'int64' "
                "but got 'float64'"
            ),
        ),
        ('set(attributes["tags"][7], "x")', "index 7 out of bounds"),
        ('set(attributes["x"], Substring("abc", 1, 9))', "invalid range for substring function"),
        ('set(attributes["x"], 1 / attributes["number"])', "attempted to divide by 0"),
        ('set(attributes["x"], body + 1)', "operationA must be int64, float64, time.Time or time.Duration"),
        ('set(attributes["x"], Len(5))', "target arg must be of type string"),
        ('set(attributes["x"], Int("2.0"))', "invalid syntax"),
        ("set(severity_text, 5)", "expected string but got int64"),
        ('set(attributes["x"], SliceToMap(attributes["things"], ["none"]))', "could not extract key from element"),
        ('set(attributes["x"], GetXML("<a>", "/a"))', "XML syntax error on line 1: unexpected EOF"),
    ],
)
def test_data_that_does_not_fit_is_an_error_and_changes_nothing(statement: str, message: str) -> None:
    context = record()
    with pytest.raises(EvalError) as caught:
        execute(context, [statement], ENVIRONMENT)
    assert message in str(caught.value)
    assert attributes(context) == ATTRIBUTES


def test_error_modes(caplog: pytest.LogCaptureFixture) -> None:
    statements = ['set(attributes["x"], Len(5))', 'set(attributes["y"], 1)']
    for mode, messages in ((ErrorMode.IGNORE, 1), (ErrorMode.SILENT, 0)):
        caplog.clear()
        context = record()
        execute(context, statements, ENVIRONMENT, mode)
        assert attributes(context)["y"] == 1
        assert len(caplog.records) == messages
    context = record()
    with pytest.raises(Exception, match="failed to execute statement: set"):
        execute(context, statements, ENVIRONMENT, ErrorMode.PROPAGATE)
    assert "y" not in attributes(context)


def test_a_new_function_needs_one_implementation(monkeypatch: pytest.MonkeyPatch) -> None:
    added = {}

    @declare(added, "Repeat", ("target", STRING), ("count", INT))
    def repeat(text, count):
        return text * count

    @declare_builder(added, "count_keys", ("target", MAP_TARGET))
    def count_keys(_, target):
        def edit(context):
            mapping = target.get(context)
            mapping.put("keys", len(mapping))

        return edit

    for name, function in added.items():
        monkeypatch.setitem(STANDARD, name, function)
    context = run('set(attributes["flags"], Repeat(attributes["http.method"], 2))', "count_keys(attributes)")
    assert attributes(context) == ATTRIBUTES | {"flags": "getget", "keys": len(ATTRIBUTES)}
