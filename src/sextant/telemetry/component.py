"""What a component of the collector is, and how to write one.

A component has a folder of its own, ``processors/NAME/``, with:

``config.py``
    the configuration, a ``Config`` with otelcol's keys. Unknown keys are refused, wrong values named by their path. Rules between keys
    go into ``__post_init__``, which raises ``ValueError``. Durations (``10s``, ``1m30s``) are of the type ``Duration``, a float of seconds.
``factory.py``
    ``FACTORY = processor("NAME", NameConfig, build, {Signal.TRACES: Stability.BETA, ...})``, and ``build(signal, config, settings, next)``;
    the functions ``receiver``, ``exporter``, ``connector``, ``extension`` below say what theirs gets.
``README.md``, ``testdata/config.yaml``
    a page for users, and a configuration that the tests load.

It is listed as one line in ``sextant.distribution``, or, in a package of somebody else, as an entry point of the group
``sextant.factories`` named ``telemetry.processor/NAME``. ``processors/batch`` is a whole one to look at.

What ``build`` returns follows ``foundation.component``: ``start(host)``, ``stop()``. Exporters, processors and connectors also consume::

    class Shout(Processor):
        needs = Level.FULL                      # how deep it looks
        mutates = True                          # whether it calls payload.editable()

        async def consume(self, payload: Payload) -> None:
            message = payload.editable()
            ...
            await self.next.consume(payload.replaced(message))

``consume`` returns when the payload is taken: sent, or safe in a queue. It raises ``RefusedError`` (try again), ``ThrottledError`` (not before a
time) or ``PermanentError``; what the next component raises passes through. A payload may be dropped by returning without passing it on.
Time, logs, measurements, and extensions come from ``settings``; background work is given to ``host.spawn``.
"""

import logging
from collections.abc import Awaitable, Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, TypeVar

import msgspec

from sextant.foundation.clock import Clock
from sextant.foundation.component import Component, Host
from sextant.foundation.registry import Factory, Stability
from sextant.telemetry.confmap.values import Duration, Secret, Section
from sextant.telemetry.errors import PermanentError, RefusedError, ThrottledError
from sextant.telemetry.introspection import Overview
from sextant.telemetry.meter import Meter
from sextant.telemetry.pdata.payload import Payload
from sextant.telemetry.pdata.signal import Level, Signal
from sextant.telemetry.reload_state import Kept

__all__ = [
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

E = TypeVar("E")


class _Done:
    """Something to await that is over."""

    __slots__ = ()

    def __await__(self) -> Generator[Any, Any, None]:
        yield from ()


DONE: Final[Awaitable[None]] = _Done()
"""What ``consume`` may return, written as a plain ``def``, when it has taken the payload already: no receiver needs a task then."""


class Consumer(Protocol):
    """Whatever takes payloads."""

    @property
    def mutates(self) -> bool:
        """Whether it changes messages; then it gets none that others read."""
        ...

    @property
    def needs(self) -> Level:
        """How deep it looks into payloads."""
        ...

    def consume(self, payload: Payload) -> Awaitable[None]:
        """Take the payload, or raise why not. Components write it as ``async def``."""
        ...


class Stage(Component, Consumer, Protocol):
    """A processor, an exporter or a connector."""


class Outlets(Consumer, Protocol):
    """What follows a connector: ``consume`` goes to all its pipelines, ``to`` to some."""

    @property
    def pipelines(self) -> tuple[str, ...]:
        """The names of the pipelines that have the connector as a receiver, as in the configuration: ``traces/archive``."""
        ...

    def to(self, *pipelines: str) -> Consumer:
        """Return what leads to these pipelines alone.

        Raises:
            ValueError: one of them does not have the connector as a receiver.

        """
        ...


class Config(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The base of configurations. A field's name is the key; ``msgspec.field(name=...)`` for keys that are no Python names.

    ``confmap.decoding`` says which types of fields are understood: ``Duration``, ``Secret``, ``Section[OtherConfig]`` among them.
    """


class NoConfig(Config, frozen=True):
    """Of components that have nothing to configure."""


@dataclass(frozen=True, slots=True)
class ComponentID:
    """``type`` or ``type/name``."""

    type: str
    name: str = ""

    @classmethod
    def parse(cls, text: str) -> "ComponentID":
        """Read ``type[/name]``.

        Raises:
            ValueError: one of the two is empty.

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

    def get(self, id_: str, kind: type[E]) -> E:
        """Return the extension of that id, which must offer what the (runtime-checkable) protocol or class ``kind`` says.

        Raises:
            ConfigError: there is none, or it is something else.

        """
        ...


@dataclass(frozen=True, slots=True)
class Settings:
    """What a component gets besides its configuration. Extensions are there from ``start`` on."""

    id: ComponentID
    logger: logging.Logger
    clock: Clock
    meter: Meter
    extensions: Extensions
    signals: frozenset[Signal] = frozenset()
    """What the pipelines that use the component carry."""
    kept: Kept = field(default_factory=Kept)
    """Sockets and queues that outlive the component when the configuration is read again."""
    overview: Callable[[], Overview] = Overview
    """Tells of the whole collector."""
    pipeline: str = ""
    """The pipeline of a processor, ``traces/archive``; other components may serve several."""
    find_factory: "Callable[[str, ComponentID], TelemetryFactory] | None" = None
    """By kind and id, for components that make others."""


class Processor:
    """The base of simple processors: nothing to start, nothing to stop, payloads go to ``self.next``."""

    needs: Level = Level.FULL
    mutates: bool = True

    def __init__(self, next_: Consumer) -> None:
        self.next = next_

    async def start(self, host: Host) -> None:
        """Begin; nothing has arrived yet, and what follows is running."""

    async def stop(self) -> None:
        """End; nothing arrives any more, and what follows still runs."""

    def consume(self, payload: Payload) -> Awaitable[None]:
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class TelemetryFactory(Factory[Any, Any]):
    """A registered factory that also says which signals it serves; made by the functions below.

    ``create`` wants the arguments of ``build`` besides the configuration, by name, as its dependencies.
    """

    signals: Mapping[Any, Stability] = field(default_factory=dict)
    """By signal; by (from, to) for connectors; empty for extensions."""
    aliases: tuple[str, ...] = ()
    """Other names of the type. Spellings that differ by underscores alone are understood without."""

    @property
    def config(self) -> type[Config]:
        """The type of the configuration."""
        return self.default_config  # type: ignore[return-value]


C = TypeVar("C", bound=Config)
Signals = Mapping[Signal, Stability]


def receiver(
    type_: str,
    config: type[C],
    build: Callable[[C, Settings, Mapping[Signal, Consumer]], Component],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Register a receiver: ``build`` is called once, with what leads to its pipelines for each signal that has any."""

    def create(values: C, given: Mapping[str, Any]) -> Component:
        return build(values, given["settings"], given["next"])

    return _factory(RECEIVER, type_, config, create, signals, aliases)


def processor(
    type_: str,
    config: type[C],
    build: Callable[[Signal, C, Settings, Consumer], Stage],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Register a processor: ``build`` is called once per pipeline."""

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(given["signal"], values, given["settings"], given["next"])

    return _factory(PROCESSOR, type_, config, create, signals, aliases)


def exporter(
    type_: str,
    config: type[C],
    build: Callable[[C, Settings], Stage],
    signals: Signals,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Register an exporter: ``build`` is called once; payloads say of which signal they are, and ``settings.signals`` which will come."""

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(values, given["settings"])

    return _factory(EXPORTER, type_, config, create, signals, aliases)


def connector(
    type_: str,
    config: type[C],
    build: Callable[[Signal, Signal, C, Settings, Outlets], Stage],
    signals: Mapping[tuple[Signal, Signal], Stability],
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Register a connector: ``build(source, target, config, settings, next)`` is called once per pair of signals in use."""

    def create(values: C, given: Mapping[str, Any]) -> Stage:
        return build(given["source"], given["signal"], values, given["settings"], given["next"])

    return _factory(CONNECTOR, type_, config, create, signals, aliases)


def extension(
    type_: str,
    config: type[C],
    build: Callable[[C, Settings], Component],
    stability: Stability,
    *,
    aliases: tuple[str, ...] = (),
) -> TelemetryFactory:
    """Register an extension: ``build`` is called once."""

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
