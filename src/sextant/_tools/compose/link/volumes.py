"""``docker volume ls``, ``rm`` and ``prune``. They see only the engine's volumes and those marked as Compose's."""

from dataclasses import dataclass
from typing import Annotated, NamedTuple

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.projects import WORKLOAD_TYPES
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS, ResourceType
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION, PROJECT_LABEL, VOLUME_ANNOTATION, ProjectService
from sextant._tools.compose.cluster.anonymous import DISPOSABLE, leave_dangling
from sextant._tools.compose.cluster.removal import Remover
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag
from sextant._tools.compose.link import engine
from sextant._tools.compose.link.commands import session_command
from sextant._tools.compose.link.selecting import Filters, Names, NoQuestion, choose_owner, confirm, for_each
from sextant._tools.compose.output import show
from sextant._tools.project.deploying.shared_claims import is_lent
from sextant._tools.project.pipeline.external_claims import anonymous_in_use
from sextant._tools.project.records import Record, list_records
from sextant._tools.project.workloads.volumes import claims_of, object_name

_NO_PROJECT = Record("", "")
_DELETION_SECONDS = 120


class _Volume(NamedTuple):
    """A project's claim, or with ``_NO_PROJECT`` the PersistentVolume that an anonymous one has left behind."""

    record: Record
    obj: JSONObject
    is_used: bool

    @property
    def name(self) -> str:
        return annotation(self.obj, VOLUME_ANNOTATION) or meta.name(self.obj)

    @property
    def is_anonymous(self) -> bool:
        return not annotation(self.obj, VOLUME_ANNOTATION)


@dataclass(frozen=True, kw_only=True)
class ListOptions:
    quiet: Annotated[bool, Flag("-q --quiet", "Only their names.")] = False
    filter: Annotated[
        tuple[str, ...], Flag("-f --filter", "name=PATTERN or dangling=true|false; repeatable.", "KEY=VALUE")
    ] = ()


async def ls(session: Session, options: ListOptions) -> None:
    filters = Filters(options.filter, {"name": (), "dangling": ("true", "false", "1", "0")})
    volumes = [(volume.name, volume.is_used) for volume in await _all_volumes(session)]
    volumes += (await engine.list_volumes(session)).items()
    if not options.quiet:
        show("DRIVER    VOLUME NAME")
    for name, is_used in sorted(volumes):
        if filters.admit(name=[name], dangling=("false", "0") if is_used else ("true", "1")):
            show(name if options.quiet else f"local     {name}")


@dataclass(frozen=True, kw_only=True)
class RemoveOptions:
    force: Annotated[bool, Flag("-f --force", "Succeed even if one does not exist.")] = False
    names: Names


async def remove(session: Session, options: RemoveOptions) -> int:
    volumes = await _all_volumes(session)
    of_engine = await engine.list_volumes(session)

    async def remove_one(name: str) -> None:
        if namesakes := [volume for volume in volumes if volume.name == name]:
            if name in of_engine:
                raise RefusalError(
                    f"Compose and the engine each have a volume {name}: use 'docker compose down --volumes' for the "
                    "first, or 'docker volume remove' for the second"
                )
            index = await choose_owner(session, name, [volume.record for volume in namesakes])
            await _remove(session, namesakes[index])
        elif name in of_engine:
            await engine.call(session, "DELETE", f"/volumes/{name}")
        elif (claim := object_name(name)) in map(meta.name, await list_objects(session, PERSISTENTVOLUMECLAIMS)):
            raise RefusalError(f"the claim {claim} is not marked as Compose's volume {name}: see 'sextant get pvc -A'")
        elif not options.force:
            raise RefusalError(f"get {name}: no such volume")

    return await for_each(dict.fromkeys(options.names), remove_one)


@dataclass(frozen=True, kw_only=True)
class PruneOptions:
    all: Annotated[bool, Flag("-a --all", "Also named ones, of all projects.")] = False
    force: NoQuestion = False


async def prune(session: Session, options: PruneOptions) -> None:
    which = "all" if options.all else "anonymous"
    warning = f"WARNING! This will remove {which} local volumes not used by at least one container."
    if not (options.force or await confirm(f"{warning}\nAre you sure you want to continue?")):
        raise RefusalError("volume prune has been cancelled")
    unused = [one for one in await _all_volumes(session) if not one.is_used and (options.all or one.is_anonymous)]
    pruned = await engine.prune_volumes(session, includes_named=options.all)
    show("Deleted Volumes:" if unused or pruned else "Total reclaimed space: 0B")
    for name in pruned:
        show(name)
    for volume in unused:
        await _remove(session, volume)
        show(volume.name)


async def release_anonymous(session: Session, removed: list[ProjectService], *, removes: bool) -> None:
    """Remove the anonymous volumes of the ``removed`` services, or leave them dangling."""
    names = anonymous_in_use(removed)
    if not removes:
        await leave_dangling(session.client, *session.place, names)
        return
    for volume in await _all_volumes(session):
        is_own = (volume.record.name, volume.record.namespace) == session.place
        if is_own and volume.is_anonymous and volume.name in names and not volume.is_used:
            await _remove(session, volume)


async def _remove(session: Session, volume: _Volume) -> None:
    client = session.client
    record = volume.record
    if record is _NO_PROJECT:
        unchanged = {"resourceVersion": volume.obj["metadata"]["resourceVersion"]}
        patch = {"metadata": unchanged, "spec": {"persistentVolumeReclaimPolicy": "Delete"}}
        await client.patch(PERSISTENTVOLUMES, volume.name, patch)
        patience = Patience(client.clock, _DELETION_SECONDS)
        while await find(client, PERSISTENTVOLUMES, volume.name, ""):
            await patience.sleep_or_raise(RefusalError(f"the node has not removed {volume.name} in time"))
        return
    remover = Remover(client, record.name, record.namespace)
    if volume.is_used or not await remover.remove_claim(volume.obj):
        raise RefusalError(f"remove {volume.name}: volume is in use")
    await remover.wait_until_reclaimed(volume.obj)


async def _all_volumes(session: Session) -> list[_Volume]:
    await session.wake()
    if not session.is_cluster_running():
        return []
    records = {(record.name, record.namespace): record for record in await list_records(session.client)}
    mounted = await _mounted_claims(session)
    left = filter(_is_left_behind, await list_objects(session, PERSISTENTVOLUMES))
    volumes = [_Volume(_NO_PROJECT, obj, is_used=False) for obj in left]
    for claim in filter(_is_made_by_compose, await list_objects(session, PERSISTENTVOLUMECLAIMS)):
        project = meta.labels(claim)[PROJECT_LABEL]
        namespace = meta.namespace(claim)
        is_used = (namespace, meta.name(claim)) in mounted or await is_lent(session.client, meta.uid(claim))
        volumes.append(_Volume(records.get((project, namespace), Record(project, namespace)), claim, is_used))
    return sorted(volumes, key=lambda volume: volume.name)


def _is_made_by_compose(claim: JSONObject) -> bool:
    is_own = PROJECT_LABEL in meta.labels(claim) and annotation(claim, EXTERNAL_ANNOTATION) == "false"
    return is_own and bool(annotation(claim, VOLUME_ANNOTATION) or annotation(claim, DISPOSABLE))


def _is_left_behind(volume: JSONObject) -> bool:
    """Whether its last claim was the anonymous one. Somebody may have bound it anew, to rescue its data."""
    last_claim = (volume["spec"].get("claimRef") or {}).get("uid")
    is_released = (volume.get("status") or {}).get("phase") == "Released"
    return is_released and bool(last_claim) and annotation(volume, DISPOSABLE) == last_claim


async def _mounted_claims(session: Session) -> set[tuple[str, str]]:
    """Return namespaces and names. A container that is only created has no pod, but uses its volumes too."""
    mounted = await engine.mounted_claims(session)
    for resource in (PODS, *WORKLOAD_TYPES.values()):
        for obj in await list_objects(session, resource):
            mounted |= {(meta.namespace(obj), name) for name in claims_of(obj["spec"].get("template", obj))}
    return mounted


async def list_objects(session: Session, resource: ResourceType) -> list[JSONObject]:
    return ((await session.client.list(resource))["items"] or []) if session.is_cluster_running() else []


LS = session_command(ListOptions, ls)
RM = session_command(RemoveOptions, remove)
PRUNE = session_command(PruneOptions, prune)
