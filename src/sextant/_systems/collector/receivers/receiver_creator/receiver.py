"""The receiver creator, which reconciles the running receivers with the observed endpoints."""

import asyncio
from collections.abc import Awaitable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.lifecycle import running
from sextant._systems.collector.component import (
    RECEIVER,
    ComponentID,
    Consumer,
    Level,
    Payload,
    Settings,
    Signal,
    TelemetryFactory,
)
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.expr.language import compile_condition
from sextant._systems.collector.interfaces import Endpoint, Observer
from sextant._systems.collector.ottl.values import Map, to_text
from sextant._systems.collector.receivers.receiver_creator.config import CreatorConfig
from sextant._systems.collector.receivers.receiver_creator.expansion import expanded
from sextant._systems.collector.receivers.receiver_creator.hints import hinted, is_scraper
from sextant._systems.collector.receivers.stanza.entry import MAY_READ_ENVIRONMENT
from sextant._systems.collector.receivers.stanza.outputs.config import from_annotations

_OF_POD: Final = {"k8s.pod.name": "`pod.name`", "k8s.pod.uid": "`pod.uid`", "k8s.namespace.name": "`pod.namespace`"}
_ATTRIBUTES: Final = {
    "pod": {"k8s.pod.name": "`name`", "k8s.pod.uid": "`uid`", "k8s.namespace.name": "`namespace`"},
    "port": _OF_POD,
    "pod.container": {
        **_OF_POD,
        "k8s.container.name": "`container_name`",
        "container.id": "`container_id`",
        "container.image.name": "`container_image`",
    },
    "k8s.service": {"k8s.namespace.name": "`namespace`"},
    "k8s.node": {"k8s.node.name": "`name`", "k8s.node.uid": "`uid`"},
}


@dataclass(frozen=True, slots=True)
class _Wanted:
    """The desired state of one receiver that ``receiver_creator`` runs for an observed endpoint."""

    id: ComponentID
    factory: TelemetryFactory
    config: Any
    attributes: Mapping[str, str]
    is_from_annotations: bool = False


@dataclass(slots=True)
class _Served:
    """An endpoint's last seen state and its running receivers."""

    endpoint: Endpoint
    wanted: list[_Wanted] = field(default_factory=list)
    tasks: list[asyncio.Task[None]] = field(default_factory=list)


class ReceiverCreator:
    """The ``receiver_creator`` receiver, which runs receivers for observed endpoints.

    When an endpoint changes, its receivers restart only if their configuration or attributes change.
    """

    def __init__(self, config: CreatorConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._next = next_
        self._rules = {name: compile_condition(one.rule) for name, one in config.receivers.items()}

    async def start(self, host: Host) -> None:
        for name in self._rules:
            self._factory(name)
        for name in self._config.watch_observers:
            host.spawn(self._follow(self._settings.extensions.get(name, Observer)), name=name)  # type: ignore[type-abstract]

    async def stop(self) -> None:
        """Do nothing: the receivers stop in order when the host's tasks end."""

    async def _follow(self, observer: Observer) -> None:
        served: dict[str, _Served] = {}
        async with asyncio.TaskGroup() as group:
            async for endpoints in observer.endpoints():
                for gone in served.keys() - {endpoint["id"] for endpoint in endpoints}:
                    await self._change(served.pop(gone), [], group)
                for endpoint in endpoints:
                    known = served.setdefault(endpoint["id"], _Served({}))
                    if known.endpoint != endpoint:
                        known.endpoint = endpoint
                        await self._change(known, list(self._wanted(endpoint)), group)

    async def _change(self, served: _Served, wanted: list[_Wanted], group: asyncio.TaskGroup) -> None:
        if wanted == served.wanted:
            return
        for task in served.tasks:
            task.cancel()
            await asyncio.wait([task])
        clock, logger = self._settings.clock, self._settings.logger
        served.wanted = wanted
        served.tasks = [
            group.create_task(guard(str(subreceiver.id), partial(self._run, subreceiver), clock, Backoff(), logger))
            for subreceiver in wanted
        ]

    async def _run(self, wanted: _Wanted) -> None:
        signals = frozenset(self._next.keys() & wanted.factory.signals.keys())
        if not signals:
            self._settings.logger.info("%s makes nothing that its pipelines carry", wanted.id)
            return
        next_ = {signal: _EnhancingConsumer(wanted.attributes, self._next[signal]) for signal in signals}
        settings = replace(self._settings, id=wanted.id, signals=signals)
        MAY_READ_ENVIRONMENT.set(not wanted.is_from_annotations)
        receiver = wanted.factory.create(wanted.config, {"settings": settings, "next": next_})
        async with running({wanted.id.type: receiver}, clock=settings.clock):
            await asyncio.Event().wait()

    def _wanted(self, endpoint: Endpoint) -> Iterator[_Wanted]:
        for ask in [partial(self._by_annotations), *(partial(self._by_rule, name) for name in self._rules)]:
            try:
                yield from ask(endpoint)
            except Exception as error:  # noqa: BLE001 - whatever one pod says, the others are served
                name = endpoint.get("pod", endpoint).get("name", endpoint["id"])
                self._settings.logger.warning("failed to start a receiver for %s: %s", name, one_sentence(error))

    def _by_rule(self, name: str, endpoint: Endpoint) -> Iterator[_Wanted]:
        if self._rules[name](endpoint):
            template = self._config.receivers[name]
            yield self._described(name, expanded(template.config, endpoint), template.resource_attributes, endpoint)

    def _by_annotations(self, endpoint: Endpoint) -> Iterator[_Wanted]:
        if found := hinted(endpoint, self._config.discovery, self._next.keys()):
            type_, raw = found
            if endpoint["type"] == "port" and not is_scraper(self._factory(type_).config.__struct_fields__):
                raise ValueError(f"{type_} is no scraper that an annotation may ask for")
            with from_annotations():
                wanted = self._described(type_, raw, {}, endpoint)
            yield replace(wanted, is_from_annotations=True)

    def _described(self, name: str, raw: dict[str, Any], attributes: dict[str, str], endpoint: Endpoint) -> _Wanted:
        factory, kind = self._factory(name), endpoint["type"]
        if "endpoint" in factory.config.__struct_fields__:
            raw.setdefault("endpoint", endpoint["endpoint"])
        values = expanded(
            _ATTRIBUTES.get(kind, {}) | self._config.resource_attributes.get(kind, {}) | attributes, endpoint
        )
        texts = {key: to_text(value) for key, value in values.items() if value not in (None, "")}
        id_ = ComponentID.parse(f"{name}/{self._settings.id}/{endpoint['id']}")
        return _Wanted(id_, factory, decode(raw, factory.config), texts)

    def _factory(self, name: str) -> TelemetryFactory:
        if self._settings.find_factory is None:
            raise SextantError(f"{name} can only be made inside a collector")
        return self._settings.find_factory(RECEIVER, ComponentID.parse(name))


@dataclass(frozen=True, slots=True)
class _EnhancingConsumer:
    """A consumer that adds an endpoint's attributes to resources that lack them."""

    attributes: Mapping[str, str]
    next: Consumer
    needs = Level.RESOURCE
    mutates = True

    def consume(self, payload: Payload) -> Awaitable[None]:
        message = payload.editable_resources()
        for holder in message.resources:
            known = Map(holder.resource.attributes)
            for key, value in self.attributes.items():
                if known.find(key) is None:
                    known.put(key, value)
        return self.next.consume(payload.replaced(message))
