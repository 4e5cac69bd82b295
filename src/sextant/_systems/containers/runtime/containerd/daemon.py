"""What the services share: the runtime's plug-ins, the records and the event exchange."""

from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.containerd.events import Events
from sextant._systems.containers.runtime.containerd.protocol import timestamp
from sextant._systems.containers.runtime.containerd.records import Records
from sextant._systems.containers.runtime.plugins.builtin import Metadata
from sextant._systems.containers.runtime.plugins.graph import Context, Plugins


class Daemon:
    """The state behind containerd's API."""

    def __init__(self, context: Context, directory: Path) -> None:
        self.context = context
        self.directory = directory
        self.metadata: Metadata = self.plugins("metadata").single()
        self.snapshotter_name = next(
            name for name, one in self.plugins("snapshotter").items() if one is self.metadata.snapshotter
        )
        self.records = Records(directory)
        self.events = Events(context.clock)
        self.recoveries: list[Callable[[], Awaitable[None]]] = []
        """Awaited before the socket opens, if the runtime starts with records."""
        self.plugin_info: dict[tuple[str, str], Callable[[JSONObject], Awaitable[JSONObject]]] = {}
        """By plug-in type and id, what turns the ``options`` of a PluginInfo call into its ``extra``."""

    def plugins(self, type_: str) -> Plugins:
        return Plugins(type_, self.context.plugins)

    def now(self) -> JSONObject:
        return timestamp(self.context.clock.now())
