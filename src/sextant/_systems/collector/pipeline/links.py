"""Links between components, which can be redirected while data flows, and fan-out to several consumers."""

from collections.abc import Awaitable, Callable, Mapping, Sequence

from sextant._systems.collector.component import Consumer
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Level

type Count = Callable[[Payload], None]


class Link:
    """A redirectable link to the next consumer. ``needs`` and ``mutates`` cover everything downstream."""

    __slots__ = ("_count", "mutates", "needs", "target")

    def __init__(self) -> None:
        self.target: Consumer | None = None
        self.needs = Level.RAW
        self.mutates = False
        self._count: Count | None = None

    def lead_to(self, target: Consumer, *, needs: Level, mutates: bool) -> None:
        """Send payloads to ``target`` from now on.

        ``needs`` is the decoding level that the components downstream need, and ``mutates`` whether they change data.
        """
        self.target = target
        self.needs = needs
        self.mutates = mutates

    def follow(self, consumers: Sequence[Consumer], count: Count | None = None) -> None:
        """Send payloads to all of ``consumers`` from now on, calling ``count`` for each payload."""
        target = joined(consumers)
        self.lead_to(target, needs=target.needs, mutates=target.mutates)
        self._count = count
        if isinstance(target, Link) and target.target is not None and (count is None or target._count is None):  # noqa: SLF001
            # one hop less for what a pipeline does most
            self.target = target.target
            self._count = count or target._count  # noqa: SLF001

    def copy(self, other: Link) -> None:
        """Redirect this link to the same target as ``other``."""
        self.target, self.needs, self.mutates, self._count = other.target, other.needs, other.mutates, other._count

    def consume(self, payload: Payload) -> Awaitable[None]:
        target = self.target
        if target is None:
            raise RuntimeError("a component sent telemetry before it was started")
        if self._count is not None:
            self._count(payload)
        return target.consume(payload)


class Fanout:
    """Sends each payload to all consumers in turn. Those that mutate data get their own copy.

    A failing consumer does not stop delivery to the others; the errors are raised together.
    """

    def __init__(self, consumers: Sequence[Consumer]) -> None:
        self._consumers = tuple(consumers)
        self.needs = max((consumer.needs for consumer in consumers), default=Level.RAW)
        self.mutates = any(consumer.mutates for consumer in consumers)

    async def consume(self, payload: Payload) -> None:
        if self.mutates:
            payload.shared()
        errors: list[Exception] = []
        for consumer in self._consumers:
            try:
                await consumer.consume(payload)
            except Exception as error:  # noqa: BLE001 - raised below, after the others had their turn
                errors.append(error)
        if len(errors) == 1:
            raise errors[0]
        if errors:
            raise ExceptionGroup("several branches of the pipeline refused", errors)


def joined(consumers: Sequence[Consumer]) -> Consumer:
    """Return a consumer that sends to all of ``consumers``."""
    return consumers[0] if len(consumers) == 1 else Fanout(consumers)


class Router:
    """A connector's router, which sends to all its pipelines or to some by name."""

    def __init__(self, pipelines: Sequence[str]) -> None:
        self.pipelines = tuple(pipelines)
        self._entries: dict[str, Consumer] = {}
        self._all = Link()
        self._some: dict[tuple[str, ...], Link] = {}

    def lead_to(self, entries: Mapping[str, Consumer]) -> None:
        """Redirect the router to ``entries``, the first consumer of each pipeline by pipeline name.

        Consumers that ``to`` has already returned are redirected too.
        """
        self._entries = dict(entries)
        self._all.follow(list(entries.values()))
        for names, link in self._some.items():
            link.follow([entries[name] for name in names])

    @property
    def needs(self) -> Level:
        return self._all.needs

    @property
    def mutates(self) -> bool:
        return self._all.mutates

    def consume(self, payload: Payload) -> Awaitable[None]:
        return self._all.consume(payload)

    def to(self, *pipelines: str) -> Consumer:
        names = tuple(dict.fromkeys(pipelines))
        if missing := [name for name in names if name not in self.pipelines]:
            raise ValueError(f'missing consumer: "{missing[0]}" (valid values: {list(self.pipelines)})')
        if names not in self._some:
            link = self._some[names] = Link()
            if self._entries:
                link.follow([self._entries[name] for name in names])
        return self._some[names]
