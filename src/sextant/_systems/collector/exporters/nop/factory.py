"""The factory of the exporter ``nop``."""

from collections.abc import Awaitable

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import (
    ALL_SIGNALS,
    DONE,
    Level,
    NoConfig,
    Payload,
    Settings,
    exporter,
)


class NopExporter:
    """An exporter that accepts and discards every payload."""

    needs = Level.RAW
    mutates = False

    async def start(self, host: Host) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""

    def consume(self, payload: Payload) -> Awaitable[None]:
        """Discard the payload."""
        del payload
        return DONE


def build(config: NoConfig, settings: Settings) -> NopExporter:
    del config, settings
    return NopExporter()


FACTORY = exporter("nop", NoConfig, build, ALL_SIGNALS)
