"""Runs admission with the CONNECT operation for exec, attach, port-forward and proxy requests."""

from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.admission.chain import CONNECT, AdmissionChain
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import is_true
from sextant._systems.kubernetes.apiserver.request.routes import Routes, SubresourceHandler

_OPTION_KINDS = {
    ("pods", "exec"): "PodExecOptions",
    ("pods", "attach"): "PodAttachOptions",
    ("pods", "portforward"): "PodPortForwardOptions",
    ("pods", "proxy"): "PodProxyOptions",
    ("services", "proxy"): "ServiceProxyOptions",
    ("nodes", "proxy"): "NodeProxyOptions",
}


def admit_connections(routes: Routes, admission: AdmissionChain) -> None:
    """Wrap the installed connect handlers with admission."""
    for (plural, name), kind in _OPTION_KINDS.items():
        routes.subresources["", plural, name] = partial(
            _admitted, routes.subresources["", plural, name], kind, admission
        )


async def _admitted(
    handler: SubresourceHandler,
    kind: str,
    admission: AdmissionChain,
    ctx: RequestContext,
    registered: RegisteredResource,
) -> Reply:
    options = {name: value for name, value in _options(ctx).items() if value}
    await admission.hooks(ctx, registered).admit(CONNECT, {"apiVersion": "v1", "kind": kind, **options})
    return await handler(ctx, registered)


def _options(ctx: RequestContext) -> JSONObject:
    if ctx.info.subresource == "proxy":
        return {"path": "/" + "/".join(ctx.info.parts[3:])}
    if ctx.info.subresource == "portforward":
        ports = [port for value in ctx.query.get("ports", []) for port in value.split(",")]
        if not all(port.isascii() and port.isdecimal() and len(port) <= 5 for port in ports):
            raise status.bad_request(f"ports must be numbers, not {ports}")
        return {"ports": [int(port) for port in ports]}
    implied = {"stdout": "true", "stderr": "true"} if ctx.info.subresource == "attach" else {}
    streams = {name: is_true(ctx.param(name, implied.get(name, ""))) for name in ("stdin", "stdout", "stderr", "tty")}
    return {**streams, "container": ctx.param("container"), "command": ctx.query.get("command")}
