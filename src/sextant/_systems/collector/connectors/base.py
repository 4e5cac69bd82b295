"""Base class for connectors that need no startup or shutdown."""

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import Level, Outlets, Payload


class Connector:
    """Base class for connectors that decode payloads fully and do not mutate them."""

    needs: Level = Level.FULL
    mutates: bool = False

    def __init__(self, next_: Outlets) -> None:
        self.next = next_

    async def start(self, host: Host) -> None:
        """Start the connector. Downstream components are already running, and no data has arrived yet."""

    async def stop(self) -> None:
        """Stop the connector. No more data arrives, and downstream components are still running."""

    async def consume(self, payload: Payload) -> None:
        raise NotImplementedError
