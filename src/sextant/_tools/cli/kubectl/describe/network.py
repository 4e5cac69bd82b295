"""``describe`` output for Services."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.cli.kubectl.describe.generic import head
from sextant._tools.cli.kubectl.describe.text import Lines

SERVICE_NAME = "kubernetes.io/service-name"
MOST_SHOWN = 3


def describe_service(lines: Lines, service: JSONObject, slices: list[JSONObject]) -> None:
    """Describe a Service, given its EndpointSlices."""
    spec = service["spec"]
    head(lines, service)
    lines.field("Selector", ",".join(f"{key}={value}" for key, value in sorted((spec.get("selector") or {}).items())))
    lines.field("Type", spec.get("type"))
    lines.field("IP Family Policy", spec.get("ipFamilyPolicy"))
    lines.field("IP Families", ",".join(spec.get("ipFamilies") or ()))
    lines.field("IP", spec.get("clusterIP") or spec.get("externalName"))
    lines.field("IPs", ",".join(spec.get("clusterIPs") or ()))
    for port in spec.get("ports") or ():
        protocol = port.get("protocol", "TCP")
        lines.field("Port", f"{port.get('name') or '<unset>'}\t{port['port']}/{protocol}")
        lines.field("TargetPort", f"{port.get('targetPort', port['port'])}/{protocol}")
        if port.get("nodePort"):
            lines.field("NodePort", f"{port.get('name') or '<unset>'}\t{port['nodePort']}/{protocol}")
        lines.field("Endpoints", _endpoints(slices, port.get("name") or ""))
    lines.field("Session Affinity", spec.get("sessionAffinity"))


def _endpoints(slices: list[JSONObject], port_name: str) -> str:
    found = [
        f"{address}:{port['port']}"
        for endpoint_slice in slices
        for port in endpoint_slice.get("ports") or ()
        if (port.get("name") or "") == port_name
        for endpoint in endpoint_slice.get("endpoints") or ()
        if (endpoint.get("conditions") or {}).get("ready", True)
        for address in endpoint["addresses"]
    ]
    more = f" + {len(found) - MOST_SHOWN} more..." if len(found) > MOST_SHOWN else ""
    return ",".join(sorted(found)[:MOST_SHOWN]) + more
