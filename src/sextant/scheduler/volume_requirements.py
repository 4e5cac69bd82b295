"""What the volumes of a pod need of its node, as plain values for the volume plug-ins."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from sextant.foundation.jsonio import JSONMapping
from sextant.scheduler.selectors import NodeTerm

Place = tuple[NodeTerm, ...] | None
"""The nodes that match one of the terms; None is everywhere."""


class Offer(NamedTuple):
    """An existing volume that suits a claim, or a storage pool with room for a new one."""

    name: str
    size: int
    place: Place


class UnboundClaim(NamedTuple):
    """A claim that waits for its first consumer."""

    name: str
    storage_class: str
    size: int
    volumes: tuple[Offer, ...]
    """The smallest first."""
    provisionable: Place
    pools: tuple[Offer, ...] | None
    """None where the driver publishes no capacities."""


class CsiVolume(NamedTuple):
    """What counts against a node's limit of attached volumes."""

    driver: str
    handle: str


class VolumeNeeds(NamedTuple):
    """Derived from the claims, volumes and storage classes as they are when the pod is placed."""

    refusal: str = ""
    """Why the pod can go nowhere for now."""
    zones: tuple[tuple[NodeTerm, ...], ...] = ()
    unbound: tuple[UnboundClaim, ...] = ()
    exclusive: tuple[str, ...] = ()
    """Names of the claims that are ReadWriteOncePod."""
    attached: frozenset[CsiVolume] = frozenset()
    required_drivers: tuple[str, ...] = ()


NO_VOLUMES: Final = VolumeNeeds()


class Disk(NamedTuple):
    """An inline disk that two pods of a node can share only if both merely read it."""

    identity: tuple[str, ...]
    read_only: bool


def inline_disks(spec: JSONMapping) -> Iterator[Disk]:
    for volume in spec.get("volumes") or ():
        if source := volume.get("gcePersistentDisk"):
            yield Disk(("gce", source["pdName"]), bool(source.get("readOnly")))
        elif source := volume.get("awsElasticBlockStore"):
            yield Disk(("ebs", source["volumeID"]), read_only=False)
        elif source := volume.get("iscsi"):
            yield Disk(("iscsi", source["iqn"]), bool(source.get("readOnly")))
        elif source := volume.get("rbd"):
            for monitor in source["monitors"]:
                yield Disk(("rbd", monitor, source.get("pool", ""), source["image"]), bool(source.get("readOnly")))
