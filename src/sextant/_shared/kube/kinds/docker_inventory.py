"""The containers, volumes and images of Docker's engine, as the API server shows them. No I/O.

The engine's records are Secrets, since they hold variables. These views have no variable, command or label of the user,
so that the rights to a namespace's pods and claims can suffice for them. See docs/how-to/use-the-console.md.
"""

from typing import Final, Literal

import msgspec

from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE, ContainerState

GROUP: Final = "docker.sextant.dev"
VERSION: Final = "v1"
KUBELET_SECTION: Final = "docker"
"""The first segment of the kubelet's paths that the engine answers. Only the API server's own handler calls them."""
ACTIONS: Final = ("start", "stop", "restart")


class Mount(msgspec.Struct, frozen=True, rename="camel"):
    """``source`` is a volume's name, or a path of the machine. It is "" for a tmpfs, or if it is hidden."""

    type: Literal["volume", "bind", "tmpfs"]
    source: str
    target: str
    is_read_only: bool = False


class Container(msgspec.Struct, frozen=True, rename="camel"):
    """A container. ``name`` is Docker's, ``pod`` that of its current or last run, and ``project`` is Compose's name."""

    id: str
    name: str
    namespace: str
    state: ContainerState
    pod: str = ""
    project: str = ""
    service: str = ""
    """The service whose replica it is. A container of ``compose run`` is none."""
    mounts: list[Mount] = []
    is_auto_removed: bool = False


class Containers(msgspec.Struct, frozen=True):
    """Each of the ``gaps`` is a sentence about a node whose containers are not known."""

    items: list[Container] = []
    gaps: list[str] = []


class User(msgspec.Struct, frozen=True):
    """A container of the engine, or another pod, that has a volume or an image."""

    kind: Literal["Container", "Pod"]
    namespace: str
    name: str


class Volume(msgspec.Struct, frozen=True, rename="camel"):
    """A volume whose data is on a node. One without a ``namespace`` has outlasted its claim."""

    name: str
    namespace: str
    claim: str
    size: int | None
    """The bytes that its files take on the disk, or None if they are not counted, for the reason in ``note``."""
    note: str = ""
    users: list[User] = []
    hidden_users: int = 0
    """How many more users it has, in namespaces whose pods the caller may not list."""


class Image(msgspec.Struct, frozen=True, rename="camel"):
    """An image of a node. ``size`` is that of its unpacked layers, of which no other image has ``own_size``."""

    id: str
    node: str
    names: list[str]
    size: int
    own_size: int
    compressed_size: int
    users: list[User] = []
    hidden_users: int = 0


class Layer(msgspec.Struct, frozen=True):
    """The files that a container has written outside its volumes."""

    namespace: str
    container: str
    size: int


class DiskUsage(msgspec.Struct, frozen=True, rename="camel"):
    """What takes room on the nodes. ``images_size`` counts each layer once, unpacked and compressed."""

    volumes: list[Volume] = []
    images: list[Image] = []
    images_size: int = 0
    build_cache_size: int | None = 0
    """The bytes of all builders' caches, or None if one of them could not be measured."""
    layers: list[Layer] = []
    gaps: list[str] = []
    forbidden: list[str] = []
    """The resources that the caller may not list, so that a part is left out."""


def path_of(resource: str, namespace: str = "") -> str:
    return f"/apis/{GROUP}/{VERSION}/" + (f"namespaces/{namespace}/{resource}" if namespace else resource)


def rights_for(action: str, namespace: str) -> list[tuple[str, str]]:
    """Return the verbs and resources that one of the ``ACTIONS``, or ``remove``, takes in a container's namespace.

    A patch of its pod starts and stops a project's container too. Any other container is as much the engine's owner's
    as its record is, so that takes the right to change the record as well.
    """
    is_removal = action == "remove"
    rights = [("patch", "pods"), *([("delete", "pods")] if is_removal else [])]
    if namespace == ENGINE_NAMESPACE:
        return [*rights, ("delete" if is_removal else "update", "secrets")]
    return [*rights, ("delete", "services")] if is_removal else rights
