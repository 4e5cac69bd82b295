"""Finds out whether build code could push past the node's limit, to a Sextant registry that has no login."""

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.remote.auth import request_headers
from sextant._shared.images.remote.hosts import default_host
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.images.remote.schemes import with_scheme
from sextant._shared.kube.client.resources import NAMESPACES
from sextant._shared.kube.kinds.hostports import REGISTRY_ANNOTATION
from sextant._shared.wire.egress import OPEN_REGISTRY_HEADER
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.dev.delivery.manifests import Flow, manifest
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.review import Concern, mappings_in


async def open_registry_concerns(flow: Flow, documents: list[JSONObject], say: Progress) -> list[Concern]:
    """Return a concern that needs approval if runs could push to any repository.

    Raises:
        DevError: the registry would refuse all of their pushes.

    """
    registry = flow.image.partition("/")[0]
    try:
        causes = await _ask_registry(registry)
    except TransportError as problem:
        say(f"warning: it is unknown whether {registry} lets build code push to other repositories: {problem}")
        return []
    if not causes:
        return []
    is_lifted = any(mapping.get(REGISTRY_ANNOTATION) == "" for mapping in mappings_in(documents))
    if "tls" in causes and flow.push_limit and not is_lifted:
        raise DevError(
            f"the registry {registry} has TLS and no login, so runs cannot be kept to their own repository: "
            f'start it without TLS or with --htpasswd, or set {REGISTRY_ANNOTATION} to "" in triggers.yaml'
        )
    reason = f"runs build code that can overwrite any image in {registry}, unless that registry gets --htpasswd"
    namespace = manifest(NAMESPACES, flow.namespace, "", registry=registry)  # an approval is of this registry alone
    return [Concern(namespace, reason, needs_approval=True)]


async def _ask_registry(registry: str) -> list[str]:
    """Return the words of its ``OPEN_REGISTRY_HEADER``. No login is sent, so any scheme and certificate will do."""
    clock = SystemClock()
    server = await with_scheme(default_host(registry, plain_http=True), clock, None)
    http = RegistryHttp(server, clock, silence=server.dial_seconds)
    try:
        reply = await http.send("GET", f"{server.origin}/v2/", request_headers((), ()))
        await reply.close()
        return reply.headers.get(OPEN_REGISTRY_HEADER).split()
    finally:
        await http.close()
