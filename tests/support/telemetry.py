"""Helpers for tests that run single telemetry components."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from opentelemetry.proto.profiles.v1development.profiles_pb2 import ProfilesData

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Consumer, Signal
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, receiver


@asynccontextmanager
async def started(component: Any) -> AsyncIterator[Any]:
    async with StandaloneHost("test") as host:
        await component.start(host)
        try:
            yield component
        finally:
            await component.stop()


def receiving(type_: str, config: str, next_: Mapping[Signal, Consumer], settings: Any = None) -> Any:
    return started(receiver(type_, config, next_, settings))


def all_items(sink: Sink) -> list[dict[str, Any]]:
    return [item for payload in sink.payloads for item in items(payload)]


def bodies(sink: Sink) -> list[Any]:
    return [item.get("body") for item in all_items(sink)]


def points(sink: Sink) -> list[tuple[str, dict[str, Any], int]]:
    """Return the name, attributes and value of each integer data point of the last payload."""
    return [
        (metric["name"], point.get("attributes", {}), point["as_int"])
        for metric in items(sink.payloads[-1])
        for point in (metric.get("gauge") or metric["sum"])["data_points"]
    ]


def profiles(function: str) -> ProfilesData:
    """Return a request with two samples in ``function``, whose service name is a reference to the dictionary."""
    message = ProfilesData()
    tables = message.dictionary
    tables.string_table.extend(["", function, "service.name", "shop"])
    for table in (tables.function_table, tables.location_table, tables.stack_table, tables.link_table):
        table.add()
    tables.function_table.add(name_strindex=1)
    tables.location_table.add().lines.add(function_index=1)
    tables.stack_table.add(location_indices=[1])
    tables.link_table.add(trace_id=b"t" * 16, span_id=b"s" * 8)
    resource = message.resource_profiles.add()
    resource.resource.attributes.add(key_strindex=2).value.string_value_strindex = 3
    profile = resource.scope_profiles.add().profiles.add(profile_id=b"p" * 16)
    for value in (3, 4):
        profile.samples.add(stack_index=1, link_index=1, values=[value])
    return message
