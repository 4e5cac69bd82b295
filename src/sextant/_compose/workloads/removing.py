"""``down`` and ``rm``. A volume is removed only if that is asked for, the project has made it, and nothing uses it."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from sextant._compose import ports
from sextant._compose.definition import Definition
from sextant._compose.errors import NO_FILE, RefusalError
from sextant._compose.output import show
from sextant._compose.workloads.anonymous import leave_dangling
from sextant._compose.workloads.lifecycle import application_data, save_unkept_files, stop_in_order
from sextant._compose.workloads.removal import Remover, anonymous_claims, named_claims
from sextant._compose.workloads.session import Container, Session, confirm, containers_of
from sextant._project.builds.options import DevOptions
from sextant._project.copy_back import copy_scope
from sextant._project.copy_back.fetched import FetchedFiles
from sextant._project.copy_back.salvaged import SalvagedFiles
from sextant._project.deploying.applying import Deployer
from sextant._project.errors import DevError
from sextant._project.pipeline.external_claims import anonymous_in_use, possibly_external
from sextant._project.trust.asking import take_trust
from sextant._project.workloads.volumes import object_name
from sextant.api._projects import (
    EXTERNAL_ANNOTATION,
    PROJECT_LABEL,
    SERVICE_ANNOTATION,
    VOLUME_ANNOTATION,
    ProjectService,
    State,
)
from sextant.apimachinery import meta
from sextant.client._apply.journal import wait_until_gone
from sextant.client.resources import PERSISTENTVOLUMECLAIMS, PODS, SERVICES
from sextant.client.rest import Selection
from sextant.foundation.jsonio import JSONObject

FILES_LEFT = (
    "the containers are removed, but files of theirs may be left on a node: mend what the warning names, and run 'down'"
    "\nTo go on without them, set SEXTANT_COPY_BACK=none"
)


async def down(session: Session, flags: SimpleNamespace) -> None:
    await session.open(flags.services, wakes=True)
    if not session.definition and (flags.rmi or not (session.record or session.given_name)):
        raise RefusalError("--rmi needs a Compose file" if flags.rmi else NO_FILE)
    is_copied = True
    if session.record:
        is_copied = await take_down(session, flags)
    elif not session.definition:
        session.output.warn(f'No resource found to remove for project "{session.name}".')
    if flags.rmi and session.definition and session.is_cluster_running():
        await remove_images(session, session.definition, flags)
    if not is_copied:
        raise RefusalError(FILES_LEFT)


async def take_down(session: Session, flags: SimpleNamespace) -> bool:
    takes_orphans = flags.remove_orphans or session.is_set("COMPOSE_REMOVE_ORPHANS")

    def is_chosen(name: str) -> bool:
        return session.is_chosen(name, flags.services) or (takes_orphans and session.is_orphan(name))

    services = [service for service in await session.all_services() if is_chosen(service.name)]
    one_offs = [one for one in await session.one_offs() if is_chosen(one.service) or not flags.services]
    one_offs = [one for one in one_offs if takes_orphans or one.replica.state is State.EXITED]
    salvaged = SalvagedFiles(session.client, *session.place, session.layout, lambda line: show(line, err=True))
    await _remember_ports(session)
    await salvaged.request_existing()
    await _fetch_files(session, services)
    is_copied = await remove_containers(session, services, one_offs, flags.timeout)
    left = [service.name for service in await session.all_services()]
    left += [container.name for container in await session.one_offs()]
    if left and not flags.services:
        session.output.warn(f"{', '.join(left)} not removed: that takes --remove-orphans, or a service's --profile")
    elif not flags.services:
        await _fetch_files(session, None)
        await application_data(session).hand_over(lambda writer: not writer.leaves_files)  # in other namespaces
        await Deployer(session.client, *session.place).prune((), everywhere=True)
    await (salvaged.collect() if left or flags.services else salvaged.collect_last())
    if flags.volumes:
        await _remove_volumes(session, flags.services, anonymous_in_use(services))
    else:
        await leave_dangling(session.client, *session.place, anonymous_in_use(services))
    return is_copied


async def _remember_ports(session: Session) -> None:
    project, namespace = session.place
    listed = await session.client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
    ports.remember(session.layout.root, namespace, project, listed["items"] or ())


async def _fetch_files(session: Session, services: Sequence[ProjectService] | None) -> None:
    """Set aside what no runtime will salvage of some services, or with None of all the project's pods."""
    uids = {meta.uid(replica.pod) for service in services or () for replica in service.replicas}
    files = FetchedFiles(
        session.client, *session.place, session.layout, partial(show, err=True), take_trust({}).confirm
    )
    await files.set_aside(lambda pod: services is None or meta.uid(pod) in uids)


async def remove(session: Session, flags: SimpleNamespace) -> None:
    await session.open(flags.services, wakes=True)
    if flags.stop:
        running = await session.services(flags.services)
        await save_unkept_files(session, running)
        await stop_in_order(session, running, None)
    services = await session.services(flags.services)
    stopped = [one for one in services if all(each.state in (State.EXITED, State.CREATED) for each in one.replicas)]
    if not stopped:
        show("No stopped containers", err=True)
        return
    question = f"Going to remove {', '.join(one.name for one in containers_of(stopped))}"
    if flags.force:
        show(question)
    if flags.force or await confirm(question):
        await _fetch_files(session, stopped)
        is_copied = await remove_containers(session, stopped, [], None)
        anonymous = anonymous_in_use(stopped)
        if flags.volumes:
            await _remove_volumes(session, [service.name for service in stopped], anonymous, only=anonymous)
        else:
            await leave_dangling(session.client, *session.place, anonymous)
        if not is_copied:
            raise RefusalError(FILES_LEFT)


async def remove_containers(
    session: Session, services: Sequence[ProjectService], one_offs: Sequence[Container], grace_seconds: int | None
) -> bool:
    """Return whether all their files that the user wants are known to be copied. If not, a warning has said why."""
    remover = Remover(session.client, *session.place)

    async def remove_one_off(container: Container) -> None:
        await session.delete_pod(container.replica.pod, 1 if grace_seconds == 0 else grace_seconds)  # 0 does not wait
        await wait_until_gone(session.client, PODS, container.replica.pod)
        session.output.event("Container", container.name, "Removed")

    async def remove_service(service: ProjectService) -> None:
        session.report(service, "Removing")
        await remover.remove_containers(service, grace_seconds)
        session.report(service, "Removed")

    data = application_data(session)
    await data.hand_over(lambda writer: any(writer.name == service.name for service in services))
    await asyncio.gather(*map(remove_one_off, one_offs))
    await stop_in_order(session, services, grace_seconds)
    await Deployer(session.client, *session.place).adopt_claims()
    await asyncio.gather(*map(remove_service, services))
    is_copied = await data.copy_ended(is_removal=True)
    generated = [one.workload for one in services if SERVICE_ANNOTATION in meta.annotations(one.workload)]
    await remover.remove_addresses(set(map(meta.name, generated)))
    return is_copied or copy_scope() == "none"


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
    only: Collection[str] | None = None,
    may_remove: Callable[[str, str], bool] = lambda *_: True,
) -> None:
    remover, definition = Remover(session.client, *session.place), session.definition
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
    chosen = sorted(name for name in names if name in claims and (only is None or name in only))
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
    flags: SimpleNamespace,
    in_use: Collection[str] = (),
    last_run: Collection[tuple[str, str]] = (),
) -> None:
    """Remove the images of services, unless a container uses one, or it has a name that is not the project's.

    ``last_run`` has the service and image ID of each removed container. It may have been built with other arguments.
    """
    from sextant.images.oci.reference import parse_reference

    keys = [
        key
        for key in flags.services or definition.services
        if flags.rmi == "all" or "image" not in definition.services[key]
    ]
    own = {str(parse_reference(definition.image(key))) for key in keys}
    used = {*in_use, *await _used_images(session)}
    images: dict[str, JSONObject] = {}
    names: dict[str, set[str]] = {}
    candidates = [(key, definition.node_image(key)) for key in keys]
    candidates += [(key, image_id) for key, image_id in last_run if key in keys and definition.builder_of(key)]
    for key, reference in candidates:  # before any removal, which takes all names of an image that services share
        request = {"image": {"image": reference}}
        if image := (await session.runtime.call("ImageStatus", request, "ImageService")).get("image"):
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
