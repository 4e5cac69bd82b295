"""References, merging and types: what a field gets for each text of a variable, as otelcol has it."""

import logging
from typing import Any, Literal

import msgspec
import pytest

from sextant._systems.collector.component import ComponentID, Config, Duration, Secret, Section
from sextant._systems.collector.confmap.decoding import DecodingError, InvalidError, decode, encode
from sextant._systems.collector.confmap.documents import ConfmapError, plain
from sextant._systems.collector.confmap.providers import providers
from sextant._systems.collector.confmap.resolver import Resolver

logger = logging.getLogger("sextant.telemetry.test")


async def resolved(*documents: str, appends: bool = False, **environ: str) -> dict[str, Any]:
    uris = [f"yaml:{document}" for document in documents]
    return await Resolver(uris, providers(logger, environ), appends_lists=appends).resolve()


class Field(Config, frozen=True):
    number: int = 0
    text: str = ""
    flag: bool = False
    items: list[Any] = msgspec.field(default_factory=list)


INVALID = "invalid"


@pytest.mark.parametrize(
    ("value", "key", "expected"),
    [
        ("123", "number", 123),
        ("123", "text", "123"),
        ("0123", "number", 83),
        ("0123", "text", "0123"),
        ("0xdeadbeef", "number", 3735928559),
        ("0xdeadbeef", "text", "0xdeadbeef"),
        ('"0123"', "text", '"0123"'),
        ('"0123"', "number", INVALID),
        ("!!str 0123", "text", "!!str 0123"),
        ("t", "flag", INVALID),
        ("23", "flag", INVALID),
        ("yes", "text", "yes"),
        ("1111:1111:1111:1111:1111::", "text", "1111:1111:1111:1111:1111::"),
        ("2006-01-02T15:04:05Z07:00", "text", "2006-01-02T15:04:05Z07:00"),
        ("true # a comment with a ${env:bad.name} reference", "flag", True),
        ('["a",', "text", '["a",'),
        ("[filelog,syslog/application]", "items", ["filelog", "syslog/application"]),
        ("[filelog,syslog/application]", "text", "[filelog,syslog/application]"),
        ("$$ENV", "text", "$ENV"),
        ("$${ENV}", "text", "${ENV}"),
        ("$${env:ENV}", "text", "${env:ENV}"),
        ("[filelog,${env:OTHER}]", "text", "[filelog,other]"),
        ('["filelog","$${env:OTHER}"]', "text", '["filelog","${env:OTHER}"]'),
        ('["filelog","$OTHER"]', "text", '["filelog","$OTHER"]'),
    ],
)
@pytest.mark.parametrize("way", ["direct", "indirect"])
async def test_the_type_of_the_field_decides_what_a_reference_means(
    way: str, value: str, key: str, expected: object
) -> None:
    variables = {"FIRST": value} if way == "direct" else {"FIRST": "${env:SECOND}", "SECOND": value}
    found = await resolved(f"{{{key}: '${{env:FIRST}}'}}", **variables, OTHER="other")
    if expected is INVALID:
        with pytest.raises(DecodingError, match=f"'{key}' expected type"):
            decode(found, Field)
    else:
        assert getattr(decode(found, Field), key) == expected


async def test_references_inside_text_are_text() -> None:
    found = await resolved(
        'a: "x ${N} y"\nb: "${env:M:-${env:N}}"\nc: "$$5 ${env:NONE:-d}"\nd: ${env:NONE}\ne: ${env:EMPTY:-}',
        N="0123",
    )
    assert plain(found) == {"a": "x 0123 y", "b": 83, "c": "$5 d", "d": None, "e": ""}


async def test_later_places_are_laid_over_earlier_ones(tmp_path: Any) -> None:
    file = tmp_path / "part.yaml"
    file.write_text("otlp:\n  endpoint: here\n")
    found = await resolved(
        f"exporters: {{other: }}\nlist: [1]\nmore: ${{file:{file}}}",
        "exporters::other::a: 2s\nlist: [2]",
        "exporters::b: 1",
    )
    assert plain(found) == {
        "exporters": {"other": {"a": "2s"}, "b": 1},
        "list": [2],
        "more": {"otlp": {"endpoint": "here"}},
    }


async def test_lists_of_the_service_are_joined_behind_a_gate() -> None:
    documents = (
        "service: {extensions: [a], pipelines: {traces: {receivers: [r], processors: [p], exporters: [x]}}}",
        "service: {extensions: [b, a], pipelines: {traces: {receivers: [s], processors: [q], exporters: [x]}}}",
    )
    found = await resolved(*documents, appends=True)
    assert found["service"] == {
        "extensions": ["a", "b"],
        "pipelines": {"traces": {"receivers": ["r", "s"], "processors": ["q"], "exporters": ["x"]}},
    }


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        ("a: ${env:bad.name}", 'environment variable "bad.name" has invalid name'),
        ("a: ${nope:x}", 'scheme "nope" is not supported for uri "nope:x"'),
        ("a: ${file:/does/not/exist}", "unable to read the file file:/does/not/exist: No such file"),
        ("just text", r"retrieved value \(type=str\) cannot be used as a Conf"),
        ("[1", "not valid YAML"),
        ("a: '${env:LOOP}'", "too many recursive expansions"),
        ("a: 'x ${env:GROWS}'", "grows beyond"),
    ],
)
async def test_what_cannot_be_resolved_is_named(document: str, problem: str) -> None:
    with pytest.raises(ConfmapError, match=problem):
        await resolved(document, LOOP="${env:LOOP}", GROWS="${env:GROWS}" * 50)


class Inner(Config, frozen=True):
    endpoint: str = "localhost:1"
    wait: Duration = Duration(5)
    key: Secret = Secret("hidden")

    def __post_init__(self) -> None:
        if not self.endpoint:
            raise ValueError("endpoint must not be empty")


class Outer(Config, frozen=True):
    grpc: Section[Inner] = None
    plain: Inner = Inner(wait=Duration(7))
    ids: list[ComponentID] = msgspec.field(default_factory=list)
    by_name: dict[str, Inner] = msgspec.field(default_factory=dict)
    mode: Literal["a", "b"] = "a"


def test_sections_without_content_have_their_defaults() -> None:
    config = decode({"grpc": None, "plain": {"endpoint": "x"}, "ids": ["a/b"], "by_name": {"n": None}}, Outer)
    assert config == Outer(
        grpc=Inner(), plain=Inner(endpoint="x", wait=Duration(7)), ids=[ComponentID("a", "b")], by_name={"n": Inner()}
    )
    assert decode({}, Outer).grpc is None


def test_everything_wrong_is_told_with_its_path() -> None:
    with pytest.raises(DecodingError) as told:
        decode({"grpc": {"wait": "5", "endpont": 1}, "mode": "c", "nope": 1, "ids": ["/x"]}, Outer)
    assert told.value.problems == [
        "'' has invalid keys: nope (valid values: ['by_name', 'grpc', 'ids', 'mode', 'plain'])",
        "'grpc' has invalid keys: endpont (valid values: ['endpoint', 'key', 'wait'])",
        "'grpc.wait' time: missing unit in duration \"5\"",
        "'ids.0' in \"/x\" id: the part before / should not be empty",
        "'mode' unsupported value \"c\" (valid values: ['a', 'b'])",
    ]
    with pytest.raises(InvalidError, match="by_name::n: endpoint must not be empty"):
        decode({"by_name": {"n": {"endpoint": ""}}}, Outer)


def test_a_configuration_is_read_back_from_what_is_printed() -> None:
    config = Outer(grpc=Inner(wait=Duration(90.5)), ids=[ComponentID("x")])
    assert decode(encode(config, reveals_secrets=True), Outer) == config
    printed = encode(config)
    assert printed["grpc"] == {"endpoint": "localhost:1", "wait": "1m30.5s", "key": "[REDACTED]"}


@pytest.mark.parametrize(
    ("text", "seconds", "written"),
    [
        ("1h2m3s", 3723, "1h2m3s"),
        ("1.5h", 5400, "1h30m0s"),
        ("-300ms", -0.3, "-300ms"),
        ("0", 0, "0s"),
        ("1500us", 0.0015, "1.5ms"),
        (2_000_000_000, 2, "2s"),
    ],
)
def test_durations_are_read_and_written_as_go_does(text: str | int, seconds: float, written: str) -> None:
    duration = Duration.parse(text)
    assert duration == pytest.approx(seconds)
    assert str(duration) == written
