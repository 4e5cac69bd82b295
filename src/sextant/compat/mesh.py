"""What only earlier releases' callers of the mesh need."""

from collections.abc import Iterable, Sequence

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.model.ingress import ingresses_of
from sextant.mesh.model.push_context import World
from sextant.mesh.model.workloads import Workload
from sextant.mesh.xds.messages import _PREFIX, frame_delta_response

REMEMBERED_REQUESTS, REMEMBERED_REQUEST_BYTES = 64, 256 << 10


def encode_delta_response(type_url: str, nonce: str, entries: Iterable[bytes], removed: Sequence[str] = ()) -> bytes:
    return frame_delta_response(type_url, nonce, entries, removed)[_PREFIX.size :]


def ingress_certificates(world: World, proxy: Workload) -> list[JSONMapping]:
    entries = (entry for ingress in ingresses_of(world, proxy) for entry in ingress.spec.get("tls") or ())
    return [entry for entry in entries if entry.get("secretName")]
