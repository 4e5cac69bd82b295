"""Log receivers' shortcuts change no result: records written directly, and times read within a remembered minute."""

import random
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, LogsData

from sextant._systems.collector.ottl.functions.gotime import go_layout
from sextant._systems.collector.ottl.functions.strptime import strptime_layout
from sextant._systems.collector.ottl.functions.zones import in_effect, wall_clock_offset
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.records import encode_logs
from sextant._systems.collector.receivers.stanza.times import by_layout
from tests.property.test_telemetry_wire_writer import message_of, pairs_of, some_map, some_text, some_value
from tests.support.effort import scaled

RESOURCES = ({}, {"a": "1", "b": "2"}, {"b": "2", "a": "1"}, {"a": 1}, {"a": 1.0}, {"a": True}, {"a": [1]})
TIMES = (0, 1, -1, 1_780_000_000 * 10**9, 2**61, 2**63 - 1, 2**63, 2**64 - 1, 2**64)


def some_entry(chance):
    return Entry(
        some_value(chance),
        some_map(chance),
        dict(chance.choice(RESOURCES)),
        time=chance.choice(TIMES),
        observed=chance.choice(TIMES[:2]),
        severity=chance.choice((0, 9)),
        severity_text=some_text(chance),
        trace_id=chance.randbytes(chance.choice((0, 16))),
        span_id=chance.randbytes(chance.choice((0, 8))),
        flags=chance.choice((0, 1, 255)),
        scope=chance.choice(("", "", "", "é" * 100)),
    )


def record_of(entry):
    return LogRecord(
        time_unix_nano=entry.time if 0 <= entry.time < 2**64 else 0,
        observed_time_unix_nano=entry.observed,
        severity_number=entry.severity,
        severity_text=entry.severity_text or ("INFO" if entry.severity else ""),
        body=None if entry.body is None else message_of(entry.body),
        attributes=pairs_of(entry.attributes),
        trace_id=entry.trace_id,
        span_id=entry.span_id,
        flags=entry.flags,
    )


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_a_request_has_the_bytes_of_the_library(seed):
    chance = random.Random(seed)
    for _ in range(40):
        entries, default = [some_entry(chance) for _ in range(chance.randrange(15))], chance.choice(("", "receiver"))
        message, resources, scopes = LogsData(), {}, {}
        for entry in entries:
            key = repr(sorted(entry.resource.items()))
            if key not in resources:
                resources[key] = message.resource_logs.add(resource={"attributes": pairs_of(entry.resource)})
            if (key, entry.scope) not in scopes:
                scopes[key, entry.scope] = resources[key].scope_logs.add(scope={"name": entry.scope or default})
            scopes[key, entry.scope].log_records.append(record_of(entry))
        assert encode_logs(entries, default) == message.SerializeToString()


LAYOUTS = (
    ("%Y-%m-%dT%H:%M:%S%j", "2026-03-05T10:00:07.123456+01:00"),
    ("%Y-%m-%dT%H:%M:%S.%LZ", "2026-03-05T10:00:07Z"),
    ("%Y-%m-%d %H:%M:%S,%f %Z", "2026-10-25 02:59:57,1234567891 CEST"),
    ("%Y-%m-%d %H:%M:%S:%L", "2026-03-29 01:59:57:123"),
    ("%Y%m%d%H%M%S%L", "20260305100007123"),
    ("%Y %Z%S", "2026 GMT+2307"),
    ("%S.%L %Y %M", "07.5 2026 10"),
    ("%b %e %H:%M:%S", "Mar 12 10:00:29.5"),  # at NOW, the inferred year changes within this minute
    ("%b %e %H:%M:%S", "Mar  1 10:00:29"),
    ("2006-01-02 15:04:05.000 -07:00:00", "2026-03-05 10:00:07.123 +01:00:30"),
    ("2006-01-02 15:04:5.999", "2026-03-05 10:00:17.12"),
    ("2006-01-02 15:04:05", "1972-01-07 00:44:31"),
)
NOW = int(datetime(2026, 3, 5, 10, 0, 30, tzinfo=UTC).timestamp()) * 10**9


def outcome(read, text, now):
    try:
        return read(text, now)
    except ValueError as error:
        return str(error)


@pytest.mark.slow
@pytest.mark.parametrize(("layout", "sample"), LAYOUTS)
@pytest.mark.parametrize("zone", [UTC, ZoneInfo("Europe/Berlin"), ZoneInfo("Africa/Monrovia")], ids=str)
def test_a_reader_that_remembers_answers_as_a_new_one(layout, sample, zone):
    chance, compiled = random.Random(1), (strptime_layout if "%" in layout else go_layout)(layout)
    for _ in range(scaled(150)):
        read = by_layout(compiled, zone, {})
        assert outcome(read, sample, NOW) == outcome(read, sample, NOW) == outcome(read, sample, NOW)
        at = chance.randrange(len(sample) + 1) if chance.random() < 0.3 else len(sample) - chance.randrange(14)
        other = "".join(chance.choices("0123456789" * 2 + ".,: Z٣", k=chance.randrange(3)))
        text, now = sample[:at] + other + sample[at + chance.randrange(3) :], chance.choice((NOW, NOW, NOW * 9 // 8))
        assert outcome(read, text, now) == outcome(by_layout(compiled, zone, {}), text, now), text


@pytest.mark.parametrize("name", ["America/St_Johns", "Pacific/Apia", "Australia/Lord_Howe"])
def test_offsets_remembered_by_the_day_are_right_around_changes(name):
    zone, start = ZoneInfo(name), int(datetime(2011, 1, 1, tzinfo=UTC).timestamp())
    for wall_clock in range(start, start + 366 * 86_400, 3_300):
        assert wall_clock_offset(zone, wall_clock) == in_effect(zone, wall_clock - in_effect(zone, wall_clock)[1])[1]
