"""What comes before and after the removal of workloads: their files, ports, volumes and images."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS, SERVICES
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.projects import (
    EXTERNAL_ANNOTATION,
    PROJECT_LABEL,
    SERVICE_ANNOTATION,
    VOLUME_ANNOTATION,
    ProjectService,
)
from sextant._tools.compose import ports
from sextant._tools.compose.cluster.anonymous import leave_dangling
from sextant._tools.compose.cluster.removal import Remover, anonymous_claims, named_claims
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.moves import FormerService, forget_volumes, read_former_services, write_former_services
from sextant._tools.compose.output import show
from sextant._tools.compose.requests import TakeDown
from sextant._tools.compose.workloads.lifecycle import application_data
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.copy_back import copy_scope
from sextant._tools.project.copy_back.fetched import FetchedFiles
from sextant._tools.project.copy_back.salvaged import SalvagedFiles
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline.external_claims import anonymous_in_use, possibly_external
from sextant._tools.project.workloads.volumes import mounted_anonymously, object_name

FILES_LEFT = (
    "the containers are removed, but files of theirs may be left on a node: mend what the warning names, and run 'down'"
    "\nTo go on without them, set SEXTANT_COPY_BACK=none"
)


class Removal:
    """The removal of some services. Between ``begin`` and ``end``, the caller deletes their workloads."""

    def __init__(self, session: Session, services: Sequence[ProjectService]) -> None:
        self._session = session
        self._services = services
        self._data = application_data(session)
        self.has_left_files = False
        """Whether some of their files that the user wants are not known to be copied. A warning has said why."""

    async def begin(self) -> None:
        session = self._session
        names = {service.name for service in self._services}
        await _fetch_files(session, self._services)
        await self._data.hand_over(lambda writer: writer.name in names)
        await Deployer(session.client, *session.place).adopt_claims()

    async def end(self) -> None:
        remover = Remover(self._session.client, *self._session.place)
        await asyncio.gather(*map(remover.wait_until_collected, self._services))
        is_copied = await self._data.copy_ended(is_removal=True)
        self.has_left_files = not is_copied and copy_scope() != "none"
        generated = [one.workload for one in self._services if SERVICE_ANNOTATION in meta.annotations(one.workload)]
        await remover.remove_addresses(set(map(meta.name, generated)))


class ProjectRemoval(Removal):
    """That of ``down``, which also ends what belongs to the whole project if no service is left."""

    def __init__(self, session: Session, services: Sequence[ProjectService], request: TakeDown) -> None:
        super().__init__(session, services)
        self._request = request
        self._salvaged = SalvagedFiles(session.client, *session.place, session.layout, partial(show, err=True))

    async def begin(self) -> None:
        await remember_ports(self._session)
        await self._salvaged.request_existing()
        await super().begin()

    async def end(self) -> None:
        await super().end()
        session = self._session
        request = self._request
        if request.services or await session.all_services() or await session.one_offs():
            await self._salvaged.collect()
        else:
            await _fetch_files(session, None)
            await application_data(session).hand_over(lambda writer: not writer.leaves_files)  # in other namespaces
            await Deployer(session.client, *session.place).prune((), everywhere=True, is_asked=True)
            await self._salvaged.collect_last()

    async def release_volumes(self) -> None:
        """Delete the volumes if that is asked for, and otherwise leave the disposable anonymous ones dangling."""
        session = self._session
        anonymous = anonymous_in_use(self._services)
        if self._request.deletes_volumes:
            await _remove_volumes(session, self._request.services, anonymous)
        else:
            await leave_dangling(session.client, *session.place, anonymous)


async def remove_leftovers(session: Session, named: Sequence[str]) -> bool:
    """Remove what a project without workloads still has of them. Return whether their files are all copied."""
    removal = ProjectRemoval(session, [], TakeDown(named, deletes_volumes=False, images=""))
    await removal.begin()
    await removal.end()
    await removal.release_volumes()
    return not removal.has_left_files


async def prepare_move(session: Session, request: TakeDown) -> None:
    """Note what containers need to go on where the workloads end, in case the next ``up`` makes containers."""
    try:
        await remember_services(session)
        if request.deletes_volumes:
            forget_volumes(session, list(request.services))
    except (OSError, RefusalError) as error:  # `down` must work on a full disk, and with a damaged file
        session.output.warn(f"containers will not get the host names and anonymous volumes of the workloads: {error}")


async def remember_services(session: Session) -> None:
    """Store the host names and anonymous volumes of the workloads, for the containers that follow them."""
    claims = await Remover(session.client, *session.place).own(PERSISTENTVOLUMECLAIMS)
    services = {}
    for service in await session.all_services():
        anonymous = mounted_anonymously(service.workload)
        uids = {meta.name(claim): meta.uid(claim) for claim in claims if meta.name(claim) in anonymous}
        hostname = service.workload["spec"]["template"]["spec"].get("hostname", "")
        is_implied = hostname == meta.name(service.workload)  # any other is the file's, which may drop it
        services[service.name] = FormerService(hostname if is_implied else "", uids)
    if services:
        write_former_services(session, read_former_services(session) | services)


async def remember_ports(session: Session) -> None:
    """Store where the workloads are published, for the containers that follow them."""
    project, namespace = session.place
    listed = await session.client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
    ports.remember(session.layout.root, namespace, project, listed["items"] or ())


async def _fetch_files(session: Session, services: Sequence[ProjectService] | None) -> None:
    """Set aside what no runtime will salvage of some services, or with None of all the project's pods."""
    uids = {meta.uid(replica.pod) for service in services or () for replica in service.replicas}
    files = FetchedFiles(session.client, *session.place, session.layout, partial(show, err=True), session.trust.confirm)
    await files.set_aside(lambda pod: services is None or meta.uid(pod) in uids)


async def remove_unused_volumes(session: Session, services: Collection[str], in_use: Collection[str]) -> None:
    """Remove the claims of ``services``, or of all. Those ``in_use`` are mounted although no pod may show it."""

    def may_remove(claim: str, name: str) -> bool:
        session.output.event("Volume", name, "Removing")
        if claim in in_use:
            session.output.event("Volume", name, "Resource is still in use")
        return claim not in in_use

    await _remove_volumes(session, services, may_remove=may_remove)


async def _remove_volumes(
    session: Session,
    services: Collection[str],
    anonymous: Collection[str] = (),
    *,
    may_remove: Callable[[str, str], bool] = lambda *_: True,
) -> None:
    remover = Remover(session.client, *session.place)
    definition = session.definition
    own = await remover.own(PERSISTENTVOLUMECLAIMS)
    claims = {meta.name(claim): claim for claim in own if meta.annotations(claim).get(EXTERNAL_ANNOTATION) != "true"}
    if definition:
        names = {name: name for name in anonymous_claims(definition, services or definition.services, claims)}
        for name in sorted(names.keys() - set(anonymous)):  # a name alone does not show that it is anonymous
            if EXTERNAL_ANNOTATION not in meta.annotations(claims[name]):
                session.output.warn(f"keeping {names.pop(name)}, which may be an external volume")
        names |= named_claims(definition, services or definition.services)
    elif services:
        session.output.warn("no volume is removed: without a Compose file, only 'down -v' of all services does that")
        return
    else:  # without its files, only the prefix tells a Compose project's own volumes
        prefix = f"{object_name(session.name)}-" if session.record and session.record.compose_name else ""
        record = session.record
        assert record is not None, "it has been deployed"
        options = DevOptions(Path(record.folder), record.name)
        external = await possibly_external(
            options, [claim["metadata"] for claim in own], anonymous, partial(show, err=True)
        )
        names = {
            name: meta.annotations(claims[name]).get(VOLUME_ANNOTATION, name)
            for name in claims.keys() - external
            if name.startswith(prefix)
        }
    chosen = sorted(name for name in names if name in claims)
    unused = [name for name in chosen if may_remove(name, names[name])]
    failures = await asyncio.gather(*(_remove_volume(session, remover, claims[name], names[name]) for name in unused))
    if any(failures):
        raise RefusalError("\n".join(filter(None, failures)))


async def _remove_volume(session: Session, remover: Remover, claim: JSONObject, name: str) -> str | None:
    """Return what has failed. As in Compose, a volume that is in use is no failure."""
    if not await remover.remove_claim(claim):
        session.output.event("Volume", name, "Resource is still in use")
        return None
    try:
        await remover.wait_until_reclaimed(claim)
    except DevError as error:  # the node goes on trying, and the name is free for a new volume
        session.output.event("Volume", name, "Removing")
        return f"volume {name}: {error}"
    session.output.event("Volume", name, "Removed")
    return None


async def remove_images(
    session: Session,
    definition: Definition,
    request: TakeDown,
    in_use: Collection[str] = (),
    last_run: Collection[tuple[str, str]] = (),
) -> None:
    """Remove the images of services, unless a container uses one, or it has a name that is not the project's.

    ``last_run`` has the service and image ID of each removed container. It may have been built with other arguments.
    """
    from sextant._shared.images.oci.reference import parse_reference

    keys = [
        key
        for key in request.services or definition.services
        if request.images == "all" or "image" not in definition.services[key]
    ]
    own = {str(parse_reference(definition.image(key))) for key in keys}
    used = {*in_use, *await _used_images(session)}
    images: dict[str, JSONObject] = {}
    names: dict[str, set[str]] = {}
    candidates = [(key, definition.node_image(key)) for key in keys]
    candidates += [(key, image_id) for key, image_id in last_run if key in keys and definition.builder_of(key)]
    for key, reference in candidates:  # before any removal, which takes all names of an image that services share
        query = {"image": {"image": reference}}
        if image := (await session.runtime.call("ImageStatus", query, "ImageService")).get("image"):
            images[image["id"]] = image
            names.setdefault(image["id"], set()).add(definition.image(key))

    async def remove_image(image: JSONObject) -> None:
        def report(status: str) -> None:
            for name in sorted(names[image["id"]]):
                session.output.event("Image", name, status)

        report("Removing")
        is_own = all(tag in own or tag.startswith("sextant.local/") for tag in image.get("repoTags") or ())
        if is_own and image["id"] not in used:
            await session.runtime.call("RemoveImage", {"image": {"image": image["id"]}}, "ImageService")
            report("Removed")
        else:
            report("Resource is still in use")

    await asyncio.gather(*map(remove_image, images.values()))


async def _used_images(session: Session) -> set[str]:
    """Return the ids of the images that any pod names."""
    specs = (pod["spec"] for pod in (await session.client.list(PODS))["items"] or ())
    names = {one["image"] for spec in specs for one in (*spec["containers"], *(spec.get("initContainers") or ()))}
    return {await session.runtime.image_id(name) for name in names}
