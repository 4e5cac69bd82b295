"""An Ingress sends plain HTTP to a port that serves TLS."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.services import Route, backend_samples, routes, service_port, target_port
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl

_TLS_PORTS = (443, 8443, 9443)
_TLS = re.compile(r"(?i)\b(https|grpcs|wss|tls|ssl)\b")
_ABOUT_BACKEND = re.compile(r"(?i)backend|protocol|scheme|passthrough|upstream|ssl-services|server-ssl")
_POLICIES = ("DestinationRule", "BackendTLSPolicy")
_CLASSES = ("istio", "nginx")
"""Those whose controllers use plain HTTP unless told otherwise. Others infer TLS from a port's name or number."""


def suspects(snapshot: Snapshot) -> Iterator[tuple[Route, JSONObject, int]]:
    """Yield each route that is not told to use TLS, with a pod and its port whose name or number suggests TLS."""
    for route in snapshot.derived(routes):
        service = snapshot.find(route.service)
        port = service_port(service, route.port) if service else None
        if not service or not port or not _is_plain(snapshot, route, service, port):
            continue
        for pod in backend_samples(snapshot, service)[:1]:
            number = target_port(pod, port)
            is_named = _TLS.search(f"{port.get('name', '')} {port.get('targetPort', '')}")
            if number and (is_named or number in _TLS_PORTS or port["port"] in _TLS_PORTS):
                yield route, pod, number


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for route, pod, number in suspects(snapshot):
        ref = ObjectRef.of(pod)
        owner = ObjectRef.of(route.owner)
        if (ref, number) in snapshot.tls_ports:
            cause = f"it sends plain HTTP to {route.service}, whose pods serve TLS on port {number}"
            step = (
                "Turn TLS off in the application, or give the Ingress the annotation "
                f"nginx.ingress.kubernetes.io/backend-protocol: HTTPS: {kubectl('edit', owner)}"
            )
            evidence = Evidence("connection", f"pod {ref.name} answered over HTTPS on its port {number}", ref)
            yield Finding(owner, cause, step, (evidence,), (route.service,))


def _is_plain(snapshot: Snapshot, route: Route, service: JSONObject, port: JSONObject) -> bool:
    if route.owner["kind"] != "Ingress" or route.owner["spec"].get("ingressClassName") not in _CLASSES:
        return False
    annotations = (*meta.annotations(route.owner), *meta.annotations(service))
    has_policy = any(snapshot.all(kind) for kind in _POLICIES)
    return not (has_policy or port.get("appProtocol") or any(map(_ABOUT_BACKEND.search, annotations)))
