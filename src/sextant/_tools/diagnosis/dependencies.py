"""Recognizes the Services that an error message or a mounted file refers to without a full address."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.known_images import usual_ports
from sextant._tools.diagnosis.services import backends
from sextant._tools.diagnosis.snapshot import Snapshot, group

_HOST_SETTING = re.compile(
    r"""(?i)(?:host(?:name)?["']?\s?[=:]\s?["']?|server at "|connecting to |(?:redis|client)\(["'])([a-z][a-z0-9-]*)"""
)


def named_services(snapshot: Snapshot, pod: JSONObject, text: str) -> Iterator[ObjectRef]:
    """Yield the Services in the pod's namespace that ``text`` names as a host, other than the pod's own."""
    for name in dict.fromkeys(_HOST_SETTING.findall(text)):
        if (service := snapshot.get("Service", meta.namespace(pod), name)) and pod not in backends(snapshot, service):
            yield ObjectRef.of(service)


def implicated_services(snapshot: Snapshot, pod: JSONObject, error: str) -> Iterator[ObjectRef]:
    """Yield the Services that an error is probably about: it names them, or comes from their kind of client."""
    yield from named_services(snapshot, pod, error)
    for port in usual_ports(error):
        services = snapshot.derived(_by_port).get((meta.namespace(pod), port), [])
        servers = {tuple(sorted((service["spec"].get("selector") or {}).items())) for service in services}
        if len(servers) == 1 and pod not in backends(snapshot, services[0]):
            yield from map(ObjectRef.of, services)


def _by_port(snapshot: Snapshot) -> dict[tuple[str, int], list[JSONObject]]:
    services = snapshot.all("Service")
    return group(
        ((meta.namespace(one), port["port"]), one) for one in services for port in one["spec"].get("ports") or ()
    )
