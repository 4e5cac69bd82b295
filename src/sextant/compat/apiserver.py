"""What only earlier releases' callers of the API server need."""

import ipaddress
from collections.abc import Callable, Iterable
from typing import Any

from sextant.api.strategies.declarative import UNIX_ID, present
from sextant.api.strategies.generic import Strategy
from sextant.api.strategies.required import schema_violations
from sextant.api.strategies.volumes import _POD_SOURCES, PERSISTENT_SOURCES
from sextant.apimachinery import field
from sextant.apimachinery.field import FieldError, Path
from sextant.apimachinery.status import failure
from sextant.apiserver.pki.cluster import ClusterPKI
from sextant.apiserver.request.context import RequestContext
from sextant.foundation.jsonio import JSONObject

Decode = Callable[[Any, int], Any]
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
