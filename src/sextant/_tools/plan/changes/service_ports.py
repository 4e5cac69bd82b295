"""The ports of Services that a client-side merge fails to write, because two of them have the same number."""

from collections.abc import Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import SERVICES
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.changes.front import Front
from sextant._tools.plan.report import Entry

_CAUSE = "A client-side merge tells ports apart by their numbers alone. Apply it on the server side, or replace it."


def unmerged_ports(front: Front, manifests: Iterable[JSONObject]) -> Iterator[Entry]:
    """Yield a note for each applied Service that does not end with the ports of its manifest."""
    for manifest in (one for one in manifests if (one["apiVersion"], one["kind"]) == ("v1", "Service")):
        ref = ObjectRef("Service", meta.namespace(manifest) or front.namespace, meta.name(manifest))
        live = front.copy.cluster.mirror.get(SERVICES, ref.namespace, ref.name)
        if not live or ref not in front.named:  # a selector may have left it out
            continue
        declared = _ports(manifest)
        actual = _ports(live)
        numbers = [number for number, _ in declared]
        shared = (key for key in declared if numbers.count(key[0]) > 1)
        if missed := [f"{key[0]}/{key[1]}" for key in shared if actual.get(key) != declared[key]]:
            yield Entry(
                "endpoints", ref, f"its port {listing(missed)} does not become what the manifest says", (_CAUSE,)
            )


def _ports(service: JSONObject) -> dict[tuple[str, str], tuple[str, str]]:
    """Return the name and the target of each port, by its number and protocol."""
    ports = {}
    for port in (service.get("spec") or {}).get("ports") or ():
        key = str(port.get("port")), port.get("protocol") or "TCP"
        ports[key] = port.get("name") or "", str(port.get("targetPort") or port.get("port"))
    return ports
