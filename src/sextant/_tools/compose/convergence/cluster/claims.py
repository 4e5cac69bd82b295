"""The claims of a project's volumes. The engine forgets a volume when its claim is deleted."""

from collections.abc import Collection, Sequence

from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL
from sextant._shared.kube.kinds.docker_annotations import TWIN_OF, annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION, PROJECT_LABEL, VOLUME_ANNOTATION
from sextant._tools.compose.cluster.anonymous import leave_dangling
from sextant._tools.compose.cluster.removal import Remover, anonymous_claims
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.engine.project import Container, Project, list_containers
from sextant._tools.compose.engine.volumes import claim_of, list_volumes, mounted
from sextant._tools.compose.errors import RefusalError
from sextant._tools.project.deploying.shared_claims import client_volume, list_claims, original_of


@in_session
async def has_claim(session: Session, name: str, *, is_external: bool, is_required: bool) -> bool:
    """Whether the namespace has a claim, or gets an external one from another. A required external one must be had."""
    namespace = session.place[1]
    claim = await find(session.client, PERSISTENTVOLUMECLAIMS, name, namespace)
    if claim and not is_required and TWIN_OF in meta.labels(claim):
        original = original_of(claim, await list_claims(session.client))
        if original is None or client_volume(original):  # only workloads need such a twin
            return False
    if not is_external:
        return claim is not None
    from sextant._tools.project.pipeline.external_claims import find_external, missing_external

    node = (load_settings(session.layout) or ClusterSettings()).effective_node_name
    exists = await find_external(session.client, name, namespace, node)
    if is_required and not exists:
        raise missing_external(name, namespace)
    return exists


@in_session
async def foreign_owners(session: Session, names: Collection[str]) -> dict[str, str]:
    """Return, by name, whose data the project would get with some external claims: another project's, or a client's."""
    claims = await list_claims(session.client)
    owners = {}
    for name in names:
        namesakes = [claim for claim in claims if meta.name(claim) == name]
        near = [claim for claim in namesakes if meta.namespace(claim) == session.place[1]]
        for original in filter(None, (original_of(claim, claims) for claim in near or namesakes)):
            project = meta.labels(original).get(PROJECT_LABEL)
            is_shared = annotation(original, EXTERNAL_ANNOTATION) == "true"
            if client_volume(original):
                owners[name] = "a Docker client"
            elif project and not is_shared and (project, meta.namespace(original)) != session.place:
                owners[name] = project
    return owners


def claims_in_use(project: Project) -> set[str]:
    """Return the claims that any of the engine's containers mount. A stopped one need not have a pod."""
    used = mounted(list_containers(project.engine))
    return {claim_of(project, volume) for name, volume in list_volumes(project).items() if name in used}


async def wait_for_pods(session: Session, removed: Sequence[Container]) -> None:
    """Wait until the pods of removed containers are gone, which keep their claims and images in use."""
    ids = {one.id[:12] for one in removed}
    listed = await session.client.list(PODS, session.place[1], selection=Selection(labels=CONTAINER_LABEL))
    for pod in listed["items"] or ():
        if meta.labels(pod)[CONTAINER_LABEL] in ids:
            await wait_until_gone(session.client, PODS, pod)


def release_claims(project: Project, names: Collection[str], removed: Sequence[Container]) -> None:
    """Leave the anonymous volumes of removed containers dangling, except those that ``dev`` has used."""
    unused = set(names) - claims_in_use(project)

    async def release(session: Session) -> None:
        await wait_for_pods(session, removed)
        await leave_dangling(session.client, *session.place, unused)

    in_session(release)(project)


def vacate_claim(project: Project, name: str) -> bool:
    """Leave the data of an earlier anonymous volume dangling, unless it is in use. Return whether its name is free."""

    async def vacate(session: Session) -> bool:
        await leave_dangling(session.client, *session.place, [name], spares_lasting=False)
        return await find(session.client, PERSISTENTVOLUMECLAIMS, name, session.place[1]) is None

    return name not in claims_in_use(project) and in_session(vacate)(project)


@in_session
async def renew_claims(session: Session, services: Collection[str], removed: Sequence[Container]) -> None:
    """Leave all anonymous volumes of ``services`` dangling."""
    assert session.definition is not None
    await wait_for_pods(session, removed)
    own = await Remover(session.client, *session.place).own(PERSISTENTVOLUMECLAIMS)
    names = anonymous_claims(
        session.definition, services, [meta.name(one) for one in own if VOLUME_ANNOTATION not in meta.annotations(one)]
    )
    await leave_dangling(session.client, *session.place, names, spares_lasting=False)
    for name in sorted(names):
        if await find(session.client, PERSISTENTVOLUMECLAIMS, name, session.place[1]):
            raise RefusalError(f"the volume {name} cannot be renewed, as another container uses it")
