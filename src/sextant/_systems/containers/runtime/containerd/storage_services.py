"""Builds the services that keep images: all but those of containers, tasks and events."""

from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.content import Content
from sextant._systems.containers.runtime.containerd.cri_images import CRIImages
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.diff import Diff
from sextant._systems.containers.runtime.containerd.images import Images
from sextant._systems.containers.runtime.containerd.introspection import Introspection
from sextant._systems.containers.runtime.containerd.leases import Leases
from sextant._systems.containers.runtime.containerd.namespaces import Namespaces
from sextant._systems.containers.runtime.containerd.snapshots import Snapshots
from sextant._systems.containers.runtime.containerd.storage import Storage
from sextant._systems.containers.runtime.containerd.streaming import Streaming
from sextant._systems.containers.runtime.containerd.transfer import Transfers


def storage_services(daemon: Daemon) -> dict[str, object]:
    storage = Storage(daemon)
    cri = CRIImages(storage)
    collector = Collector(storage, cri)
    daemon.recoveries.append(collector.recover)
    images, streams, introspection = Images(storage, cri, collector), Streaming(), Introspection(daemon)
    return {
        "Content": Content(storage),
        "Diff": Diff(storage),
        "Images": images,
        "Introspection": introspection,
        "Leases": Leases(storage, collector),
        "Namespaces": Namespaces(daemon, collector),
        "Snapshots": Snapshots(storage, collector),
        "Streaming": streams,
        "Transfer": Transfers(storage, images, streams),
        "Version": introspection,
    }
