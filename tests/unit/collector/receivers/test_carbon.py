"""The receiver carbon: Graphite's lines over TCP and UDP."""

import random
import socket
from contextlib import suppress

import pytest

from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.builders import MetricsBuilder
from sextant._systems.collector.receivers.carbon.config import RulesConfig
from sextant._systems.collector.receivers.carbon.lines import LineParser
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import configured
from tests.support.collectors import eventually
from tests.support.telemetry import all_items, receiving

RULES = """{type: regex, config: {name_separator: _, rules: [
  {regexp: '^(?P<key_host>\\w+)\\.(?P<name_1>\\w+)\\.(?P<name_0>\\w+)$',
   name_prefix: os, labels: {k: v}, type: cumulative}
]}}"""


@pytest.mark.parametrize(("transport", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
async def test_lines_become_points_and_malformed_ones_are_left_out(transport, kind):
    sink, config = Sink(), f"{{endpoint: '127.0.0.1:0', transport: {transport}, parser: {RULES}}}"
    async with receiving("carbon", config, {Signal.METRICS: sink}) as carbon:
        with socket.socket(type=kind) as sender:
            sender.connect(carbon.server.address)
            sender.sendall(b"a;x=1;y= 7 100\r\nbad;x 1 1\nbad x 1\nbad 1 -5\n\nweb.cpu.idle 2 100\nb 1.5 100.25")
        await eventually(lambda: len(all_items(sink)) == 3, 30)
    a, cpu, b = all_items(sink)
    assert (a["name"], cpu["name"], b["name"]) == ("a", "os_idle_cpu", "b")
    assert a["gauge"]["data_points"] == [{"attributes": {"x": "1", "y": ""}, "as_int": 7, "time_unix_nano": 10**11}]
    assert cpu["sum"]["data_points"][0]["attributes"] == {"host": "web", "k": "v"}
    assert b["gauge"]["data_points"] == [{"as_double": 1.5, "time_unix_nano": 100_250_000_000}]


@pytest.mark.parametrize("parser", ["{type: regex}", "{type: regex, config: {rules: [{regexp: '(?P<x>a)'}]}}"])
def test_wrong_rules_are_refused(parser):
    with pytest.raises(InvalidError, match=r"needs rules|unknown prefix"):
        configured("telemetry.receiver", "carbon", f"parser: {parser}")


def test_a_line_adds_one_point_or_none():
    rng, parser, batch = random.Random(1), LineParser(RulesConfig()), MetricsBuilder(now=1)
    parts, added = ["a", ";", "=", "1", "-1", ".", "9" * 19, "nan", "é"], 0
    for _ in range(3000):
        with suppress(ValueError):
            parser.add(" ".join("".join(rng.choices(parts, k=rng.randint(1, 2))) for _ in range(3)), batch)
            added += 1
    assert batch.payload().item_count == added > 0
