"""A pod's volume constraints, as plain values for the volume plug-ins."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.kubernetes.scheduler.selectors import NodeTerm

type Place = tuple[NodeTerm, ...] | None
"""Node selector terms, of which one must match. None matches all nodes."""


class VolumeCandidate(NamedTuple):
    """A candidate for an unbound claim: a matching PersistentVolume, or storage capacity to provision one."""

    name: str
    size: int
    place: Place


class UnboundClaim(NamedTuple):
    """An unbound PersistentVolumeClaim whose storage class has the binding mode WaitForFirstConsumer."""

    name: str
    storage_class: str
    size: int
    volumes: tuple[VolumeCandidate, ...]
    """The matching available volumes, smallest first."""
    provisionable: Place
    pools: tuple[VolumeCandidate, ...] | None
    """The storage pools with enough capacity, or None if the driver publishes no capacity."""


class CsiVolume(NamedTuple):
    """A CSI volume, as counted against a node's attach limit."""

    driver: str
    handle: str


class VolumeNeeds(NamedTuple):
    """A pod's volume constraints, derived from its claims, volumes and storage classes at scheduling time."""

    refusal: str = ""
    """Why the pod currently cannot be scheduled on any node."""
    zones: tuple[tuple[NodeTerm, ...], ...] = ()
    unbound: tuple[UnboundClaim, ...] = ()
    exclusive: tuple[str, ...] = ()
    """Names of the claims that are ReadWriteOncePod."""
    attached: frozenset[CsiVolume] = frozenset()
    required_drivers: tuple[str, ...] = ()


NO_VOLUMES: Final = VolumeNeeds()


class Disk(NamedTuple):
    """An inline disk volume. Two pods on one node can share it only if both mount it read-only."""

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
