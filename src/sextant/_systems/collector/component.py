"""The interfaces of collector components, and how to write one.

Each component has its own directory, such as ``processors/NAME/``, with:

``config.py``
    A ``Config`` with otelcol's keys. Unknown keys are rejected, and invalid values are reported with their path.
    Checks across keys go into ``__post_init__``, which raises ``ValueError``. Durations (``10s``, ``1m30s``) have the
    type ``Duration``, a float of seconds. Host paths have an annotation from ``foundation.path_access``.
``factory.py``
    ``FACTORY = processor("NAME", NameConfig, build, {Signal.TRACES: Stability.BETA, ...})`` and
    ``build(signal, config, settings, next)``. The functions ``receiver``, ``exporter``, ``connector`` and ``extension``
    below document the ``build`` of the other kinds.
``README.md``, ``testdata/config.yaml``
    The user documentation, and a configuration that the tests load.

Register a built-in component in ``cluster.distribution``, and a third-party one as an entry point named
``telemetry.processor/NAME`` in the group ``sextant.factories``. ``processors/batch`` is a complete example.

``build`` returns a ``foundation.component`` with ``start(host)`` and ``stop()``. Exporters, processors and connectors
also implement ``consume``::

    class Shout(Processor):
        needs = Level.FULL                      # how deeply it decodes payloads
        mutates = True                          # whether it calls payload.editable()

        async def consume(self, payload: Payload) -> None:
            message = payload.editable()
            ...
            await self.next.consume(payload.replaced(message))

``consume`` returns once the payload is accepted: sent, or safely queued. It raises ``RefusedError`` (retryable),
``ThrottledError`` (retryable after a delay) or ``PermanentError``, and errors of the next component propagate. To drop
a payload, return without passing it on. The clock, logger, meter and extensions come from ``settings``. Start
background work with ``host.spawn``. With the helpers in ``isolation``, such as ``StatelessProcessor``, an unexpected
exception costs only the item that caused it.
"""

import logging
from collections.abc import Awaitable, Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.registry import Factory, Stability
from sextant._systems.collector.confmap.values import Duration, Secret, Section
from sextant._systems.collector.errors import PermanentError, RefusedError, ThrottledError
from sextant._systems.collector.introspection import Overview
from sextant._systems.collector.meter import Meter
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Level, Signal
from sextant._systems.collector.reload_state import ReloadState

__all__ = [
    "ALL_SIGNALS",
    "DONE",
    "ComponentID",
    "Config",
    "Consumer",
    "Duration",
    "Level",
    "Outlets",
    "Payload",
    "PermanentError",
    "Processor",
    "RefusedError",
    "Secret",
    "Section",
    "Settings",
    "Signal",
    "Stability",
    "Stage",
    "ThrottledError",
    "connector",
    "exporter",
    "extension",
    "processor",
    "receiver",
]

RECEIVER: Final = "telemetry.receiver"
PROCESSOR: Final = "telemetry.processor"
EXPORTER: Final = "telemetry.exporter"
CONNECTOR: Final = "telemetry.connector"
EXTENSION: Final = "telemetry.extension"

ALL_SIGNALS: Final = {**dict.fromkeys(Signal, Stability.BETA), Signal.PROFILES: Stability.ALPHA}
"""The ``signals`` of a component that also passes profiles on, whole and one request at a time."""


class _Done:
    """An awaitable that is already complete."""

    __slots__ = ()

    def __await__(self) -> Generator[Any, Any]:
        yield from ()


DONE: Final[Awaitable[None]] = _Done()
"""A completed awaitable that a non-async ``consume`` can return, which saves the receiver a task."""


class Consumer(Protocol):
    """A consumer of payloads."""

    @property
    def mutates(self) -> bool:
        """Whether the consumer mutates data (the Collector's ``MutatesData``).

        If so, it never gets a message that others are reading.
        """
        ...

    @property
    def needs(self) -> Level:
        """How deeply the consumer decodes payloads: not at all, item counts only, resources only, or fully."""
        ...

    def consume(self, payload: Payload) -> Awaitable[None]:
        """Accept the payload, or raise an error. Components usually implement this as ``async def``."""
        ...


class Stage(Component, Consumer, Protocol):
    """A component that consumes payloads: a processor, an exporter or a connector."""


class Outlets(Consumer, Protocol):
    """A connector's router to its downstream pipelines.

    ``consume`` sends a payload to all of them, and ``to`` returns a consumer for some of them.
    """

    @property
    def pipelines(self) -> tuple[str, ...]:
        """The pipelines that have the connector as a receiver, as in the configuration: ``traces/archive``."""
        ...

    def to(self, *pipelines: str) -> Consumer:
        """Return a consumer that sends only to these pipelines.

        Raises:
            ValueError: one of them does not have the connector as a receiver.

        """
        ...


class Config(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Base class of component configurations.

    A field's name is its YAML key. Use ``msgspec.field(name=...)`` for keys that are not valid Python names.

    ``confmap.decoding`` lists the supported field types, including ``Duration``, ``Secret`` and
    ``Section[OtherConfig]``.
    """


class NoConfig(Config, frozen=True):
    """The configuration of a component that has no settings."""


@dataclass(frozen=True, slots=True)
class ComponentID:
    """A component's identifier in the configuration: ``type`` or ``type/name``."""

    type: str
    name: str = ""

    @classmethod
    def parse(cls, text: str) -> ComponentID:
        """Parse ``type[/name]``.

        Raises:
            ValueError: the type or the name is empty.

        """
        type_, slash, name = (part.strip() for part in text.partition("/"))
        if not type_:
            raise ValueError(
                f'in "{text}" id: the part before / should not be empty' if slash else "id must not be empty"
            )
        if slash and not name:
            raise ValueError(f'in "{text}" id: the part after / should not be empty')
        return cls(type_, name)

    def __str__(self) -> str:
        return f"{self.type}/{self.name}" if self.name else self.type


class Extensions(Protocol):
    """The running extensions."""

    def get[E](self, id_: str, kind: type[E]) -> E:
        """Return the extension with this ID, which must implement the runtime-checkable protocol or class ``kind``.

        Raises:
            ConfigError: it does not exist, or has another type.

        """
        ...


@dataclass(frozen=True, slots=True)
class Settings:
    """The dependencies of a component, besides its configuration. Extensions are available from ``start`` on."""

    id: ComponentID
    logger: logging.Logger
    clock: Clock
    meter: Meter
    extensions: Extensions
    signals: frozenset[Signal] = frozenset()
    """The signals of the pipelines that use the component."""
    kept: ReloadState = field(default_factory=ReloadState)
    """Sockets and queues that survive a configuration reload."""
    overview: Callable[[], Overview] = Overview
    """Returns a snapshot of the whole collector."""
    pipeline: str = ""
    """For a processor, the ID of its pipeline, such as ``traces/archive``. Other components may serve several."""
    find_factory: Callable[[str, ComponentID], TelemetryFactory] | None = None
    """Looks up a factory by kind and ID, for components that create other components."""


class Processor:
    """Base class for simple processors, with empty ``start`` and ``stop``. Payloads go on to ``next``."""

    needs: Level = Level.FULL
    mutates: bool = True

    def __init__(self, next_: Consumer) -> None:
        self.next = next_

    async def start(self, host: Host) -> None:
        """Start the component. Downstream components are already running, and no data has arrived yet."""

    async def stop(self) -> None:
        """Stop the component. No more data arrives, and downstream components are still running."""

    def consume(self, payload: Payload) -> Awaitable[None]:
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class TelemetryFactory(Factory[Any, Any]):
    """A component factory with the signals that it supports. Create one with the functions below.

    ``create`` takes the arguments of ``build``, other than the configuration, as named dependencies.
    """

    signals: Mapping[Any, Stability] = field(default_factory=dict)
    """Stability by signal, or by (from, to) pair for connectors. Empty for extensions."""
    aliases: tuple[str, ...] = ()
    """Aliases of the type name. Spellings that differ only in underscores need no alias."""

    @property
    def config(self) -> type[Config]:
        """The type of the configuration."""
        return self.default_config  # type: ignore[return-value]


type Signals = Mapping[Signal, Stability]


def receiver[C: Config](
    type_: str,
    config: type[C],
    build: Callable[[C, Settings, Mapping[Signal, Consumer]], Component],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Return the factory of a receiver type. ``signals`` gives the stability of each supported signal.

    ``build(config, settings, next)`` is called once, where ``next`` has the next consumer of each signal in use.
    """

    def create(values: C, given: Mapping[str, Any]) -> Component:
        return build(values, given["settings"], given["next"])

    return _factory(RECEIVER, type_, config, create, signals, aliases)


def processor[C: Config](
    type_: str,
    config: type[C],
    build: Callable[[Signal, C, Settings, Consumer], Stage],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Return the factory of a processor type. ``signals`` gives the stability of each supported signal.

    ``build(signal, config, settings, next)`` is called once per pipeline.
    """

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(given["signal"], values, given["settings"], given["next"])

    return _factory(PROCESSOR, type_, config, create, signals, aliases)


def exporter[C: Config](
    type_: str,
    config: type[C],
    build: Callable[[C, Settings], Stage],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Return the factory of an exporter type. ``signals`` gives the stability of each supported signal.

    ``build(config, settings)`` is called once for all signals in use, which ``settings.signals`` lists.
    """

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(values, given["settings"])

    return _factory(EXPORTER, type_, config, create, signals, aliases)


def connector[C: Config](
    type_: str,
    config: type[C],
    build: Callable[[Signal, Signal, C, Settings, Outlets], Stage],
    signals: Mapping[tuple[Signal, Signal], Stability],
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Return the factory of a connector type. ``signals`` gives the stability of each supported (from, to) pair.

    ``build(source, target, config, settings, next)`` is called once per pair of signals in use.
    """

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(given["source"], given["signal"], values, given["settings"], given["next"])

    return _factory(CONNECTOR, type_, config, create, signals, aliases)


def extension[C: Config](
    type_: str,
    config: type[C],
    build: Callable[[C, Settings], Component],
    stability: Stability,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Return the factory of an extension type. ``build(config, settings)`` is called once."""

    def create(values: C, given: Mapping[str, Any]) -> Component:
        return build(values, given["settings"])

    return _factory(EXTENSION, type_, config, create, {}, aliases, stability)


def _factory(
    kind: str,
    type_: str,
    config: type[Any],
    create: Callable[[Any, Mapping[str, Any]], Any],
    signals: Mapping[Any, Stability],
    aliases: tuple[str, ...],
    stability: Stability | None = None,
) -> TelemetryFactory:
    order = list(Stability)
    least = stability or min(signals.values(), key=order.index)
    return TelemetryFactory(kind, type_, config, create, stability=least, signals=signals, aliases=aliases)
