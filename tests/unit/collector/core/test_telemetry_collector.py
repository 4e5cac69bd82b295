"""Running collectors made of components that write down what happens to them."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import cache
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, checkpoint
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.catalog import Catalog
from sextant._systems.collector.collector import Collector
from sextant._systems.collector.component import (
    Config,
    Consumer,
    Level,
    Payload,
    Processor,
    RefusedError,
    Settings,
    Signal,
    Stability,
    exporter,
    processor,
    receiver,
)
from sextant._systems.collector.config import CollectorConfig, CollectorConfigError, read_config
from sextant._systems.collector.config_loader import check_plan
from sextant._systems.collector.connectors.forward.factory import FACTORY as FORWARD
from sextant._systems.collector.isolation import StatelessProcessor
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pipeline.graph import StartError
from sextant._tools.testkit.telemetry import counted, spans

EVENTS: list[str] = []
RECEIVERS: dict[str, Mapping[Signal, Consumer]] = {}
TAKEN: dict[str, list[str]] = {}
ALL = dict.fromkeys(Signal, Stability.BETA)


class Loud(Config, frozen=True):
    label: str = ""
    fails: bool = False


class Recorded:
    """Writes down when it starts and stops."""

    def __init__(self, config: Loud, settings: Settings) -> None:
        self.name = f"{settings.id}{config.label}"
        self.config = config

    async def start(self, host: Host) -> None:
        del host
        if self.config.fails:
            raise OSError("address in use")
        EVENTS.append(f"+{self.name}")

    async def stop(self) -> None:
        EVENTS.append(f"-{self.name}")


class Source(Recorded):
    def __init__(self, config: Loud, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        super().__init__(config, settings)
        RECEIVERS[str(settings.id)] = next_


class Rename(Recorded, Processor):
    """Adds its label to the names of spans."""

    def __init__(self, config: Loud, settings: Settings, next_: Consumer) -> None:
        Recorded.__init__(self, config, settings)
        Processor.__init__(self, next_)

    async def consume(self, payload: Payload) -> None:
        message = payload.editable()
        for span in message.resource_spans[0].scope_spans[0].spans:
            span.name += self.config.label
        await self.next.consume(payload.replaced(message))


class Long(StatelessProcessor):
    def _is_long(self, _: Payload, /) -> bool:
        return True

    def process(self, payload: Payload) -> Payload:
        for _ in range(50):
            checkpoint()
        EVENTS.append("processed")
        return payload


class Drain(Recorded):
    needs = Level.COUNT
    mutates = False

    async def consume(self, payload: Payload) -> None:
        if self.config.label == "refuses":
            raise RefusedError(f"{self.name} is full")
        for span in payload.message().resource_spans[0].scope_spans[0].spans:
            TAKEN.setdefault(self.name, []).append(span.name)


@cache
def registry() -> Registry:
    found = Registry()
    found.add(receiver("source", Loud, Source, ALL))
    found.add(processor("rename", Loud, lambda _, config, settings, next_: Rename(config, settings, next_), ALL))
    found.add(exporter("drain", Loud, Drain, {Signal.TRACES: Stability.BETA, Signal.LOGS: Stability.BETA}))
    found.add(processor("long", Loud, lambda *given: Long(given[-1]), ALL))
    found.add(FORWARD)
    return found


def config(**pipelines: Any) -> CollectorConfig:
    """Read a configuration in which every component is there that pipelines name as ``id=label``."""
    raw: dict[str, Any] = {"connectors": {"forward": None}, "service": {"pipelines": {}}}
    for name, parts in pipelines.items():
        used = raw["service"]["pipelines"][name.replace("_", "/")] = {}
        for section, entries in zip(("receivers", "processors", "exporters"), parts.split("|"), strict=True):
            used[section] = []
            for entry in entries.split():
                id_, _, label = entry.partition("=")
                used[section].append(id_)
                if id_ != "forward":
                    raw.setdefault(section, {}).setdefault(id_, {"label": label, "fails": label == "fails"})
    found = read_config(raw, Catalog(registry()))
    check_plan(found)
    return found


@asynccontextmanager
async def collector(instruments: Instruments | None = None) -> AsyncIterator[Collector]:
    for record in (EVENTS, RECEIVERS, TAKEN):
        record.clear()

    def crashed(error: BaseException) -> None:
        raise error

    running = Collector(SystemClock(), crashed, instruments or Instruments())
    yield running
    await running.stop()


async def test_payloads_go_all_ways_and_every_branch_has_its_own_copy() -> None:
    instruments = Instruments()
    async with collector(instruments) as running:
        await running.apply(
            config(traces="source | rename=1 | drain/a forward", traces_2="forward | rename/2=2 | drain/b")
        )
        next_ = RECEIVERS["source"][Signal.TRACES]
        assert (next_.needs, next_.mutates) == (Level.FULL, True)
        await next_.consume(spans("x", "y"))
        assert TAKEN == {"drain/a": ["x1", "y1"], "drain/b": ["x12", "y12"]}
        assert counted(instruments) == {
            "otelcol_processor_incoming_items": 4,
            "otelcol_processor_outgoing_items": 4,
        }
    started = [event[1:] for event in EVENTS if event[0] == "+"]
    assert sorted(started) == ["drain/a", "drain/b", "rename/22", "rename1", "source"]
    assert started[-1] == "source"
    assert [event[1:] for event in EVENTS if event[0] == "-"] == started[::-1]


async def test_a_branch_that_refuses_does_not_keep_the_others_from_theirs() -> None:
    async with collector() as running:
        await running.apply(config(traces="source | | drain/a=refuses drain/b"))
        with pytest.raises(RefusedError, match="is full"):
            await RECEIVERS["source"][Signal.TRACES].consume(spans("x"))
        assert TAKEN == {"drain/b": ["x"]}


async def test_another_configuration_keeps_what_stays_the_same() -> None:
    async with collector() as running:
        await running.apply(config(traces="source | rename=1 | drain/a"))
        next_ = RECEIVERS["source"][Signal.TRACES]
        await next_.consume(spans("x"))
        EVENTS.clear()
        await running.apply(config(traces="source | rename=1 rename/2=2 | drain/b"))
        await next_.consume(spans("y"))
        assert TAKEN == {"drain/a": ["x1"], "drain/b": ["y12"]}
        assert EVENTS == ["+drain/b", "+rename/22", "-drain/a"]


async def test_a_configuration_that_does_not_start_changes_nothing() -> None:
    async with collector() as running:
        await running.apply(config(traces="source | rename=1 | drain/a"))
        next_ = RECEIVERS["source"][Signal.TRACES]
        EVENTS.clear()
        with pytest.raises(StartError, match='failed to start "source/2" receiver: address in use'):
            await running.apply(config(traces="source source/2=fails | rename=9 | drain/b"))
        await next_.consume(spans("x"))
        assert TAKEN == {"drain/a": ["x1"]}
        assert sorted(EVENTS) == sorted(["+drain/b", "+rename9", "-rename9", "-drain/b"])


async def test_nothing_is_lost_while_configurations_change() -> None:
    async with collector() as running:
        await running.apply(config(traces="source | | drain/a"))
        next_ = RECEIVERS["source"][Signal.TRACES]
        is_over = False
        sent: list[str] = []

        async def send() -> None:
            while not is_over:
                sent.append(str(len(sent)))
                await next_.consume(spans(sent[-1]))
                await SystemClock().sleep(0)

        sender = asyncio.create_task(send())
        for number in range(20):
            await running.apply(config(traces=f"source | rename= | drain/{number % 3}"))
            await SystemClock().sleep(0)
        is_over = True
        await sender
        taken = [int(name) for names in TAKEN.values() for name in names]
        assert sorted(taken) == [*range(len(sent))]


@pytest.mark.parametrize(
    ("raw", "problem"),
    [
        ({}, "invalid configuration: empty configuration file"),
        ({"receivers": {"source": None}}, "no exporter configuration specified in config"),
        ({"nope": 1}, "'' has invalid keys: nope"),
        (
            {"receivers": {"x/1": None}},
            '\'receivers\' unknown type: "x" for id: "x/1" (valid values: [source])',
        ),
        (
            {"receivers": {"source": {"lable": 1}}},
            "'' has invalid keys: lable (valid values: ['fails', 'label'])",
        ),
        (
            {
                "receivers": {"source": None},
                "exporters": {"drain": None},
                "service": {"pipelines": {"traces": {"receivers": ["source"], "exporters": ["drain/2"]}}},
            },
            'service::pipelines::traces: references exporter "drain/2" which is not configured',
        ),
        (
            {
                "receivers": {"source": None},
                "exporters": {"drain": None},
                "service": {"pipelines": {"traces": {"receivers": [], "exporters": ["drain"]}}},
            },
            "service::pipelines::traces: must have at least one receiver",
        ),
        (
            {
                "receivers": {"source": None, "forward": None},
                "exporters": {"drain": None},
                "connectors": {"forward": None},
            },
            'unknown type: "forward" for id: "forward" (valid values: [source])',
        ),
    ],
)
def test_mistakes_are_told_with_their_place(raw: dict[str, Any], problem: str) -> None:
    with pytest.raises(CollectorConfigError) as told:
        read_config(raw, Catalog(registry()))
    assert problem in str(told.value)


async def test_a_signal_that_a_component_does_not_know_is_refused() -> None:
    async with collector() as running:
        with pytest.raises(StartError, match='failed to create "drain" exporter for data type "metrics"'):
            await running.apply(config(metrics="source | | drain"))


async def test_a_reload_waits_for_a_payload_that_is_processed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: True)
    async with collector() as running:
        await running.apply(config(traces="source | long | drain/a"))
        EVENTS.clear()
        sending = RECEIVERS["source"][Signal.TRACES].consume(spans("x"))
        await asyncio.gather(sending, running.apply(config(traces="source | | drain/b")))
        assert EVENTS == ["+drain/b", "processed", "-drain/a"]
