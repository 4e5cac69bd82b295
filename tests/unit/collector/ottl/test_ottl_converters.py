"""Converters on input as people bring it, with the Collector's results."""

import json
from datetime import UTC, datetime

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.collector.component import Signal
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, payload, processor

TABLET = (
    "Mozilla/5.0 (Linux; Android 13; SM-X700) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0.0.0 Safari/537.36"
)


async def value_of(expression: str, body: str) -> object:
    config = {"error_mode": "propagate", "log_statements": [f'set(log.attributes["x"], {expression})']}
    sink = Sink()
    await processor("transform", json.dumps(config), Signal.LOGS, sink).consume(payload(Signal.LOGS, [{"body": body}]))
    return items(sink.payloads[0])[0]["attributes"]["x"]


@pytest.mark.parametrize(
    ("expression", "body", "expected"),
    [
        ('UserAgent(log.body)["user_agent.name"]', "axios/1.6.2", "axios"),
        ('UserAgent(log.body)["user_agent.version"]', "axios/1.6.2", "1.6.2"),
        ('UserAgent(log.body)["user_agent.name"]', TABLET, "Chrome"),
        (
            """GetXML(log.body, "//b[starts-with(@k,'1')]/following-sibling::b")""",
            '<a><b k="1">x</b><b>y</b></a>',
            "<b>y</b>",
        ),
        ('Decode(log.body, "base64")', "aGk=\n", "hi"),
        ('Decode(log.body, "base64")', "aG\r\nk=", "hi"),
    ],
)
async def test_a_converter_gives_the_collectors_result(expression, body, expected):
    assert await value_of(expression, body) == expected


async def test_a_time_without_a_year_is_in_the_current_year():
    year = datetime.fromtimestamp(SystemClock().now(), UTC).year
    # A date over a week ahead would be taken for last year's.
    found = await value_of('UnixNano(Time(log.body, "%b %d %H:%M:%S", "UTC"))', "Jan 05 10:00:00")
    assert found == int(datetime(year, 1, 5, 10, tzinfo=UTC).timestamp()) * 10**9
