"""A wire plan does to encoded requests exactly what the processors do to decoded ones, compiled or not."""

import contextlib
import dataclasses
import json
import logging
from random import Random

import pytest
from google.protobuf.message import DecodeError

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.wire.otlp_compat.conform import conformed
from sextant._systems.collector.component import CONNECTOR, Level, Payload, PermanentError, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.connectors.span_metrics.span_metrics import SpanMetrics
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.ottl.values import raw
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES, Client
from sextant._systems.collector.pdata.shallow import count_decoded, count_items
from sextant._systems.collector.pdata.validation import MalformedError, received
from sextant._systems.collector.pdata.wire_check import Checker
from sextant._systems.collector.pdata.wire_reader import read_key
from sextant._systems.collector.processors.tail_sampling.fragments import joined, split, split_encoded
from sextant._systems.collector.processors.tail_sampling.trace import EncodedTrace
from sextant._systems.collector.wireplan.compiler import UnplannedError
from sextant._systems.collector.wireplan.nodes import Memo
from sextant._systems.collector.wireplan.steps import run_steps
from sextant._systems.collector.wireplan.views import PayloadView
from sextant._tools.testkit.telemetry import Sink, counted, settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, configured, items, payload, processor
from tests.support.effort import scaled
from tests.support.otlp_fuzz import INTEGERS, KEYS, Requests, canonical, damaged, random_processor

SIGNALS = [Signal.TRACES, Signal.LOGS, Signal.METRICS]
CLIENT = Client("10.0.0.1:5", {"tenant": ("x", "y")})


class Records(logging.Handler):
    def __init__(self):
        super().__init__()
        self.records = []

    def emit(self, record):
        self.records.append(record)


def recording(id_, level, **settings):
    logger, handler = logging.Logger(id_, level), Records()  # noqa: LOG001 - one that nobody else has
    logger.addHandler(handler)
    return dataclasses.replace(settings_for(id_, clock=VirtualClock(), **settings), logger=logger), handler.records


class Chain:
    """Processors in a row. Those whose entry in ``planned`` is true run as a wire plan if they can."""

    def __init__(self, signal, configs, planned):
        self.signal, self.sink, self.instruments = signal, Sink(), Instruments()
        settings, self.records = recording("it", logging.WARNING, instruments=self.instruments)
        self.first, self.planned = self.sink, 0
        for (type_, config), is_planned in reversed(list(zip(configs, planned, strict=True))):
            self.first = processor(type_, json.dumps(config, ensure_ascii=False), signal, self.first, settings=settings)
            self.first.steps = None
            with contextlib.suppress(UnplannedError):
                self.first.steps = self.first.plan() if is_planned else None
                self.planned += is_planned

    async def outcome(self, parts):
        """Return everything that can be seen of processing the requests."""
        error = ""
        try:
            await self.first.consume(Payload(self.signal, parts, CLIENT))
        except PermanentError as refusal:
            error = str(refusal)
        sent, self.sink.payloads = self.sink.payloads, []
        logged = [record.getMessage() for record in self.records]
        self.records.clear()
        for one in sent:
            assert one.counts == tuple(count_items(self.signal, part) for part in one.parts)
            assert one.client is CLIENT
        return error, logged, counted(self.instruments), [canonical(one.message()) for one in sent]


def random_request(rng, signal):
    return Requests(rng, rng.choice([0, 0, 0.02, 0.15])).message(MESSAGE_TYPES[signal].DESCRIPTOR)


def accepted(signal, data):
    """Return the request as a receiver passes it on, or None if it refuses it."""
    try:
        return received(signal, data).data
    except MalformedError:
        return None


@pytest.mark.slow
@pytest.mark.parametrize("signal", SIGNALS)
async def test_a_plan_equals_the_processors_on_decoded_messages(signal):
    planned = total = 0
    for seed in range(scaled(60)):
        rng = Random(f"{signal} {seed}")
        configs = [random_processor(rng, signal) for _ in range(rng.randint(1, 3))]
        total += len(configs)
        try:
            reference = Chain(signal, configs, [False] * len(configs))
        except InvalidError:
            continue
        plan = Chain(signal, configs, [rng.random() < 0.9 for _ in configs])
        planned += plan.planned
        parts = [random_request(rng, signal) for _ in range(rng.choice([1, 1, 2]))]
        assert await plan.outcome(parts) == await reference.outcome(parts), (seed, configs)
        broken = damaged(rng, parts[0])
        if (repaired := accepted(signal, broken)) is not None:
            assert await plan.outcome([repaired]) == await reference.outcome([repaired]), (seed, configs)
        else:
            with contextlib.suppress(DecodeError):
                await plan.outcome([broken])
    assert planned > total / 2


@pytest.mark.parametrize("is_planned", [False, True])
@pytest.mark.parametrize(
    ("target", "source", "expected"),
    [
        ('log.attributes["m"]', "log.attributes", {"m": {"m": {"m": {"a": 1}, "b": 2}, "b": 2}}),
        ("log.attributes", 'log.attributes["m"]', {"m": {"a": 1}, "b": 2}),
    ],
)
async def test_maps_that_enclose_each_other_are_merged_as_copies(target, source, expected, is_planned):
    config = {"log_statements": [f'merge_maps({target}, {source}, "upsert")']}
    chain = Chain(Signal.LOGS, [("transform", config)], [is_planned])
    await chain.first.consume(payload(Signal.LOGS, [{"attributes": {"m": {"m": {"a": 1}, "b": 2}}}]))
    assert items(chain.sink.payloads[0])[0]["attributes"] == expected


def open_all(view):
    """Read every part of a view and of those below it, and make each of them be written anew."""
    for tag in range(1, 16):
        view.text(tag << 3 | 2) if tag == 5 and view.layout.message_type.__name__ == "Span" else view.binary(
            tag << 3 | 2
        )
        view.enum(tag << 3), view.fixed64(tag << 3 | 1), view.fixed32(tag << 3 | 5)
    attributes = view.attributes()
    for index in range(attributes.count()):
        attributes.text_at(index), attributes.rename(index, attributes.key_at(index))
    pairs = attributes.pairs()
    if view.layout.message_type.__name__ == "LogRecord":
        pairs.append(view.body())
    for pair in pairs:
        pair.inner(), pair.elements(), pair.get()
    if view.layout.heads and (len(view.layout.heads) == 1 or view.has_data()):
        open_all(view.head())
    for child in view.children() if view.layout.child is not None else ():
        open_all(child)


@pytest.mark.slow
@pytest.mark.parametrize("signal", SIGNALS)
def test_views_keep_what_protobuf_accepts_and_raise_only_its_error_on_the_rest(signal):
    kind, refused = MESSAGE_TYPES[signal], 0
    for seed in range(scaled(8)):
        rng = Random(f"{signal} {seed}")
        whole = random_request(rng, signal)
        for data in [whole, whole[: len(whole) // 2], rng.randbytes(20), *(damaged(rng, whole) for _ in range(8))]:
            try:
                expected = canonical(kind.FromString(data))
            except DecodeError:
                expected = None
            view = PayloadView(signal.value, [data])
            try:
                open_all(view.requests[0])
                written = view.parts()[0]
            except DecodeError:
                assert expected is None, seed
                refused += 1
            else:
                assert expected is None or canonical(kind.FromString(written)) == expected, seed
    assert refused


def test_cached_keys_are_never_mistaken_for_each_other():
    rng = Random(1)
    for _ in range(scaled(5000)):
        key = bytearray(b"k" * rng.choice([0, 1, 7, 8, 9, 16, 17, 30, 128, 129]))
        if key:
            key[rng.randrange(len(key))] = rng.randrange(128)
        assert read_key(b"<" + bytes(key), 1, len(key) + 1).text == key.decode()


@pytest.mark.slow
def test_traces_are_split_alike():
    for seed in range(scaled(15)):
        data = Requests(Random(seed), seed % 2 * 0.1).message(MESSAGE_TYPES[Signal.TRACES].DESCRIPTOR)
        found = []
        for arrivals in (split_encoded([data]), split(Payload(Signal.TRACES, [data]).message())):
            messages = [joined(one.fragments) for one in arrivals.values()]
            for message in messages:
                message.DiscardUnknownFields()  # those of the groups are kept only in the encoded form
            found.append(
                ([(id_, a.span_count, a.has_root) for id_, a in arrivals.items()], [*map(canonical, messages)])
            )
        assert found[0] == found[1], seed
        for id_, arrival in split_encoded([data]).items():
            traces = [EncodedTrace(id_, arrival.fragments, 0, 0) for _ in range(2)]
            traces[0].is_encoded, traces[1].is_encoded = True, False
            read = [(t.status_codes(), t.extents(), [raw(t.attribute_values(key)) for key in KEYS]) for t in traces]
            assert read[0] == read[1], seed


@pytest.mark.slow
@pytest.mark.parametrize("signal", SIGNALS)
def test_the_checker_accepts_only_what_protobuf_accepts_and_counts_alike(signal):
    kind, verdicts = MESSAGE_TYPES[signal], 0
    checker = Checker(kind.DESCRIPTOR)
    for seed in range(scaled(20)):
        rng = Random(f"{signal} {seed}")
        whole = random_request(rng, signal)
        canonical_form = kind.FromString(whole)
        canonical_form.DiscardUnknownFields()
        usual = conformed(kind.DESCRIPTOR, canonical_form.SerializeToString())
        assert checker.count(usual) >= 0, seed
        for data in [whole, usual, usual[:-1], *(damaged(rng, usual[: rng.choice([40, None])]) for _ in range(10))]:
            if (count := checker.count(data)) >= 0:
                assert count == count_decoded(signal, kind.FromString(data)), seed
                assert conformed(kind.DESCRIPTOR, data) is data, seed
                verdicts += 1
    assert verdicts > scaled(20)


@pytest.mark.parametrize(
    ("value", "is_valid"),
    [
        *((b"\x0a" + bytes([len(text)]) + text, True) for text in (b"", "é".encode(), "abcdefgh€".encode())),
        *((b"\x0a\x11" + b"a" * at + b"\x80" + b"a" * (16 - at), False) for at in range(17)),
        *((b"\x0a\x03" + text, False) for text in (b"\x80aa", b"aa\x80", b"\xed\xa0\x80")),
        (b"\x18" + b"\xff" * 9 + b"\x01", True),
        (b"\x18" + b"\xff" * 10 + b"\x01", False),
        (b"\x18\x80", False),
        (b"\x21" + bytes(7), False),
        (b"\x0a\x80", False),
        (b"\x0a\x80\x80\x80\x80\x80\x00", False),
        (b"\x00\x00", False),
    ],
)
def test_the_checker_at_the_edges_of_values(value, is_valid):
    for tag in (b"\x2a", b"\x12", b"\x12", b"\x0a"):
        value = tag + bytes([len(value)]) + value
    assert Checker(MESSAGE_TYPES[Signal.LOGS].DESCRIPTOR).count(value) == (1 if is_valid else -1)


@pytest.mark.parametrize("signal", [Signal.TRACES, Signal.LOGS])
def test_wrong_ids_are_noticed(signal):
    for field in ("trace_id", "span_id"):
        wrong = payload(signal, [{}, {}]).editable()
        setattr(wrong.ListFields()[0][1][0].ListFields()[-1][1][0].ListFields()[-1][1][1], field, b"short")
        assert Checker(wrong.DESCRIPTOR).count(wrong.SerializeToString()) == -1
        assert accepted(signal, wrong.SerializeToString()) is None


@pytest.mark.slow
async def test_span_metrics_are_counted_alike():
    for seed in range(scaled(15)):
        rng = Random(seed)
        options = {
            "dimensions": [{"name": "a"}, {"name": "b", "default": "d"}, {"glob": "http.*"}][: rng.randint(1, 3)],
            "calls_dimensions": [{"name": "m"}],
            "histogram": rng.choice([{"disable": True}, {"dimensions": [{"name": "list"}]}]),
            "events": {"enabled": True, "dimensions": [{"name": "é"}]},
            "exemplars": {"enabled": True, "max_per_data_point": 2},
            "aggregation_cardinality_limit": 3,
            "aggregation_temporality": "AGGREGATION_TEMPORALITY_DELTA",
            "include_instrumentation_scope": ["a", "GET"],
            "resource_metrics_key_attributes": ["none"],
        }
        chosen = {"exclude_dimensions": ["collector.instance.id"], **dict(rng.sample(sorted(options.items()), 4))}
        config = configured(CONNECTOR, "span_metrics", json.dumps(chosen))[1]
        message = Payload(Signal.TRACES, [random_request(rng, Signal.TRACES) for _ in range(3)]).editable()
        for holder in message.resource_spans:
            holder.resource.attributes.add(key="service.name").value.string_value = rng.choice(KEYS[:2])
            for span in (span for scope in holder.scope_spans for span in scope.spans):
                span.name, span.kind, span.status.code = rng.choice(KEYS[:2]), 2, rng.choice([0, 0, 2])
        found = []
        for needs in (Level.COUNT, Level.FULL):
            sink = PipelineSinks()
            stage = SpanMetrics(config, settings_for("span_metrics", clock=VirtualClock()), sink, Random(1))
            stage.needs = needs
            for round_ in range(8):
                await stage.consume(Payload(Signal.TRACES, [message.SerializeToString()]))
                if round_ == 3:
                    await stage._flush()
            await stage.stop()
            found.append([one.data for one in sink.payloads])
        assert found[0] == found[1], (seed, chosen)


async def test_neighbours_share_one_view_and_untouched_requests_are_not_copied():
    given = payload(Signal.TRACES, [{"name": "a"}, {"name": "b"}]).data
    configs = [
        ("attributes", {"actions": [{"action": "delete", "key": "missing"}]}),
        ("filter", {"trace_conditions": ['span.name == "c"']}),
    ]
    chain = Chain(Signal.TRACES, configs, [True, True])
    assert chain.first.process(Payload(Signal.TRACES, [given])).taken_view() is not None
    await chain.first.consume(Payload(Signal.TRACES, [given]))
    assert chain.sink.payloads[0].parts[0] is given


async def test_an_enclosing_message_is_not_rewritten_for_each_item_in_it():
    given = payload(Signal.TRACES, [{"name": "a", "events": [{"name": str(number)} for number in range(500)]}]).data
    statements = ["set(span.name, spanevent.name)", "set(span.status.message, span.name)"]
    steps = Chain(Signal.TRACES, [("transform", {"trace_statements": statements})], [True]).first.steps
    view = PayloadView("traces", [given])
    run_steps(steps, view, CLIENT)
    assert view.resources()[0].children()[0].children()[0].data is given
    assert items(Payload(Signal.TRACES, view.parts()))[0]["status"] == {"message": "499"}


async def test_only_the_groups_that_need_it_work_on_decoded_messages():
    renaming = {"context": "metric", "statements": ['set(name, Concat([name, "!"], ""))']}
    copying = {"context": "metric", "statements": ['copy_metric("copy") where name == "m!"']}
    chain = Chain(Signal.METRICS, [("transform", {"metric_statements": [renaming, copying, renaming]})], [True])
    assert [type(step).__name__ for step in chain.first.steps] == ["Edit", "OnDecoded", "Edit"]
    await chain.first.consume(payload(Signal.METRICS, [{"name": "m", "gauge": {"data_points": [{"as_int": 1}]}}]))
    assert [metric["name"] for metric in items(chain.sink.payloads[0])] == ["m!!", "copy!"]
    assert chain.sink.payloads[0].counts == (2,)


@pytest.mark.parametrize("kind", ["SPAN_KIND_SERVER", "SPAN_KIND_CLIENT", "SPAN_KIND_INTERNAL"])
async def test_spans_are_named_alike_by_the_semantic_conventions(kind):
    attributes = [
        {"http.method": "GET", "http.route": "/a"},
        {"db.system": "x", "server.address": "h", "server.port": 1},
        {},
    ]
    parts = [payload(Signal.TRACES, [{"name": "old", "attributes": one} for one in attributes]).data]
    statements = [f"set(span.kind, {kind})", 'set_semconv_span_name("1.37.0", "before")']
    plan, reference = (
        Chain(Signal.TRACES, [("transform", {"trace_statements": statements})], [way]) for way in (True, False)
    )
    assert plan.planned
    assert await plan.outcome(parts) == await reference.outcome(parts)


async def test_lengths_are_right_where_an_edit_changes_their_size():
    parts = [
        payload(Signal.LOGS, [{"body": "x" * size} for size in (*range(100, 130, 3), *range(16360, 16390, 3))]).data
    ]
    for statement in ('set(log.attributes["a"], "bc")', 'replace_pattern(log.body, "^x{12}", "")'):
        plan, reference = (
            Chain(Signal.LOGS, [("transform", {"log_statements": [statement]})], [way]) for way in (True, False)
        )
        assert await plan.outcome(parts) == await reference.outcome(parts)


def test_a_memo_gives_the_same_results_while_it_pauses():
    memo, texts = Memo(str.upper), [f"a{number % 3000}" for number in range(20_000)]
    assert [memo.call(text) for text in texts] == [text.upper() for text in texts]


@pytest.mark.usefixtures("each_engine")
def test_the_debug_log_says_which_statements_fall_back_and_why():
    settings, records = recording("transform", logging.DEBUG)
    statements = ['set(span.name, "a")', 'set(span.attributes["n"], Len(span.events))']
    stage = processor("transform", json.dumps({"trace_statements": statements}), Signal.TRACES, Sink(), None, settings)
    reason = f"{statements[1]}: the path span.events needs the decoded message"
    assert stage.steps is None
    assert [record.reason for record in records] == [
        reason if prefers_encoded() else "this installation is not compiled"
    ]
    with pytest.raises(UnplannedError, match=r"span\.events"):
        stage.plan()
    usual = processor("transform", json.dumps({"trace_statements": statements[:1]}), Signal.TRACES, Sink())
    assert (usual.steps is not None) == prefers_encoded()


@pytest.mark.slow
async def test_nested_maps_are_edited_alike():
    nested = {"a": {"a": {"b": 1}, "b": None}, "b": {"a": "x", "b": [1]}}
    parts = [payload(Signal.LOGS, [{"body": nested, "attributes": nested}, {"body": {}}, {"body": "x"}, {}]).data]
    editors = [
        *["set(%s, %s)"] * 3,
        *(f"set(%s, {value}) where %s != nil" for value in ("1", "nil", '{"a": {}}', "log.time")),
        'delete_key(%s, "a") where %s == nil',
        'keep_keys(%s, ["b"]) where IsMap(%s)',
        'merge_maps(%s, %s, "upsert")',
        'merge_maps(%s, {"a": %s}, "insert")',
        "flatten(%s) where log.cache != nil and %s != true",
    ]
    paths = [
        f"log.{root}" + "".join(f'["{key}"]' for key in keys)
        for root in ("body", "attributes", "cache")
        for keys in ("", "a", "a", "b", "aa", "ab", "ba", "aba")
    ]
    for seed in range(scaled(25)):
        rng = Random(seed)
        statements = [rng.choice(editors) % tuple(rng.choices(paths, k=2)) for _ in range(8)]
        config = {"error_mode": "ignore", "log_statements": [*statements, 'set(log.attributes["c"], log.cache)']}
        plan, reference = (Chain(Signal.LOGS, [("transform", config)], [way]) for way in (True, False))
        assert await plan.outcome(parts) == await reference.outcome(parts), statements


async def test_a_map_is_copied_into_its_own_decoded_entry():
    statements = ['set(log.body["a"], log.time)', 'set(log.body["a"], log.body)']
    configs = [("transform", {"error_mode": "ignore", "log_statements": statements})]
    parts = [payload(Signal.LOGS, [{"body": {"a": 1}}]).data]
    plan, reference = (Chain(Signal.LOGS, configs, [way]) for way in (True, False))
    assert await plan.outcome(parts) == await reference.outcome(parts)


def test_a_map_that_is_only_indexed_is_not_decoded():
    statements = [
        'set(log.body["a"]["b"], log.body["c"]) where log.body != nil and log.body["c"] != nil',
        'merge_maps(log.body, log.body["a"], "upsert")',
        'delete_key(log.body, "c")',
    ]
    view = PayloadView("logs", [payload(Signal.LOGS, [{"body": {"c": 1}}]).data])
    run_steps(Chain(Signal.LOGS, [("transform", {"log_statements": statements})], [True]).first.steps, view, CLIENT)
    assert view.resources()[0].children()[0].children()[0].body().message is None
    assert items(Payload(Signal.LOGS, view.parts()))[0]["body"] == {"a": {"b": 1}, "b": 1}


REDACTIONS = [
    {"allowed_keys": KEYS[:3], "ignored_keys": KEYS[3:4], "blocked_values": ["[aT1]"], "redact_all_types": True},
    {"allow_all_keys": True, "blocked_key_patterns": ["^[bm]"], "allowed_values": ["^a"], "hash_function": "md5"},
    {"allow_all_keys": True, "url_sanitizer": {"enabled": True, "attributes": KEYS[:2]}},
]
UPDATES = [
    {"include": "^([aG].*)$", "match_type": "regexp", "new_name": "x$1"},
    {"include": "^[x{]", "match_type": "regexp", "operations": [{"label": "a", "new_label": "z"}]},
    {"include": "^(.?)$", "match_type": "regexp", "new_name": "short"},
]
BY_NAME = ['metric.name > "a" and datapoint.attributes["a"] != nil', 'IsMatch(metric.unit, "T") or scope.name == "a"']


@pytest.mark.parametrize(
    ("signal", "type_", "config"),
    [
        *((signal, "redaction", config) for signal in SIGNALS for config in REDACTIONS),
        (Signal.METRICS, "metrics_transform", {"transforms": UPDATES}),
        (Signal.METRICS, "filter", {"metrics": {"datapoint": BY_NAME}}),
    ],
)
async def test_a_plan_goes_on_with_the_view_of_any_other(signal, type_, config):
    for seed in range(scaled(3)):
        rng = Random(f"{config} {seed}")
        configs, parts = [random_processor(rng, signal), (type_, config)], [random_request(rng, signal)]
        try:
            reference = Chain(signal, configs, [False, False])
        except InvalidError:
            reference = Chain(signal, configs := configs[1:], [False])
        plan = Chain(signal, configs, [True] * len(configs))
        assert await plan.outcome(parts) == await reference.outcome(parts), (seed, configs)


@pytest.mark.slow
@pytest.mark.parametrize("initial_value", ["auto", "keep", "drop"])
async def test_deltas_are_computed_alike(initial_value):
    edit = ("transform", {"metric_statements": ['set(datapoint.flags, 1) where datapoint.attributes["a"] == 2']})
    configs = [edit, ("cumulative_to_delta", {"initial_value": initial_value})]
    plan, reference = (Chain(Signal.METRICS, configs, [way, False]) for way in (True, False))
    plan.first.next.takes_views, reference.first.next.takes_views = True, False
    values = [{}, *({"as_int": one} for one in INTEGERS), *({"as_double": float(one)} for one in (0, 2, "inf", "nan"))]
    rng = Random(1)

    def point(value):
        pairs = rng.sample([("a", rng.randrange(3)), ("b", "x" * 200)], 2)
        times = {name: rng.choice([0, 1 << 63]) for name in ("start_time_unix_nano", "time_unix_nano")}
        return {"attributes": dict(pairs), **times, **value}

    for _ in range(scaled(15)):
        sums = {"is_monotonic": rng.random() < 0.9, "data_points": [point(one) for one in rng.sample(values, 6)]}
        histogram = {"data_points": [point({"count": rng.randrange(9)})]}
        metrics = [
            {"name": rng.choice("aab"), kind: data | {"aggregation_temporality": rng.choice([1, 2, 2, 2])}}
            for kind, data in (("sum", sums), ("histogram", histogram))
        ]
        parts = [payload(Signal.METRICS, metrics).data]
        assert await plan.outcome(parts) == await reference.outcome(parts)
