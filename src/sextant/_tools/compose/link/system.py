"""``docker version``, ``info`` and ``image prune``."""

from dataclasses import dataclass
from typing import Annotated

from sextant import __version__
from sextant._shared.kube.client.projects import WORKLOAD_TYPES
from sextant._shared.kube.client.resources import PODS
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag
from sextant._tools.compose.link import engine
from sextant._tools.compose.link.commands import session_command
from sextant._tools.compose.link.selecting import NoQuestion, confirm
from sextant._tools.compose.link.volumes import list_objects
from sextant._tools.compose.output import VERSION, show

_BUILT = "sextant.local/compose/"


@dataclass(frozen=True, kw_only=True)
class DescribeOptions:
    """``version`` and ``info`` have no options."""


async def describe(session: Session, _: DescribeOptions) -> None:
    """Succeed also without a cluster: scripts ask this to learn whether ``compose up`` can work."""
    state = "running" if session.is_cluster_running() else "not running; 'docker compose up' starts it"
    show(f"Client: Sextant, linked as docker\n Version: {__version__}\n Compose: {VERSION}\n")
    show(f"Server: Sextant's local cluster\n State: {state}\n Data: {session.layout.root}")


@dataclass(frozen=True, kw_only=True)
class PruneOptions:
    all: Annotated[bool, Flag("-a --all", "Also the unused images that Compose has built.")] = False
    force: NoQuestion = False


async def prune_images(session: Session, options: PruneOptions) -> None:
    from sextant._cluster.images import NodeImageStore

    which = "all dangling images" + (", and the unused images that Compose has built" if options.all else "")
    if not (options.force or await confirm(f"WARNING! This will remove {which}.\nAre you sure you want to continue?")):
        raise RefusalError("image prune has been cancelled")
    await session.wake()
    wanted = await _wanted_images(session)

    def is_unwanted(tags: list[str]) -> bool:
        is_built = any(tag.startswith(_BUILT) for tag in tags)
        return not tags or (options.all and is_built and wanted.isdisjoint(tags))

    removed = await engine.prune_images(session)
    if session.is_cluster_running():
        removed += await NodeImageStore(session.layout).prune(is_unwanted)
    show("Deleted Images:" if removed else "Total reclaimed space: 0B")
    for name in removed:
        show(f"deleted: {name}")
    if options.all:
        session.output.warn("pulled and loaded images are kept: 'sextant image prune --all' removes those too")


async def _wanted_images(session: Session) -> set[str]:
    """Return the images of containers, pods and workloads. The runtime does not know of what is only created."""
    wanted = {summary["Image"] for summary in await engine.list_containers(session)}
    for resource in (PODS, *WORKLOAD_TYPES.values()):
        for obj in await list_objects(session, resource):
            spec = obj["spec"].get("template", obj)["spec"]
            wanted.update(one["image"] for one in (*spec["containers"], *(spec.get("initContainers") or ())))
    return wanted


DESCRIBE = session_command(DescribeOptions, describe)
PRUNE_IMAGES = session_command(PruneOptions, prune_images)
