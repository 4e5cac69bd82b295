"""``describe``: fetches objects with their related objects and Events, and prints them."""

from collections.abc import Awaitable, Callable

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import controller_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CORE_EVENTS, ENDPOINTSLICES, LEASES, PODS, REPLICASETS
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import Selection
from sextant._tools.cli.errors import report
from sextant._tools.cli.kubectl.describe.data import describe_config_map, describe_secret
from sextant._tools.cli.kubectl.describe.generic import describe_generic, events
from sextant._tools.cli.kubectl.describe.network import SERVICE_NAME, describe_service
from sextant._tools.cli.kubectl.describe.node import describe_node
from sextant._tools.cli.kubectl.describe.pod import describe_pod
from sextant._tools.cli.kubectl.describe.text import Lines
from sextant._tools.cli.kubectl.describe.workloads import describe_deployment, describe_workload
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import Target, refuse_names_with_selectors, resolve, scope
from sextant._tools.cli.output import show

type Form = Callable[[Lines, JSONObject], None]

FORMS: dict[tuple[str, str], Form] = {
    ("", "Pod"): describe_pod,
    ("", "ConfigMap"): describe_config_map,
    ("", "Secret"): describe_secret,
    ("apps", "ReplicaSet"): describe_workload,
    ("apps", "StatefulSet"): describe_workload,
    ("apps", "DaemonSet"): describe_workload,
    ("batch", "Job"): describe_workload,
}
SEPARATOR = "\n\n"
LEASE_NAMESPACE = "kube-node-lease"


async def describe_words(
    session: Session, words: tuple[str, ...], selection: Selection, *, all_namespaces: bool, show_events: bool
) -> int:
    """Describe the objects named in the arguments. As in kubectl, a name without an exact match is used as a prefix."""
    code, texts = exit_codes.OK, []
    targets = await resolve(session, words)
    refuse_names_with_selectors(targets, selection.labels)
    for target in targets:
        try:
            found = await _objects(session, target, selection, all_namespaces=all_namespaces)
        except StatusError as error:
            report(error)
            code = exit_codes.FAILURE
        else:
            texts += [await _describe(session, target, obj, show_events=show_events) for obj in found]
    if texts:
        show(SEPARATOR.join(texts), nl=False)
    elif code == exit_codes.OK:
        where = "" if all_namespaces else f" in {session.namespace} namespace."
        show(f"No resources found{where}", err=True)
    return code


async def _objects(session: Session, target: Target, selection: Selection, *, all_namespaces: bool) -> list[JSONObject]:
    namespace = scope(target, session.namespace, all_namespaces=all_namespaces)
    if not target.names:
        return await _listed(session, target, namespace, selection)
    found: list[JSONObject] = []
    for name in target.names:
        try:
            found.append(await session.client.get(target.type, name, namespace))
        except StatusError as error:
            if not is_not_found(error):
                raise
            every = await _listed(session, target, namespace, selection)
            similar = [obj for obj in every if obj["metadata"]["name"].startswith(name)]
            if not similar:
                raise
            found += similar
    return found


async def _listed(session: Session, target: Target, namespace: str, selection: Selection) -> list[JSONObject]:
    pages = session.client.list_pages(target.type, namespace, selection=selection)
    return [obj async for page in pages for obj in page["items"]]


async def _describe(session: Session, target: Target, obj: JSONObject, *, show_events: bool) -> str:
    obj = {"apiVersion": target.type.api_version, "kind": target.type.kind, **obj}
    lines = Lines(session.clock.now())
    key = (target.type.group, target.type.kind)
    if with_company := _COMPANY.get(key):
        await with_company(session, lines, obj)
    else:
        FORMS.get(key, describe_generic)(lines, obj)
    if show_events:
        events(lines, await _events_of(session, obj))
    return lines.text()


async def _events_of(session: Session, obj: JSONObject) -> list[JSONObject]:
    metadata = obj["metadata"]
    # A node's events carry its name for a uid, so the uid decides only among namespaced objects.
    wanted = {"name": metadata["name"], "kind": obj["kind"], "namespace": metadata.get("namespace", "")}
    if metadata.get("namespace"):
        wanted["uid"] = metadata["uid"]
    fields = ",".join(f"involvedObject.{key}={value}" for key, value in wanted.items() if value)
    listed = await session.client.list(CORE_EVENTS, metadata.get("namespace", ""), selection=Selection(fields=fields))
    return list(listed["items"])


async def _service(session: Session, lines: Lines, service: JSONObject) -> None:
    metadata = service["metadata"]
    selection = Selection(labels=f"{SERVICE_NAME}={metadata['name']}")
    listed = await session.client.list(ENDPOINTSLICES, metadata["namespace"], selection=selection)
    describe_service(lines, service, listed["items"])


async def _node(session: Session, lines: Lines, node: JSONObject) -> None:
    name = node["metadata"]["name"]
    fields = f"spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed"
    listed = await session.client.list(PODS, selection=Selection(fields=fields))
    lease = await find(session.client, LEASES, name, LEASE_NAMESPACE)
    describe_node(lines, node, listed["items"], lease)


async def _deployment(session: Session, lines: Lines, deployment: JSONObject) -> None:
    metadata = deployment["metadata"]
    selection = Selection(labels=str(selector_from_label_selector(deployment["spec"]["selector"])))
    listed = await session.client.list(REPLICASETS, metadata["namespace"], selection=selection)
    owned = [item for item in listed["items"] if (controller_of(item) or {}).get("uid") == metadata["uid"]]
    describe_deployment(lines, deployment, owned)


_COMPANY: dict[tuple[str, str], Callable[[Session, Lines, JSONObject], Awaitable[None]]] = {
    ("", "Service"): _service,
    ("", "Node"): _node,
    ("apps", "Deployment"): _deployment,
}
