"""What the mesh's writers of API objects share: their field manager, the errors to expect, and manifests."""

from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.wire.http.messages import TransportError

FIELD_MANAGER: Final = "sextant-mesh"
API_ERRORS: Final = (StatusError, TransportError, OSError)


def manifest(resource: ResourceType, fields: JSONObject) -> JSONObject:
    return {"apiVersion": resource.api_version, "kind": resource.kind, **fields}
