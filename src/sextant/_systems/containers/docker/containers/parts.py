"""The services that a container's lifecycle calls."""

from typing import NamedTuple

from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.images.service import Images
from sextant._systems.containers.docker.networks.service import Networks
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.streams.service import Streams
from sextant._systems.containers.docker.volumes.service import Volumes


class Parts(NamedTuple):
    """The rest of the engine."""

    daemon: Daemon
    store: ContainerStore
    images: Images
    volumes: Volumes
    networks: Networks
    streams: Streams
