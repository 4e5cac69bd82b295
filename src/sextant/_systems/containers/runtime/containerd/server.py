"""The list of containerd's services that the runtime serves."""

from pathlib import Path

from sextant._shared.wire.grpc import Services
from sextant._systems.containers.runtime.containerd.containers import Containers
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.dispatch import register
from sextant._systems.containers.runtime.containerd.execution.manager import TaskManager
from sextant._systems.containers.runtime.containerd.restart import RestartMonitor
from sextant._systems.containers.runtime.containerd.snapshots import Snapshots
from sextant._systems.containers.runtime.containerd.storage_services import storage_services
from sextant._systems.containers.runtime.containerd.tasks import Tasks
from sextant._systems.containers.runtime.plugins.graph import Context

_MESSAGE_BYTES = 16 << 20


class API:
    """containerd's API, with its records in ``directory``."""

    def __init__(self, context: Context, directory: Path) -> None:
        self.daemon = daemon = Daemon(context, directory)
        tasks = TaskManager(daemon)
        containers = Containers(daemon, tasks)
        self.services: dict[str, object] = {
            **storage_services(daemon),
            "Containers": containers,
            "Events": daemon.events,
            "Tasks": Tasks(daemon, tasks, containers),
        }
        snapshots = self.services["Snapshots"]
        assert isinstance(snapshots, Snapshots)
        context.host.spawn(RestartMonitor(daemon, tasks, containers, snapshots.Mounts).run(), name="restarts")
        self.grpc = Services(message_bytes=_MESSAGE_BYTES)
        for name, service in self.services.items():
            register(self.grpc, name, service)

    async def recover(self) -> None:
        for recover in self.daemon.recoveries:
            await recover()
