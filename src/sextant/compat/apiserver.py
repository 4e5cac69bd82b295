"""What only earlier releases' callers of the API server need."""

import ipaddress
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import orjson

from sextant.api.strategies.declarative import UNIX_ID, present
from sextant.api.strategies.generic import Strategy
from sextant.api.strategies.required import schema_violations
from sextant.api.strategies.volumes import _POD_SOURCES, PERSISTENT_SOURCES
from sextant.apimachinery import field, meta
from sextant.apimachinery.field import OMITTED, TOO_FEW, FieldError, Path, _of
from sextant.apimachinery.gvk import GroupResource, format_api_version
from sextant.apimachinery.status import StatusError, _of_resource, failure
from sextant.apimachinery.table import _DAY, _HOUR, _MINUTE
from sextant.apiserver.cache.reader import ListResult
from sextant.apiserver.handlers._lists import empty_list
from sextant.apiserver.handlers.read import _table
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.persistence.encoded import StoredObject, without_type
from sextant.apiserver.pki.cluster import ClusterPKI
from sextant.apiserver.request.context import RequestContext
from sextant.apiserver.request.negotiation import ResponseFormat, document_reply
from sextant.foundation.go.quoting import quote
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import Response

Decode = Callable[[Any, int], Any]
ROWS_AT_ONCE = 100
CEL_WARNING = "x-kubernetes-validations: CEL rules are stored but not evaluated by this server"
CONVERSION_UNSUPPORTED = (
    "conversion webhooks are not called by this server: versions are converted as with the strategy None "
    "(apiVersion is rewritten)"
)


async def not_implemented(_self: object, context: RequestContext, _registered: object) -> None:
    raise failure(501, "NotImplemented", f"pods/{context.info.subresource} is not implemented by this server")


def is_network(value: str) -> bool:
    try:
        ipaddress.ip_network(value, strict=False)
    except ValueError:
        return False
    return "/" in value


def check_ids(context: JSONObject, names: Iterable[str], path: Path) -> list[FieldError]:
    return [error for name in present(context, names) for error in UNIX_ID(context[name], path.child(name))]


class SpecGenerationStrategy(Strategy):
    generation_fields = ("spec",)


def check_csi_source(source: JSONObject, path: Path) -> list[FieldError]:
    """Check the CSI source of a PersistentVolume."""
    return list(PERSISTENT_SOURCES["csi"](source, path))


def missing_fields(definition: str, obj: JSONObject) -> list[FieldError]:
    return [error for error in schema_violations(definition, obj) if error.type == field.REQUIRED]


def check_volume_source(kind: str, source: JSONObject, path: Path) -> list[FieldError]:
    return list(_POD_SOURCES[kind](source, path)) if kind in _POD_SOURCES else []


def rotate_authority(self: ClusterPKI, *, keeps_former: bool = True) -> None:
    """Rotate the CA's key. Leaf certificates are reissued when they are next requested.

    With ``keeps_former``, certificates of the former authority stay trusted until the next rotation.
    """
    former = self.authority().certificate_pem
    self._authority = self._make_authority("ca", "kubernetes", former)
    if not keeps_former:
        self._write(self.ca_file, self._authority.certificate_pem, 0o644)


def too_few(path: Path | str, actual: int, minimum: int) -> FieldError:
    unit = "item" if minimum == 1 else "items"
    return FieldError(TOO_FEW, _of(path), actual if actual >= 0 else OMITTED, f"must have at least {minimum} {unit}")


@dataclass(frozen=True, slots=True)
class GroupVersionResource:
    group: str
    version: str
    resource: str

    @property
    def api_version(self) -> str:
        return format_api_version(self.group, self.version)

    @property
    def group_resource(self) -> GroupResource:
        return GroupResource(self.group, self.resource)

    def __str__(self) -> str:
        return f"{self.group}/{self.version}, Resource={self.resource}"


def generate_name_conflict(group_resource: GroupResource, name: str, retry_after: int = 1) -> StatusError:
    cause = "already exists, the server was not able to generate a unique name for the object"
    details = _of_resource(group_resource, name) | {"retryAfterSeconds": retry_after}
    return failure(409, "AlreadyExists", f"{group_resource} {quote(name)} {cause}", details)


def server_timeout(group_resource: GroupResource, operation: str, retry_after: int = 0) -> StatusError:
    text = f"The {operation} operation against {group_resource} could not be completed at this time, please try again."
    details = _of_resource(group_resource, operation) | {"retryAfterSeconds": retry_after}
    return failure(500, "ServerTimeout", text, details)


def short_human_duration(seconds: float) -> str:
    """Return an age in one unit: ``45s``, ``3m``, ``4h``, ``5d``, ``2y``."""
    if seconds <= -2:
        return "<invalid>"
    total = max(int(seconds), 0)
    for size, unit, limit in ((1, "s", _MINUTE), (_MINUTE, "m", _HOUR), (_HOUR, "h", _DAY), (_DAY, "d", 365 * _DAY)):
        if total < limit:
            return f"{total // size}{unit}"
    return f"{total // (365 * _DAY)}y"


def list_bytes(registered: RegisteredResource, listed: ListResult, *, is_bare: bool = False) -> bytes:
    """Encode a List as JSON. With ``is_bare``, the items omit apiVersion and kind."""
    texts = (item.json(registered.api_version) for item in listed.items)
    items = [orjson.Fragment(without_type(text) if is_bare else text) for text in texts]
    return orjson.dumps(empty_list(registered, listed.metadata(), ResponseFormat()) | {"items": items}) + b"\n"


async def transformed_list(
    ctx: RequestContext,
    registered: RegisteredResource,
    items: list[JSONObject],
    list_metadata: JSONObject,
    accepted: ResponseFormat,
) -> Response:
    if accepted.transform == "Table":
        return document_reply(ctx, _table(ctx, registered, items, list_metadata, accepted), accepted)
    if accepted.transform:
        items = [meta.partial_object_metadata(item) for item in items]
    return document_reply(ctx, empty_list(registered, list_metadata, accepted) | {"items": items}, accepted)


def is_like(self: ResponseFormat, other: ResponseFormat) -> bool:
    return (self.transform, self.version) == (other.transform, other.version)


def forget_encodings(_self: StoredObject) -> None:
    """Do nothing: an object holds no encodings."""
