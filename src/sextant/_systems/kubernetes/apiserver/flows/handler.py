"""Asks all nodes for their flows. A user gets those of the pods that they may list."""

import asyncio
from functools import partial
from urllib.parse import urlencode

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds.flows import PATH, SIMULATED, NodeRecord
from sextant._shared.wire.http.messages import Reply, TransportError
from sextant._systems.kubernetes.apiserver.flows.joining import Rights, build_report
from sextant._systems.kubernetes.apiserver.proxy.kubelets import KubeletClients
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, attributes_of, refusal
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.replies import bytes_reply
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo
from sextant._systems.kubernetes.apiserver.server import ApiServer

_NODE_SECONDS = 5.0


class FlowsHandler:
    """Middleware that answers the path of flows, which needs no right of its own."""

    def __init__(self, server: ApiServer, kubelets: KubeletClients) -> None:
        self._server = server
        self._kubelets = kubelets

    def __call__(self, handler: ApiHandler) -> ApiHandler:
        return lambda context: self._serve(context) if context.info.path == PATH else handler(context)

    async def _serve(self, context: RequestContext) -> Reply:
        user = context.user
        if context.request.method != "GET" or user.name == ANONYMOUS.name:
            raise refusal(attributes_of(context), "flows are only read, and only by authenticated users")
        namespace = context.param("namespace")
        rights = Rights(await self._readable(user, "pods"), await self._readable(user, "services"))
        if not await self._may_list(user, "pods", namespace) and (namespace or not rights.pods):
            raise refusal(_listing(user, "pods", namespace), "")
        nodes = await self._all("", "nodes")
        answers = await asyncio.gather(*(self._ask(node, namespace) for node in nodes))
        records = dict(zip(map(meta.name, nodes), answers, strict=True))
        services = await self._all("", "services")
        slices = await self._all("discovery.k8s.io", "endpointslices")
        build = partial(build_report, records, services, slices, rights, namespace, self._server.clock.now())
        return bytes_reply(msgspec.json.encode(await asyncio.to_thread(build)), "application/json")

    async def _ask(self, node: JSONObject, namespace: str) -> NodeRecord:
        status = node.get("status") or {}
        if ((status.get("nodeInfo") or {}).get("containerRuntimeVersion") or "").startswith("simulated://"):
            return NodeRecord(problem=SIMULATED, is_off=True)
        conditions = status.get("conditions") or ()
        if any((one.get("type"), one.get("status")) == ("Ready", "Unknown") for one in conditions):
            return NodeRecord(problem="it has stopped reporting")
        try:
            kubelet = await self._kubelets.of(meta.name(node))
            target = "/flows?" + urlencode({"namespace": namespace})
            response = await kubelet.transport.request("GET", target, timeout_seconds=_NODE_SECONDS)
            if response.status != 200:
                problem = f"its kubelet serves no flows (status {response.status})"
                return NodeRecord(problem=problem, is_off=response.status == 404)
            return msgspec.json.decode(response.body, type=NodeRecord)
        except StatusError, TransportError, TimeoutError:
            return NodeRecord(problem="its kubelet does not answer")
        except msgspec.DecodeError as error:
            return NodeRecord(problem=f"its answer cannot be decoded: {error}")

    async def _readable(self, user: UserInfo, resource: str) -> dict[str, float]:
        """Return the namespaces in which the user may list ``resource``, with the time of their creation."""
        return {
            meta.name(namespace): meta.parse_rfc3339(namespace["metadata"]["creationTimestamp"])
            for namespace in await self._all("", "namespaces")
            if await self._may_list(user, resource, meta.name(namespace))
        }

    async def _may_list(self, user: UserInfo, resource: str, namespace: str) -> bool:
        return (await self._server.chain.authorizer.authorize(_listing(user, resource, namespace))).allowed

    async def _all(self, group: str, plural: str) -> list[JSONObject]:
        registered = self._server.registry.any_version(group, plural)
        return list((await registered.store.list())["items"]) if registered else []


def _listing(user: UserInfo, resource: str, namespace: str) -> Attributes:
    return Attributes(user, "list", "", "v1", resource, "", namespace, "")
