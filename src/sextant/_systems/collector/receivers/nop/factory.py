"""The factory of the receiver ``nop``."""

from collections.abc import Mapping

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import ALL_SIGNALS, Consumer, NoConfig, Settings, Signal, receiver


class NopReceiver:
    """A receiver that never produces data."""

    async def start(self, host: Host) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""


def build(config: NoConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> NopReceiver:
    del config, settings, next_
    return NopReceiver()


FACTORY = receiver("nop", NoConfig, build, ALL_SIGNALS)
