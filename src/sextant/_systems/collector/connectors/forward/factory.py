"""The factory of the connector ``forward``."""

from collections.abc import Awaitable

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import (
    ALL_SIGNALS,
    Level,
    NoConfig,
    Outlets,
    Payload,
    Settings,
    Signal,
    connector,
)


class Forward:
    """Forwards each payload to all downstream pipelines."""

    needs = Level.RAW
    mutates = False

    def __init__(self, next_: Outlets) -> None:
        self._next = next_

    async def start(self, host: Host) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""

    def consume(self, payload: Payload) -> Awaitable[None]:
        return self._next.consume(payload)


def build(source: Signal, target: Signal, config: NoConfig, settings: Settings, next_: Outlets) -> Forward:
    del source, target, config, settings
    return Forward(next_)


FACTORY = connector("forward", NoConfig, build, {(signal, signal): level for signal, level in ALL_SIGNALS.items()})
