"""Strategies of kinds whose only rules are immutable fields, generation tracking and name formats."""

from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.validation import dns1035_label
from sextant._shared.kube.kinds.strategies import checks, declarative
from sextant._shared.kube.kinds.strategies.addresses import check_canonical_cidr, check_canonical_ip, repeats_family
from sextant._shared.kube.kinds.strategies.declarative import (
    PATH_SEGMENT,
    PORT,
    REQUIRED,
    SUBDOMAIN,
    Required,
    each,
    struct,
)
from sextant._shared.kube.kinds.strategies.generic import ALL_METADATA, METADATA, SPEC, Strategy
from sextant._shared.kube.kinds.strategies.resourceslices import ResourceSliceStrategy

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError
_LOWER_LABEL = declarative.text(dns1035_label)
_PARENT = struct(group=SUBDOMAIN, resource=Required(PATH_SEGMENT), name=Required(PATH_SEGMENT), namespace=PATH_SEGMENT)
_API_SERVICE = struct(
    group=SUBDOMAIN, version=Required(_LOWER_LABEL), service=struct(namespace=REQUIRED, name=REQUIRED, port=PORT)
)


class ImmutableSpecStrategy(Strategy):
    """Strategy of kinds whose spec is immutable; only the status may change."""

    immutable_fields = ("spec",)


class ServiceCIDRStrategy(Strategy):
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        blocks, path = (obj.get("spec") or {}).get("cidrs") or [], SPEC.child("cidrs")
        if not blocks:
            return [field.required(path, "at least one CIDR required")]
        errors = list(each(check_canonical_cidr)(blocks, path))
        if repeats_family(blocks):
            errors.append(field.invalid(path, blocks, "may specify no more than one IP for each IP family"))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        """Allow only a block of the second IP family to be added."""
        after, before = ((one.get("spec") or {}).get("cidrs") or [] for one in (new, old))
        if len(after) < len(before):
            return [field.immutable(SPEC.child("cidrs"), after)]
        moved = [position for position, block in enumerate(before) if after[position] != block]
        return [
            field.immutable(SPEC.child("cidrs").index(position), after[position]) for position in moved
        ] or self.check(new)


class StorageVersionMigrationStrategy(ImmutableSpecStrategy):
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        resource = struct(
            resource=Required(_LOWER_LABEL, "resource is required to be set"),
            group=partial(checks.subdomain, required=False),
        )
        return resource((obj.get("spec") or {}).get("resource") or {}, SPEC.child("resource"))


class IPAddressStrategy(Strategy):
    """Strategy of IPAddress, whose name must be an IP address in canonical form."""

    immutable_spec_fields = ("parentRef",)

    @staticmethod
    def name_check(name: str) -> list[str]:
        return [error.detail for error in check_canonical_ip(name, Path())]

    def check(self, obj: JSONObject) -> list[FieldError]:
        return struct(parentRef=Required(_PARENT))(obj.get("spec") or {}, SPEC)


class APIServiceStrategy(Strategy):
    """Strategy of APIService, whose name must be ``<version>.<group>``."""

    qualifies_finalizers = False
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec, name = obj.get("spec") or {}, meta.name(obj)
        group, version = spec.get("group") or "", spec.get("version") or ""
        errors: list[FieldError] = []
        if name != f"{version}.{group}":
            text = f'must be `spec.version+"."+spec.group`: {quote(f"{version}.{group}")}'
            errors.append(field.invalid(METADATA.child("name"), name, text))
        errors += _API_SERVICE(spec, SPEC)
        if not group and version != "v1":
            errors.append(field.required(SPEC.child("group"), "only v1 may have an empty group"))
        for key, high in (("groupPriorityMinimum", 20000), ("versionPriority", 1000)):
            value = spec.get(key) or 0
            if not 0 < value <= high:
                text = f"must be positive and less than {high}"
                errors.append(field.invalid(SPEC.child(key), value, text))
        if spec.get("service") is None:
            unused = [key for key in ("caBundle", "insecureSkipTLSVerify") if spec.get(key)]
            return errors + [
                field.invalid(SPEC.child(key), field.OMITTED, f"local APIServices may not have {key}") for key in unused
            ]
        if spec.get("insecureSkipTLSVerify") and spec.get("caBundle"):
            text = "may not be true if caBundle is present"
            errors.append(field.invalid(SPEC.child("insecureSkipTLSVerify"), value=True, detail=text))
        return errors

    @staticmethod
    def name_check(name: str) -> list[str]:
        """Validate the name. The core group's APIService is "v1.", which is not a DNS subdomain."""
        return [] if name == "v1." else Strategy.name_check(name)


_RESOURCE = "resource.k8s.io"
_NETWORKING = "networking.k8s.io"
STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("apiregistration.k8s.io", "APIService"): APIServiceStrategy,
    (_NETWORKING, "IPAddress"): IPAddressStrategy,
    (_NETWORKING, "ServiceCIDR"): ServiceCIDRStrategy,
    (_RESOURCE, "ResourceSlice"): ResourceSliceStrategy,
    ("storagemigration.k8s.io", "StorageVersionMigration"): StorageVersionMigrationStrategy,
}
