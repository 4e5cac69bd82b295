"""Puts the engine's services together."""

import asyncio
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._systems.containers.docker.buildkit.programs import Programs, state_directory
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.containers.service import Containers
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.images.service import Images
from sextant._systems.containers.docker.networks.service import Networks
from sextant._systems.containers.docker.objects import create_namespace
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.streams.service import Streams
from sextant._systems.containers.docker.volumes.service import Volumes

if TYPE_CHECKING:
    from sextant._systems.containers.docker.buildkit import relay as buildkit_relay
    from sextant._systems.containers.docker.buildkit import service as buildkit_service
else:
    buildkit_relay = DeferredModule("sextant._systems.containers.docker.buildkit.relay")
    buildkit_service = DeferredModule("sextant._systems.containers.docker.buildkit.service")


class Engine:
    """The services that the routes call."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.store = ContainerStore(daemon)
        self.images = Images(daemon, self.store)
        self.volumes = Volumes(daemon, self.store)
        self.networks = Networks(daemon, self.store)
        self.streams = Streams(daemon, self.store)
        self.containers = Containers(Parts(daemon, self.store, self.images, self.volumes, self.networks, self.streams))
        self.buildkit_programs = Programs(daemon)
        self._relay: buildkit_relay.Relay | None = None
        self._relay_loading = asyncio.Lock()

    async def recover(self) -> None:
        """Read the records, and take over the containers that run."""
        await create_namespace(self.daemon.client)
        self.daemon.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        await self.store.load()
        for service in (self.images, self.volumes, self.networks, self.streams, self.containers):
            await service.recover()
        self.daemon.spawn(self.daemon.informers.run(), "informers")
        if (state_directory(self.daemon) / "run").exists():
            self.daemon.spawn((await self.relay()).buildkit.recover(), "clean up after BuildKit")

    async def relay(self) -> buildkit_relay.Relay:
        """Return the way to BuildKit, which is loaded and listens from its first use."""
        async with self._relay_loading:
            if self._relay is None:
                buildkit = buildkit_service.BuildKit(self.daemon, self.buildkit_programs, self.networks.steps)
                relay = buildkit_relay.Relay(buildkit, self.images.catalog)
                await relay.start()
                self._relay = relay
        return self._relay

    async def close(self) -> None:
        """End the engine's tasks, and with them BuildKit. The containers keep running."""
        await self.daemon.close()
        if self._relay is not None:
            await self._relay.stop()
