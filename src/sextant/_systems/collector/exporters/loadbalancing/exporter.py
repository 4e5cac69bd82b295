"""The load balancer, which starts and stops one OTLP exporter per backend as the resolver's result changes."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._systems.collector.component import ComponentID, Payload, RefusedError, Settings, Signal
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.exporters.loadbalancing.config import LoadBalancingConfig
from sextant._systems.collector.exporters.loadbalancing.hash_ring import Ring
from sextant._systems.collector.exporters.loadbalancing.resolvers import resolve
from sextant._systems.collector.exporters.loadbalancing.routing import applies, parts
from sextant._systems.collector.exporters.otlp.exporter import build as build_otlp
from sextant._systems.collector.isolation import encoded


class LoadBalancer:
    """Splits payloads by routing key and sends each piece to its backend."""

    def __init__(self, config: LoadBalancingConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._ring: Ring | None = None
        self._exporters: dict[str, SendingExporter] = {}
        self._host: Host | None = None
        for signal in settings.signals:
            if not applies(config.routing_key, signal):
                settings.logger.warning(
                    "%s have no routing_key %s, and are routed by their default", signal, config.routing_key
                )
        if config.routing_key == "attributes" and Signal.METRICS in settings.signals:
            settings.logger.warning("metrics are routed by the attributes of resources and scopes, not of data points")
        text = "Number of backends in use."
        settings.meter.gauge(
            "otelcol_loadbalancer_num_backends", text, "{backends}", lambda: float(len(self._exporters))
        )

    async def start(self, host: Host) -> None:
        self._host = host
        resolver = resolve(self._config.resolver, host)
        await self._change(await anext(resolver))
        host.spawn(self._watch(resolver), name="resolver")

    async def stop(self) -> None:
        self._host = None
        exporters, self._exporters = list(self._exporters.values()), {}
        await asyncio.gather(*(exporter.stop() for exporter in exporters))

    def _pieces(self, payload: Payload) -> Mapping[bytes, Payload]:
        return parts(payload, self._config.routing_key, self._config.routing_attributes)

    async def push(self, payload: Payload) -> int:
        by_key, left_out = await encoded(self._pieces, payload, self._settings.logger)
        ring = self._ring
        if ring is None or self._host is None:
            raise RefusedError("no backend is known yet")
        errors: list[Exception] = []
        by_endpoint: dict[str, list[Payload]] = {}
        for key, piece in by_key.items():
            by_endpoint.setdefault(ring.endpoint_for(key), []).append(piece)
        for endpoint, pieces in by_endpoint.items():
            joined = Payload(payload.signal, [part for piece in pieces for part in piece.parts], payload.client)
            backend = self._exporters.get(endpoint)
            try:
                # a back end may have gone while an earlier one was waited for
                await (self.push(joined) if backend is None else backend.consume(joined))
            except Exception as error:  # noqa: BLE001 - raised below, after the other back ends had theirs
                errors.append(error)
        if errors:
            raise errors[0] if len(errors) == 1 else ExceptionGroup("several backends refused", errors)
        return left_out

    async def _watch(self, resolver: AsyncIterator[list[str]]) -> None:
        async for endpoints in resolver:
            try:
                await self._change(endpoints)
            except (SextantError, OSError, ValueError) as error:
                self._settings.logger.warning("the backends were not changed: %s", one_sentence(error))

    async def _change(self, endpoints: Sequence[str]) -> None:
        """Apply a new backend list: start exporters for added backends, then stop those of removed ones."""
        if (
            self._host is None
            or not endpoints
            or (self._ring is not None and self._ring.endpoints == frozenset(endpoints))
        ):
            return
        for endpoint in endpoints:
            if endpoint not in self._exporters:
                self._exporters[endpoint] = await self._started(endpoint, self._host)
        self._ring = Ring(endpoints)
        gone = [self._exporters.pop(endpoint) for endpoint in set(self._exporters) - set(endpoints)]
        for exporter in gone:
            await exporter.stop()

    async def _started(self, endpoint: str, host: Host) -> SendingExporter:
        given = self._config
        changes: dict[str, Any] = {"endpoint": endpoint}
        config = msgspec.structs.replace(given.protocol.otlp, **changes)
        own = ComponentID(self._settings.id.type, f"{self._settings.id.name or 'backend'}/{endpoint}")
        meter = self._settings.meter.with_attributes(exporter=str(own), endpoint=endpoint)
        exporter = build_otlp(config, replace(self._settings, id=own, meter=meter))
        await exporter.start(host)
        return exporter


def build(config: LoadBalancingConfig, settings: Settings) -> SendingExporter:
    """Build the load-balancing exporter.

    Retries from its own queue are routed afresh, so data survives the loss of a backend.
    """
    balancer = LoadBalancer(config, settings)
    return SendingExporter(balancer, settings, config.sending_queue, config.retry_on_failure, config.timeout)
