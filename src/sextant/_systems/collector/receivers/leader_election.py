"""Runs a receiver only in the collector that holds the leader election lease."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.lifecycle import running
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.interfaces import Leadership


class _Electable(Protocol):
    @property
    def k8s_leader_elector(self) -> str: ...


def elected[C: _Electable](
    build: Callable[[C, Settings, Mapping[Signal, Consumer]], Component],
    config: C,
    settings: Settings,
    next_: Mapping[Signal, Consumer],
) -> Component:
    """Create a receiver with ``build(config, settings, next_)``, subject to leader election if configured.

    If ``config`` names a ``k8s_leader_elector``, the receiver runs only while this collector is the leader.
    """
    make = partial(build, config, settings, next_)
    return _WhileLeading(make, config.k8s_leader_elector, settings) if config.k8s_leader_elector else make()


class _WhileLeading:
    """Runs a new receiver instance each time this collector becomes the leader. A receiver that fails is restarted."""

    def __init__(self, make: Callable[[], Component], elector: str, settings: Settings) -> None:
        self._make = make
        self._elector = elector
        self._settings = settings

    async def start(self, host: Host) -> None:
        leadership = self._settings.extensions.get(self._elector, Leadership)  # type: ignore[type-abstract]
        term = partial(guard, str(self._settings.id), self._receive, host.clock, Backoff(), host.logger)
        host.spawn(leadership.while_leading(term), name="while leading")

    async def stop(self) -> None:
        """Do nothing: the receiver stops when the host's tasks are cancelled."""

    async def _receive(self) -> None:
        async with running({str(self._settings.id): self._make()}, clock=self._settings.clock):
            await asyncio.Event().wait()
