"""Serves the containers, volumes and images of the nodes' Docker engines. See ``kinds.docker_inventory``.

These paths need no right of their own. Each part of an answer, and each action, takes the rights to the objects that
stand for it: pods for containers, claims for volumes, and Nodes for images, which a Node's status lists too.
"""

import asyncio
import re
from http import HTTPStatus

import msgspec
from msgspec.structs import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import (
    StatusError,
    bad_request,
    failure,
    not_found,
    page_not_found,
    service_unavailable,
    success,
)
from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE
from sextant._shared.kube.kinds.docker_inventory import (
    ACTIONS,
    GROUP,
    KUBELET_SECTION,
    VERSION,
    Container,
    Containers,
    DiskUsage,
    Image,
    Volume,
    rights_for,
)
from sextant._shared.wire.http.messages import Reply, TransportError
from sextant._systems.kubernetes.apiserver.proxy.kubelets import KubeletClients
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer, refusal
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.replies import bytes_reply
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo
from sextant._systems.kubernetes.apiserver.server import ApiServer

_LIST_SECONDS = 5.0
_WORK_SECONDS = 50.0
"""For counting files and for stopping a container. The whole request has a minute."""
_ID = re.compile(r"[0-9a-f]{64}")
_CLAIMS, _VOLUMES = "persistentvolumeclaims", "persistentvolumes"


class _Rights:
    """The rights of a request's user."""

    def __init__(self, authorizer: Authorizer, user: UserInfo) -> None:
        self._authorizer = authorizer
        self._user = user
        self._known: dict[tuple[str, str, str], bool] = {}

    async def has(self, verb: str, resource: str, namespace: str = "") -> bool:
        key = (verb, resource, namespace)
        if key not in self._known:
            self._known[key] = (await self._authorizer.authorize(self._attributes(*key))).allowed
        return self._known[key]

    async def require(self, verb: str, resource: str, namespace: str) -> None:
        if not await self.has(verb, resource, namespace):
            raise refusal(self._attributes(verb, resource, namespace), "")

    def _attributes(self, verb: str, resource: str, namespace: str) -> Attributes:
        return Attributes(self._user, verb, "", "v1", resource, "", namespace)


class DockerInventoryHandler:
    """Middleware that answers the paths of ``GROUP`` from the kubelets of the nodes that have an engine."""

    def __init__(self, server: ApiServer, kubelets: KubeletClients) -> None:
        self._server = server
        self._kubelets = kubelets

    def __call__(self, handler: ApiHandler) -> ApiHandler:
        return lambda context: self._serve(context) if _is_own(context) else handler(context)

    async def _serve(self, context: RequestContext) -> Reply:
        if unknown := sorted(context.query.keys() - {"timeout"}):
            raise bad_request(f"{GROUP} does not take the parameter {unknown[0]}")
        rights, namespace = _Rights(self._server.chain.authorizer, context.user), context.info.namespace
        answer: object
        match context.info.verb, context.info.parts:
            case "list", ("containers",):
                answer = await self._containers(rights, namespace)
            case "list", ("diskusage",):
                answer = await self._disk_usage(rights, namespace)
            case "create", ("containers", container_id, action) if namespace and action in ACTIONS:
                answer = await self._act(rights, namespace, container_id, action)
            case "delete", ("containers", container_id) if namespace:
                answer = await self._act(rights, namespace, container_id, "remove")
            case _:
                raise page_not_found()
        return bytes_reply(msgspec.json.encode(answer), "application/json")

    async def _containers(self, rights: _Rights, namespace: str) -> Containers:
        await rights.require("list", "pods", namespace)
        reports, gaps = await self._ask_all("containers", Containers, _LIST_SECONDS)
        items = [one for report in reports.values() for one in report.items if namespace in ("", one.namespace)]
        if not await rights.has("get", "secrets", ENGINE_NAMESPACE):
            items = list(map(_without_recorded_paths, items))
        return Containers(items, gaps)

    async def _disk_usage(self, rights: _Rights, namespace: str) -> DiskUsage:
        scopes = {_CLAIMS: namespace, "pods": namespace, "nodes": "", **({} if namespace else {_VOLUMES: ""})}
        allowed = {resource for resource, scope in scopes.items() if await rights.has("list", resource, scope)}
        if not allowed:
            await rights.require("list", _CLAIMS, namespace)
        reports, gaps = await self._ask_all("diskusage", DiskUsage, _WORK_SECONDS)
        usage = DiskUsage(gaps=gaps, forbidden=sorted(scopes.keys() - allowed))
        for report in reports.values():
            for volume in report.volumes:
                if namespace in ("", volume.namespace) and (_CLAIMS if volume.namespace else _VOLUMES) in allowed:
                    usage.volumes.append(await _with_known_users(volume, rights))
            if "pods" in allowed:
                usage.layers.extend(one for one in report.layers if namespace in ("", one.namespace))
            if "nodes" in allowed:
                usage.images.extend([await _with_known_users(image, rights) for image in report.images])
                usage = replace(usage, images_size=usage.images_size + report.images_size)
                so_far, added = usage.build_cache_size, report.build_cache_size
                usage = replace(usage, build_cache_size=None if so_far is None or added is None else so_far + added)
        return usage

    async def _act(self, rights: _Rights, namespace: str, container_id: str, action: str) -> JSONObject:
        for verb, resource in rights_for(action, namespace):
            await rights.require(verb, resource, namespace)
        if not _ID.fullmatch(container_id):
            raise bad_request("name a container by its whole ID")
        reports, gaps = await self._ask_all("containers", Containers, _LIST_SECONDS)
        for node, report in reports.items():
            if any((one.namespace, one.id) == (namespace, container_id) for one in report.items):
                await self._send_action(node, container_id, action)
                return success()
        raise service_unavailable(gaps[0]) if gaps else not_found(GroupResource(GROUP, "containers"), container_id)

    async def _send_action(self, node: str, container_id: str, action: str) -> None:
        kubelet = await self._kubelets.of(node)
        target = f"/{KUBELET_SECTION}/containers/{container_id}/{action}"
        try:
            response = await kubelet.transport.request("POST", target, timeout_seconds=_WORK_SECONDS)
        except TimeoutError:
            raise failure(504, "Timeout", f"the {action} has not finished yet, and goes on") from None
        except TransportError as error:
            raise service_unavailable(f"the node {node} does not answer: {error}") from error
        if response.status != HTTPStatus.OK:
            raise failure(409, "Conflict", response.body.decode(errors="replace").strip())

    async def _ask_all[Report](
        self, subject: str, report: type[Report], seconds: float
    ) -> tuple[dict[str, Report], list[str]]:
        """Return the reports by node, and a sentence about each node whose report is missing."""
        registered = self._server.registry.any_version("", "nodes")
        nodes = list(filter(_is_real, (await registered.store.list())["items"])) if registered else []
        answers = await asyncio.gather(*(self._ask(node, subject, report, seconds) for node in nodes))
        reports, gaps = {}, []
        for node, answer in zip(map(meta.name, nodes), answers, strict=True):
            if isinstance(answer, str):
                gaps.append(f"The node {node} is left out: {answer}.")
            elif answer is not None:
                reports[node] = answer
        return reports, gaps

    async def _ask[Report](
        self, node: JSONObject, subject: str, report: type[Report], seconds: float
    ) -> Report | str | None:
        """Return a node's report, or why there is none, or None if it has nothing to report."""
        conditions = (node.get("status") or {}).get("conditions") or ()
        if any((one.get("type"), one.get("status")) == ("Ready", "Unknown") for one in conditions):
            return "it has stopped reporting"
        try:
            kubelet = await self._kubelets.of(meta.name(node))
            response = await kubelet.transport.request("GET", f"/{KUBELET_SECTION}/{subject}", timeout_seconds=seconds)
            if response.status == HTTPStatus.NOT_FOUND:  # it has no containers then, but may have images
                return None if report is Containers else "it has no Docker engine, which measures the disk"
            if response.status != HTTPStatus.OK:
                return f"its engine has answered with the status {response.status}"
            return msgspec.json.decode(response.body, type=report)
        except TimeoutError:
            return "it has not answered in time"
        except StatusError, TransportError:
            return "its kubelet does not answer"
        except msgspec.DecodeError as error:
            return f"its answer cannot be decoded: {error}"


def _is_own(context: RequestContext) -> bool:
    return (context.info.group, context.info.version) == (GROUP, VERSION) and context.user.name != ANONYMOUS.name


def _is_real(node: JSONObject) -> bool:
    runtime = ((node.get("status") or {}).get("nodeInfo") or {}).get("containerRuntimeVersion") or ""
    return not runtime.startswith("simulated://")


def _without_recorded_paths(container: Container) -> Container:
    """Hide the paths of the machine that only a container's record has. A project's pods list theirs."""
    if container.namespace != ENGINE_NAMESPACE:
        return container
    mounts = [replace(one, source="") if one.type == "bind" else one for one in container.mounts]
    return replace(container, mounts=mounts)


async def _with_known_users[Used: (Volume, Image)](used: Used, rights: _Rights) -> Used:
    known = [user for user in used.users if await rights.has("list", "pods", user.namespace)]
    return replace(used, users=known, hidden_users=len(used.users) - len(known))
