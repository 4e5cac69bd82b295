"""The pod log, exec, attach and portforward subresources, and the pod, service and node proxies."""

from dataclasses import replace
from urllib.parse import quote, urlencode

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import (
    StatusError,
    bad_request,
    method_not_supported,
    not_found,
    service_unavailable,
)
from sextant._shared.kube.kinds.docker_inventory import GROUP as DOCKER_GROUP
from sextant._shared.kube.kinds.docker_inventory import KUBELET_SECTION as DOCKER_SECTION
from sextant._shared.wire.egress import denial_reason, parse_address
from sextant._shared.wire.http.messages import Reply, Response
from sextant._shared.wire.urls import build_url, is_ip_address, join_host_port
from sextant._systems.kubernetes.apiserver.objects.lookup import ObjectLookup
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.proxy.kubelets import Kubelet, KubeletClients
from sextant._systems.kubernetes.apiserver.proxy.passthrough import forward, forward_page, forward_upgrade
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer, attributes_of, refusal
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import is_true
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.subresources.logsocket import as_websocket

_PODS = GroupResource("", "pods")
_FINISHED = frozenset({"Succeeded", "Failed"})
_LOG_PARAMETERS = ("follow", "previous", "sinceSeconds", "sinceTime", "timestamps", "tailLines", "limitBytes", "stream")
_OWN_LOG_PARAMETERS = ("allRuns", "onlyNew")
# How exec and attach call their streams here, and how a kubelet does.
_STREAMS = {"stdin": "input", "stdout": "output", "stderr": "error", "tty": "tty"}


class StreamHandlers:
    """Finds the node of a pod and passes the request on to its kubelet."""

    def __init__(self, objects: ObjectLookup, kubelets: KubeletClients, authorizer: Authorizer) -> None:
        self._objects = objects
        self._kubelets = kubelets
        self._authorizer = authorizer

    def install(self, routes: Routes) -> None:
        routes.subresources |= {
            ("", "pods", "log"): self.log,
            ("", "pods", "exec"): self.execute,
            ("", "pods", "attach"): self.execute,
            ("", "pods", "portforward"): self.port_forward,
            ("", "pods", "proxy"): self.pod_proxy,
            ("", "services", "proxy"): self.service_proxy,
            ("", "nodes", "proxy"): self.node_proxy,
        }

    async def log(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        if context.info.verb != "get":
            raise method_not_supported(_PODS, context.info.verb)
        pod = await self._pod(context)
        container = choose_container(pod, context.param("container"))
        if not _node_of(pod):
            return Response(200, [("content-type", "text/plain")], b"")
        names = (*_LOG_PARAMETERS, *_OWN_LOG_PARAMETERS)
        query = [(name, context.param(name)) for name in names if context.param(name)]
        kubelet = await self._kubelet(pod)
        target = _target("containerLogs", pod, container, query)
        reply = await forward(context, kubelet, target, checked=True, refuse_redirects=True)
        assert isinstance(reply, Response)
        reply.headers = [item for item in reply.headers if item[0] != "content-type"]
        reply.headers.append(("content-type", "text/plain"))
        return as_websocket(context.request, reply) if context.request.is_websocket and reply.status == 200 else reply

    async def execute(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        """Serve exec and attach."""
        await self._require_create(context)
        verb, pod = context.info.subresource, await self._pod(context)
        _require_running(pod, verb)
        container = choose_container(pod, context.param("container"))
        query = [
            (kubelet_name, "1")
            for name, kubelet_name in _STREAMS.items()
            if is_true(context.param(name, "true" if name in {"stdout", "stderr"} and verb == "attach" else ""))
        ]
        if verb == "exec":
            commands = context.query.get("command", [])
            if not commands:
                raise bad_request("you must specify at least one command for the container")
            query += [("command", part) for part in commands]
        kubelet = await self._kubelet(pod)
        return await forward_upgrade(context, kubelet, _target(verb, pod, container, query))

    async def port_forward(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        await self._require_create(context)
        pod = await self._pod(context)
        _require_running(pod, "portforward")
        query = [("port", port) for value in context.query.get("ports", []) for port in value.split(",")]
        kubelet = await self._kubelet(pod)
        return await forward_upgrade(context, kubelet, _target("portForward", pod, "", query))

    async def node_proxy(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        if context.request.headers.get("upgrade") and context.info.verb == "get":
            # A kubelet's exec is a GET, too; "get" on nodes/proxy is given to those who read metrics.
            await self._require_create(context)
        section, namespace, pod, *_ = (*filter(None, context.info.parts[3:]), "", "", "")
        if section == "containerLogs":
            asked = attributes_of(context)
            await self._require(replace(asked, resource="pods", subresource="log", namespace=namespace, name=pod))
        if section == DOCKER_SECTION:  # the kubelet would take the request for one that has been authorized
            raise refusal(attributes_of(context), f"containers are reached through the API group {DOCKER_GROUP}")
        if section == "flows":  # those of all the node's pods
            await self._require(replace(attributes_of(context), verb="list", resource="pods", subresource="", name=""))
        name = context.info.name.partition(":")[0]
        kubelet = await self._kubelets.of(name)
        return await self._proxy(context, kubelet)

    async def pod_proxy(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        scheme, name, port = split_proxy_name(context.info.name)
        pod = await self._objects.find("", "pods", context.info.namespace, name)
        if pod is None:
            raise not_found(_PODS, name)
        address = (pod.get("status") or {}).get("podIP")
        if not address:
            raise bad_request("address not allowed")
        return await self._dial(context, scheme, address, port or _first_port(pod))

    async def service_proxy(self, context: RequestContext, _registered: RegisteredResource) -> Reply:
        scheme, name, port = split_proxy_name(context.info.name)
        namespace = context.info.namespace
        service = await self._objects.find("", "services", namespace, name)
        if service is None:
            raise not_found(GroupResource("", "services"), name)
        port_name = _service_port(service, port)
        endpoints = await self._objects.find("", "endpoints", namespace, name)
        for subset in (endpoints or {}).get("subsets") or []:
            numbers = {item.get("name", ""): item.get("port") for item in subset.get("ports") or []}
            if port_name in numbers and subset.get("addresses"):
                return await self._dial(context, scheme, subset["addresses"][0]["ip"], str(numbers[port_name]))
        raise service_unavailable(f'no endpoints available for service "{name}"')

    async def _require_create(self, context: RequestContext) -> None:
        """Require the "create" verb for a WebSocket GET, so that read access to pods does not allow exec.

        Raises:
            StatusError: 403, or 405 for an unsupported method.

        """
        if context.info.verb == "create":
            return
        if context.info.verb != "get":
            raise method_not_supported(_PODS, context.info.verb)
        await self._require(replace(attributes_of(context), verb="create"))

    async def _require(self, wanted: Attributes) -> None:
        decision = await self._authorizer.authorize(wanted)
        if not decision.allowed:
            raise refusal(wanted, decision.reason)

    async def _dial(self, context: RequestContext, scheme: str, host: str, port: str) -> Reply:
        if not is_proxyable(host):
            raise bad_request("address not allowed")
        if not (port.isascii() and port.isdecimal() and 0 < int(port) < 1 << 16):
            # A port ends up in a URL: "x@192.0.2.1" there would name another host.
            raise bad_request(f'invalid port "{port}": must be a number between 1 and 65535')
        url = build_url(scheme, join_host_port(host, port))
        return await self._proxy(context, await self._kubelets.backend(url))

    async def _proxy(self, context: RequestContext, upstream: Kubelet) -> Reply:
        rest = "/".join(quote(part, safe="~") for part in context.info.parts[3:])
        if context.request.path.endswith("/") and rest:
            rest += "/"
        request = context.request
        query = f"?{request.raw_query}" if request.raw_query else ""
        if request.headers.get("upgrade"):
            return await forward_upgrade(context, upstream, f"/{rest}{query}")
        if not rest and not request.path.endswith("/") and request.method in {"GET", "HEAD"}:
            # Relative links of the page that comes would lead beside the proxy.
            return Response(301, [("location", f"{request.path}/{query}")], b"")
        segments = request.path.strip("/").split("/")
        prefix = "/" + "/".join(segments[: len(segments) - len(context.info.parts) + 3])
        return await forward_page(context, upstream, f"/{rest}{query}", prefix)

    async def _pod(self, context: RequestContext) -> JSONObject:
        pod = await self._objects.find("", "pods", context.info.namespace, context.info.name)
        if pod is None:
            raise not_found(_PODS, context.info.name)
        return pod

    async def _kubelet(self, pod: JSONObject) -> Kubelet:
        node = _node_of(pod)
        if not node:
            raise bad_request(f"pod {meta.name(pod)} does not have a host assigned")
        return await self._kubelets.of(node)


def is_proxyable(host: str) -> bool:
    """Whether the API server may proxy to an IP address taken from an object.

    Addresses that the egress policy denies by default are not allowed.
    """
    if not is_ip_address(host):  # no name, and no spelling that a resolver could read otherwise
        return False
    address = parse_address(host)
    return address is not None and not denial_reason(address)


def _node_of(pod: JSONObject) -> str:
    return str((pod.get("spec") or {}).get("nodeName") or "")


def _target(verb: str, pod: JSONObject, container: str, query: list[tuple[str, str]]) -> str:
    path = "/".join(quote(part, safe="") for part in (verb, meta.namespace(pod), meta.name(pod), container) if part)
    return f"/{path}?{urlencode(query)}" if query else f"/{path}"


def _require_running(pod: JSONObject, verb: str) -> None:
    phase = (pod.get("status") or {}).get("phase", "")
    if phase in _FINISHED:
        action = {"exec": "exec into", "attach": "attach to"}.get(verb, "forward a port of")
        raise bad_request(f"cannot {action} a container in a completed pod; current phase is {phase}")


def choose_container(pod: JSONObject, wanted: str) -> str:
    """Return the name of the container for a log, exec or attach request: ``wanted``, or else the pod's only one.

    Raises:
        StatusError: 400, the pod has no container named ``wanted``, or it is empty and the pod has several.

    """
    spec, name = pod.get("spec") or {}, meta.name(pod)
    groups = {
        "containers": [item["name"] for item in spec.get("containers") or []],
        "init containers": [item["name"] for item in spec.get("initContainers") or []],
        "ephemeral containers": [item["name"] for item in spec.get("ephemeralContainers") or []],
    }
    if wanted:
        if not any(wanted in names for names in groups.values()):
            raise bad_request(f"container {wanted} is not valid for pod {name}")
        return wanted
    choices = groups["containers"]
    if len(choices) == 1:
        return str(choices[0])
    text = f"a container name must be specified for pod {name}, choose one of: [{' '.join(choices)}]"
    if groups["init containers"]:
        text += f" or one of the init containers: [{' '.join(groups['init containers'])}]"
    raise bad_request(text)


def split_proxy_name(name: str) -> tuple[str, str, str]:
    """Split a proxy request's ``[scheme:]name[:port]`` into scheme, name and port; the defaults are "http" and "".

    Raises:
        StatusError: 400, it is malformed.

    """
    parts = name.split(":")
    if len(parts) == 1:
        return "http", parts[0], ""
    if len(parts) == 2:
        return "http", parts[0], parts[1]
    if len(parts) == 3 and parts[0] in {"", "http", "https"}:
        return parts[0] or "http", parts[1], parts[2]
    raise _invalid_name(name)


def _invalid_name(name: str) -> StatusError:
    return bad_request(f'invalid proxy request "{name}": expected [https:]name[:port]')


def _first_port(pod: JSONObject) -> str:
    for container in (pod.get("spec") or {}).get("containers") or []:
        for port in container.get("ports") or []:
            return str(port["containerPort"])
    return "80"


def _service_port(service: JSONObject, wanted: str) -> str:
    """Resolve a service port, given by name or number, to its name. The default is the service's only port."""
    ports = (service.get("spec") or {}).get("ports") or []
    for port in ports:
        if wanted in {port.get("name", ""), str(port.get("port"))} or (not wanted and len(ports) == 1):
            return str(port.get("name", ""))
    raise service_unavailable(f'no service port "{wanted}" found for service "{meta.name(service)}"')
