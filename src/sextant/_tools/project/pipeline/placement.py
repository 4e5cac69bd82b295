"""Chooses the namespace of a project before anything is built, so that it does not collide with another."""

import contextlib
import fcntl
import hashlib
import json
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial

from sextant._cluster.invocation import to_type
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError
from sextant._shared.foundation.files.folders import is_gone
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NAMESPACES, PERSISTENTVOLUMECLAIMS, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import DNS_ALIASES, listed_names
from sextant._shared.kube.kinds.projects import resource_name
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project, read_project
from sextant._tools.project.copy_back.left_files import list_holders
from sextant._tools.project.deploying.applying import Deployer, is_pruned
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.records import (
    Record,
    delete_record,
    list_records,
    path_text,
    require_one_origin,
    run_lock,
    workload_names,
    write_record,
)
from sextant._tools.project.workloads.translation import Translation

_LOCK_POLL_SECONDS = 0.1


class Placer:
    """Finds the namespace of one project in the local cluster, where a project is a name and a folder.

    ``namespace`` is the usual one. With ``is_fixed`` the user has named it, and the project goes nowhere else.
    ``is_running`` tells whether a ``dev`` is at work on the project of a record.
    """

    def __init__(
        self,
        client: RestClient,
        options: DevOptions,
        namespace: str,
        *,
        is_fixed: bool = False,
        is_running: Callable[[Record], bool] = lambda _: True,
    ) -> None:
        self._is_running = is_running
        self._client, self._options, self._discovery = client, options, Discovery(client)
        self._namespace = namespace
        self._is_fixed = is_fixed
        self._folder = path_text(options.directory)

    async def locate(self, *, deletes_volumes: bool = False) -> str | None:
        """Return the namespace to delete the project from; None if the project of this name is another folder's.

        A project that is only like that of a folder that has gone is not enough for a command that ``deletes_volumes``.
        """
        namesakes = self._namesakes(await list_records(self._client))
        own = self._own(namesakes)
        if namesakes and not own:
            with contextlib.suppress(DevError):  # a folder that cannot be read takes over no other's project
                project, objects = await self._read(self._namespace)
                own = _before_move(namesakes, project, objects)
                if own and deletes_volumes and own.object_names != objects.keys():
                    own = None
        if own:
            return own.namespace
        return None if any(record.namespace == self._namespace for record in namesakes) else self._namespace

    async def place(self) -> tuple[Record, str]:
        """Choose the project's namespace and reserve its names there. Return its record, and a name that is taken.

        A project that has objects or an external volume in a namespace stays there. If it cannot move, it may do
        without its DNS aliases. A new project of containers that shares no volume moves anyway.

        Raises:
            DevError: its names are taken, and it cannot go elsewhere.

        """
        records = await list_records(self._client)
        name = self._options.name
        project, objects = await self._read(self._namespace)
        namesakes = self._namesakes(records)
        own = self._own(namesakes) or _before_move(namesakes, project, objects)
        if own and own.namespace != self._namespace:
            project, objects = await self._read(own.namespace)
        record = own or Record(name, self._namespace)
        neighbours = [other for other in records if other.namespace == record.namespace and other is not own]
        neighbours = [other for other in neighbours if not await self._release_names(other, frozenset(objects))]
        conflict = await self._conflict(project, objects, neighbours, own)
        compose = project.contents.compose
        wants_own = not own and self._prefers_own_namespace(project)
        has_namesake = any(other.name == name for other in neighbours)
        is_deployed = (conflict or not own) and not has_namesake and await self._is_deployed(record)
        if is_deployed and not own:  # by a Sextant that kept no records, and left nothing that had failed
            record = replace(record, has_worked=True)
        external = await self._external_claim(project, record.namespace) if conflict or wants_own else ""
        external = "" if self._options.for_containers else external  # `compose` shares it with any namespace
        is_tied = bool(self._is_fixed or is_deployed or record.instead_of or external)
        if conflict and is_tied:
            objects = {name: resource for name, resource in objects.items() if name not in _aliases(project)}
            if obstacle := await self._conflict(project, objects, neighbours, own):
                tie = f"the external volume {external} is there, and " if external else ""
                raise _refusal(tie + obstacle, record.namespace, self._options)
        elif conflict or (wants_own and not is_tied):
            record = Record(name, await self._free_namespace(), instead_of=self._namespace)
            project, objects = await self._read(record.namespace)
            self._require_movable(project, conflict)
            if own:
                await delete_record(self._client, own)
        return await self._reserve(replace(record, object_names=frozenset(objects)), compose, own), conflict

    def _require_movable(self, project: Project, conflict: str) -> None:
        """Raise if the project names the usual namespace, and so would not work in another."""
        if any(meta.namespace(obj) == self._namespace for obj in project.objects):
            raise _refusal(f"the manifests name it, and {conflict}", self._namespace, self._options)
        if reference := _reference_to_own_service(project, self._namespace):
            raise _refusal(f"{reference}, and {conflict}", self._namespace, self._options)

    async def _reserve(self, record: Record, compose: Translation, earlier: Record | None) -> Record:
        """Create the record's namespace, and store the record with the project's folder and Compose files."""
        name = self._options.name
        await Owner(name, record.namespace).ensure_namespace(self._client, record.namespace)
        record = replace(record, folder=self._folder)
        # With Compose's name, what 0.2.0's `dev --name` has made would look like a project of `compose -p`.
        is_named_by_dev = (
            earlier and not earlier.compose_name and compose.name == name != resource_name(self._options.directory.name)
        )
        if not is_named_by_dev:
            record = replace(record, compose_name=compose.name, compose_files=tuple(map(path_text, compose.files)))
        await write_record(self._client, record)
        return record

    def _prefers_own_namespace(self, project: Project) -> bool:
        """Whether a new project gets a namespace to itself: it runs as containers, and nothing ties it to others."""
        if not self._options.for_containers or project.contents.compose.shared_claims or project.manifest_names:
            return False
        return not _reference_to_own_service(project, self._namespace)

    async def _is_deployed(self, record: Record) -> bool:
        """Whether the project has objects in the record's namespace, or has left files on a node."""
        deployer = Deployer(self._client, self._options.name, record.namespace)
        return bool(await deployer.own_objects(everywhere=False)) or await self._has_left_files(record)

    async def _external_claim(self, project: Project, namespace: str) -> str:
        """Return the name of a claim in ``namespace`` that the project uses as an external volume, or ""."""
        for name in sorted(project.contents.compose.external_claims):
            if await find(self._client, PERSISTENTVOLUMECLAIMS, name, namespace):
                return name
        return ""

    async def _has_left_files(self, record: Record) -> bool:
        """Whether a node may have files that only this record leads to their folder."""
        if not record.file_nodes or is_gone(record.folder):
            return False
        listing = await list_holders(self._client, record.name, record.namespace)
        return bool(listing.holders or listing.gaps)

    async def _release_names(self, other: Record, wanted: frozenset[str]) -> bool:
        """Delete a conflicting record if its project has no objects, files or running ``dev``.

        Return whether it was.
        """
        is_in_the_way = other.name == self._options.name or not wanted.isdisjoint(other.object_names)
        if not is_in_the_way or other.instead_of or self._is_running(other):
            return False
        if await Deployer(self._client, other.name, other.namespace).own_objects(everywhere=True):
            return False
        if await self._has_left_files(other):
            return False
        await delete_record(self._client, other)
        return True

    async def _read(self, namespace: str) -> tuple[Project, dict[str, ResourceType | None]]:
        """Read the project, and the names that it may use in ``namespace``, each with its type if that is served."""
        project = await read_project(self._options, namespace)
        mapper = await self._discovery.mapper()
        objects = [obj for obj in project.objects if (meta.namespace(obj) or namespace) == namespace]
        for source in project.sources:
            objects.append(workloads.service(f"{source.name}-localhost", {}, 1, 1))
            if not workloads.users_of(source.name, project.objects):
                objects += workloads.generate_workload(source.name, 1)
        types: dict[str, ResourceType | None] = {}
        for obj in objects:
            try:
                resource = mapper.for_kind(obj["apiVersion"], obj["kind"]).type
            except UnknownResourceError:  # its definition comes with it, or it will be refused
                resource = None
            # In a namespace that the user has chosen, `Ownership` decides whether projects share a volume.
            if not resource or (is_pruned(resource) if self._is_fixed else resource.namespaced):
                types[workloads.describe(obj)] = resource
        for name in project.contents.compose.external_claims:  # they are there to be shared
            types.pop(f"persistentvolumeclaim/{name}", None)
        return project, types | dict.fromkeys(_aliases(project), SERVICES)

    def _namesakes(self, records: Sequence[Record]) -> list[Record]:
        """Return the records with the project's name that are in the usual namespace, or would have been."""
        namesakes = [record for record in records if record.name == self._options.name]
        moved = [record for record in namesakes if record.instead_of == self._namespace and not self._is_fixed]
        usual = [*moved, *(record for record in namesakes if record.namespace == self._namespace)]
        if not self._options.for_containers or self._is_fixed:
            return usual
        # Compose has no -n, so it goes where dev was told to put this folder's project.
        return [*usual, *(record for record in namesakes if record.folder == self._folder and record not in usual)]

    def _own(self, namesakes: list[Record]) -> Record | None:
        """Return the record of this folder, or else with ``--name`` any that has the name."""
        same_folder = [record for record in namesakes if record.folder == self._folder]
        if same_folder or self._options.is_named:
            return next(iter(same_folder or reversed(namesakes)), None)
        return None

    async def _conflict(
        self, project: Project, objects: dict[str, ResourceType | None], neighbours: list[Record], own: Record | None
    ) -> str:
        """Describe the first of the project's names that is taken, or reserved by ``neighbours``; "" if none is."""
        namespace = own.namespace if own else self._namespace
        new_names = sorted(objects.keys() - (own.object_names if own else set()))
        for other in neighbours:
            if other.name == self._options.name:
                return f"the name {other.name} belongs to the project in {other.folder}"
            if taken := [name for name in new_names if name in other.object_names]:
                return f"{taken[0]} belongs to the project {other.name} in {other.folder}"
        generated = {*map(workloads.describe, project.contents.compose.objects), *_aliases(project)}
        for name in new_names:
            resource = objects[name]
            if not (live := resource and await find(self._client, resource, name.partition("/")[2], namespace)):
                continue
            if (owner := meta.labels(live).get(workloads.PROJECT_LABEL)) and owner != self._options.name:
                return f"{name} belongs to the project {owner}"
            # A manifest's object may have been applied by hand before, and can be adopted. A Compose service's was not.
            if not owner and name in generated and not (self._is_fixed or own):
                return f"{name} exists outside any project"
        return ""

    async def _free_namespace(self) -> str:
        plain = f"dev-{self._options.name}"
        if not await find(self._client, NAMESPACES, plain):
            return plain
        return f"{plain}-{hashlib.sha256(self._folder.encode()).hexdigest()[:6]}"


@contextlib.contextmanager
def running(options: DevOptions, cache: BuildCache) -> Iterator[None]:
    """Keep the project's names reserved even while it has no objects. That ends with the process, however it ends."""
    path = run_lock(cache.root.parent, options.name, path_text(options.directory))
    for directory in reversed(path.parents[:2]):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with path.open("a+b") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        yield


def _is_running(cache: BuildCache, record: Record) -> bool:
    try:
        with run_lock(cache.root.parent, record.name, record.folder).open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except BlockingIOError:
        return True
    return False


async def settle(
    client: RestClient, options: DevOptions, target: Target, cache: BuildCache, *, is_fixed: bool
) -> Target:
    """Return ``target`` with the project's namespace, and tell the user if that is one of its own."""
    folder = cache.root.parent  # only a holder of the cache's lock may write in its root, which pruning deletes
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock = LockFile(folder / "placement.lock")  # projects that start together must see each other's records
    while not lock.is_held:
        try:
            lock.acquire()
        except LockHeldError:
            await client.clock.sleep(_LOCK_POLL_SECONDS)
    with lock:
        placer = Placer(client, options, target.namespace, is_fixed=is_fixed, is_running=partial(_is_running, cache))
        record, conflict = await placer.place()
    if record.instead_of and not options.for_containers:
        reason = f", as in {record.instead_of} {conflict}" if conflict else ""
        example = to_type("get", "pods", "-n", record.namespace)
        cache.progress(f"{record.name} has a namespace of its own, {record.namespace}{reason}")
        cache.progress(f"dev finds it there; other commands need -n, as in: {example}")
    elif conflict and not record.instead_of:
        cache.progress(f"warning: a host name of {record.name} may lead to another project, as {conflict}")
    return replace(target, namespace=record.namespace)


def _before_move(namesakes: Sequence[Record], project: Project, object_names: Collection[str]) -> Record | None:
    """Return the record that a project had before its folder was moved: a like one, whose folder has gone."""
    names = frozenset(object_names)
    compose_name = project.contents.compose.name
    orphans = [record for record in namesakes if is_gone(record.folder)]
    for record in orphans:
        if names and names == record.object_names:
            return record
    alike = [one for one in orphans if one.compose_name == compose_name and one.was_moved(workload_names(names))]
    require_one_origin(alike)
    return next(iter(alike), None)


def _aliases(project: Project) -> set[str]:
    """Return the Services whose names the project uses as DNS aliases, and which would take their place."""
    aliases = {f"service/{alias.lower()}" for obj in project.objects for alias in listed_names(obj, DNS_ALIASES)}
    return aliases - set(map(workloads.describe, project.objects))


def _reference_to_own_service(project: Project, namespace: str) -> str:
    """Say where a project calls one of its Services by a name that holds only in ``namespace``; "" if nowhere."""
    own = {meta.name(obj) for obj in project.objects if obj["kind"] == SERVICES.kind}
    own |= {source.name for source in project.sources}
    host = re.compile(rf"(?<![\w-])([\w-]+)\.{re.escape(namespace)}(\.svc\b|:\d+)")
    for obj in project.objects:
        for found in host.finditer(json.dumps(obj, default=str).replace("\\n", " ").lower()):
            if found[1] in own:
                return f"{workloads.describe(obj)} names {found[0]}"
    return ""


def _refusal(conflict: str, namespace: str, options: DevOptions) -> DevError:
    if options.for_containers:
        remedy = "give the service another name, or run 'compose down' in the other project's folder"
        return DevError(f"the project cannot start in the namespace {namespace}, as {conflict}: {remedy}")
    return DevError(
        f"nothing is built for the namespace {namespace}, as {conflict}: choose another namespace with -n, "
        "or remove that project with 'dev --delete --name NAME'"
    )
