"""The services that a container's lifecycle calls."""

from typing import NamedTuple

from sextant._docker.daemon import Daemon
from sextant._docker.images.service import Images
from sextant._docker.networks.service import Networks
from sextant._docker.store.service import ContainerStore
from sextant._docker.streams.service import Streams
from sextant._docker.volumes.service import Volumes


class Parts(NamedTuple):
    """The rest of the engine."""

    daemon: Daemon
    store: ContainerStore
    images: Images
    volumes: Volumes
    networks: Networks
    streams: Streams
