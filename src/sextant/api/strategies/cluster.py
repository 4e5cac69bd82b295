"""Strategies of Namespace, Node, volumes, claims, ResourceQuota and LimitRange."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from sextant.api.strategies import checks
from sextant.api.strategies.claims import VOLUME_MODES, check_access_modes, check_claim_spec
from sextant.api.strategies.events import EventStrategy  # noqa: F401 - released here
from sextant.api.strategies.generic import SPEC, Strategy, unchanged
from sextant.api.strategies.resources import check_amount, resource_name
from sextant.api.strategies.scheduling import check_node_selector
from sextant.api.strategies.storage import check_csi_source
from sextant.api.strategies.volumes import check_volume_source
from sextant.apimachinery import field
from sextant.apimachinery.field import Path
from sextant.apimachinery.validation import dns1123_label, invalid_each, label_value, qualified_name

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError
    from sextant.foundation.jsonio import JSONObject

_FINALIZER = "kubernetes"
_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_RECLAIM = ("Delete", "Recycle", "Retain")
# Fields of a persistent volume's spec that are not its source.
_VOLUME_FIELDS = frozenset(
    {
        "accessModes",
        "capacity",
        "claimRef",
        "mountOptions",
        "nodeAffinity",
        "persistentVolumeReclaimPolicy",
        "storageClassName",
        "volumeAttributesClassName",
        "volumeMode",
    }
)
_NODE_TEXT = (
    "node updates may only change labels, taints, or capacity (or configSource, if the DynamicKubeletConfig feature "
    "gate is enabled)"
)
_CLAIM_TEXT = (
    "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"
)
_SOURCE_TEXT = "spec.persistentvolumesource is immutable after creation"
_SCOPES = (
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
)
_LIMIT_KINDS = ("Container", "PersistentVolumeClaim", "Pod")


class NamespaceStrategy(Strategy):
    name_check = staticmethod(dns1123_label)

    def prepare_create(self, obj: JSONObject) -> None:
        obj["status"] = {"phase": "Active"}
        finalizers = obj.setdefault("spec", {}).setdefault("finalizers", [])
        if _FINALIZER not in finalizers:
            finalizers.append(_FINALIZER)

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        """Preserve ``spec.finalizers``, which only the finalize subresource may change."""
        super().prepare_update(new, old)
        new.setdefault("spec", {})["finalizers"] = list((old.get("spec") or {}).get("finalizers") or [])

    def prepare_finalize(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_update(new, old)

    def check(self, obj: JSONObject) -> list[FieldError]:
        return [
            error
            for i, name in enumerate((obj.get("spec") or {}).get("finalizers") or [])
            for error in invalid_each(SPEC.child("finalizers").index(i), name, qualified_name(name))
        ]

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        name = (obj.get("metadata") or {}).get("name") or ""
        return {"name": name, "status.phase": (obj.get("status") or {}).get("phase") or ""}


class NodeStrategy(Strategy):
    creates_status = True

    def prepare_create(self, obj: JSONObject) -> None:
        """Do nothing, so that a new Node keeps its status: kubelets send it when they register."""

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        for taint, path in checks.items(spec, "taints", SPEC):
            errors += check_taint(taint, path)
        errors += checks.duplicates(
            (path, (taint.get("key"), taint.get("effect"))) for taint, path in checks.items(spec, "taints", SPEC)
        )
        for i, network in enumerate(spec.get("podCIDRs") or []):
            if not checks.is_network(network):
                path = SPEC.child("podCIDRs").index(i)
                errors.append(
                    field.invalid(path, network, "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")
                )
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors = self.check(new)
        if before.get("podCIDRs") and after.get("podCIDRs") != before["podCIDRs"]:
            text = 'node updates may not change podCIDR except from "" to valid'
            errors.append(field.forbidden(SPEC.child("podCIDRs"), text))
        if before.get("providerID") and after.get("providerID") != before["providerID"]:
            text = 'node updates may not change providerID except from "" to valid'
            errors.append(field.forbidden(SPEC.child("providerID"), text))
        rest = set(after) | set(before)
        changed = any(after.get(n) != before.get(n) for n in rest & {"externalID", "configSource"})
        return [*errors, field.forbidden(SPEC, _NODE_TEXT)] if changed else errors

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"spec.unschedulable": "true" if (obj.get("spec") or {}).get("unschedulable") else "false"}


def check_taint(taint: JSONObject, path: Path) -> list[FieldError]:
    key, value = taint.get("key") or "", taint.get("value") or ""
    errors = invalid_each(path.child("key"), key, qualified_name(key))
    errors += invalid_each(path.child("value"), value, label_value(value)) if value else []
    return errors + checks.one_of(taint.get("effect"), _EFFECTS, path.child("effect"))


class PersistentVolumeStrategy(Strategy):
    new_status: ClassVar[JSONObject] = {"phase": "Pending"}

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = check_access_modes(spec, "")
        if not spec.get("capacity"):
            errors.append(field.required(SPEC.child("capacity"), ""))
        elif "storage" not in spec["capacity"]:
            errors.append(field.not_supported(SPEC.child("capacity"), spec["capacity"], ("storage",)))
        errors += checks.one_of(
            spec.get("persistentVolumeReclaimPolicy"), _RECLAIM, SPEC.child("persistentVolumeReclaimPolicy")
        )
        errors += checks.one_of(spec.get("volumeMode"), VOLUME_MODES, SPEC.child("volumeMode"), required=False)
        errors += checks.subdomain(spec.get("storageClassName"), SPEC.child("storageClassName"), required=False)
        sources = _sources(spec)
        if not sources:
            errors.append(field.required(SPEC, "must specify a volume type"))
        errors += [field.forbidden(SPEC.child(n), "may not specify more than 1 volume type") for n in list(sources)[1:]]
        for name in list(sources)[:1]:
            errors += check_volume_source(name, sources[name], SPEC.child(name)) if name not in _OWN_SOURCES else []
        if "csi" in sources:
            errors += check_csi_source(sources["csi"], SPEC.child("csi"))
        required = (spec.get("nodeAffinity") or {}).get("required")
        if required is not None:
            errors += check_node_selector(required, SPEC.child("nodeAffinity", "required"))
        elif "local" in sources:
            errors.append(field.required(SPEC.child("nodeAffinity"), "Local volume requires node affinity"))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors = self.check(new) + unchanged(after, before, ("volumeMode",), SPEC)
        if _sources(after) != _sources(before):
            errors.append(field.forbidden(SPEC.child("persistentvolumesource"), _SOURCE_TEXT))
        return errors

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"name": (obj.get("metadata") or {}).get("name") or ""}


# Their persistent form asks for other fields than the one in pods.
_OWN_SOURCES = frozenset({"azureFile", "csi", "local", "rbd", "cephfs", "flexVolume"})


def _sources(spec: JSONObject) -> dict[str, Any]:
    return {name: value for name, value in spec.items() if name not in _VOLUME_FIELDS and isinstance(value, dict)}


class PersistentVolumeClaimStrategy(Strategy):
    new_status: ClassVar[JSONObject] = {"phase": "Pending"}

    def prepare_create(self, obj: JSONObject) -> None:
        super().prepare_create(obj)
        _align_data_sources(obj.get("spec") or {})

    def check(self, obj: JSONObject) -> list[FieldError]:
        return check_claim_spec(obj.get("spec") or {})

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors = self.check(new)
        if _fixed_claim(after, old) != _fixed_claim(before, old):
            errors.append(field.forbidden(SPEC, _CLAIM_TEXT))
        got, had = _storage(after), _storage(before)
        capacity = ((old.get("status") or {}).get("capacity") or {}).get("storage")
        floor = checks.quantity(capacity) if capacity is not None else None
        if got is not None and had is not None and got < had and (floor is None or not floor < got):
            path = SPEC.child("resources", "requests", "storage")
            errors.append(field.forbidden(path, "field can not be less than status.capacity"))
        return errors

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"name": (obj.get("metadata") or {}).get("name") or ""}


def _align_data_sources(spec: JSONObject) -> None:
    """Keep a claim's ``dataSource`` and ``dataSourceRef`` in sync."""
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source and not reference:
        spec["dataSourceRef"] = dict(source)
    elif (
        reference
        and not source
        and not reference.get("namespace")
        and reference.get("kind") in ("PersistentVolumeClaim", "VolumeSnapshot")
    ):
        spec["dataSource"] = {key: value for key, value in reference.items() if key != "namespace"}


def _fixed_claim(spec: JSONObject, old: JSONObject) -> JSONObject:
    """Return the part of a PersistentVolumeClaim's ``spec`` that an update of the claim ``old`` must not change.

    The volume name and the storage class are left out while ``old`` has none, and the requests once it is bound.
    """
    found = {k: v for k, v in spec.items() if k not in ("resources", "volumeAttributesClassName")}
    before = old.get("spec") or {}
    for name in ("volumeName", "storageClassName"):
        if not before.get(name):
            found.pop(name, None)
    if (old.get("status") or {}).get("phase") != "Bound":
        found["requests"] = (spec.get("resources") or {}).get("requests")
    return found


def _storage(spec: JSONObject) -> Any:
    value = ((spec.get("resources") or {}).get("requests") or {}).get("storage")
    return None if value is None else checks.quantity(value)


class ResourceQuotaStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        for name, value in (spec.get("hard") or {}).items():
            path = SPEC.child("hard").key(name)
            errors += [] if name.startswith("count/") else resource_name(name, path)
            errors += check_amount(name, value, path)
        for i, scope in enumerate(spec.get("scopes") or []):
            errors += checks.one_of(scope, _SCOPES, SPEC.child("scopes").index(i))
        errors += _check_scope_conflicts(spec.get("scopes") or [], SPEC.child("scopes"))
        return errors + _check_scope_selector(spec.get("scopeSelector") or {})

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        return self.check(new) + unchanged(after, before, ("scopes",), SPEC)


def _check_scope_conflicts(scopes: list[str], path: Path) -> list[FieldError]:
    is_conflict = any(scope in scopes and f"Not{scope}" in scopes for scope in ("BestEffort", "Terminating"))
    return [field.invalid(path, scopes, "conflicting scopes")] if is_conflict else []


def _check_scope_selector(selector: JSONObject) -> list[FieldError]:
    expressions, path = selector.get("matchExpressions") or [], SPEC.child("scopeSelector", "matchExpressions")
    errors = _check_scope_conflicts([expression.get("scopeName") for expression in expressions], path)
    for expression in expressions:
        scope, operator, values = (expression.get(name) for name in ("scopeName", "operator", "values"))
        if scope in _SCOPES and not scope.endswith("Class") and operator != "Exists":
            errors.append(field.invalid(path.child("operator"), operator, f"must be 'Exists' when scope is {scope}"))
        if operator in ("In", "NotIn") and not values:
            text = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
            errors.append(field.required(path.child("values"), text))
        elif operator in ("Exists", "DoesNotExist") and values:
            text = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
            errors.append(field.invalid(path.child("values"), values, text))
    return errors


class LimitRangeStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        errors: list[FieldError] = []
        for item, path in checks.items(obj.get("spec") or {}, "limits", SPEC):
            kind = item.get("type") or ""
            if not kind or (kind not in _LIMIT_KINDS and "/" not in kind):
                errors += checks.one_of(kind, _LIMIT_KINDS, path.child("type"))
            for name in ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio"):
                for resource, value in (item.get(name) or {}).items():
                    errors += resource_name(resource, path.child(name).key(resource))
                    errors += check_amount(resource, value, path.child(name).key(resource))
            if kind == "Pod":
                text = "may not be specified when `type` is 'Pod'"
                errors += [field.forbidden(path.child(n), text) for n in ("default", "defaultRequest") if item.get(n)]
            errors += _check_order(item, path)
        return errors


def _check_order(item: JSONObject, path: Path) -> list[FieldError]:
    """Validate that min <= defaultRequest <= default <= max."""
    chain = (
        ("min", "min value"),
        ("defaultRequest", "default request value"),
        ("default", "default value"),
        ("max", "max value"),
    )
    errors: list[FieldError] = []
    for low in range(len(chain)):
        for high in range(low + 1, len(chain)):
            (lower, low_word), (upper, high_word) = chain[low], chain[high]
            for name in set(item.get(lower) or {}) & set(item.get(upper) or {}):
                less, more = checks.quantity(item[lower][name]), checks.quantity(item[upper][name])
                if less is not None and more is not None and more < less:
                    text = f"{low_word} {less} is greater than {high_word} {more}"
                    errors.append(field.invalid(path.child(lower).key(name), str(less), text))
    return errors


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("", "Namespace"): NamespaceStrategy,
    ("", "Node"): NodeStrategy,
    ("", "PersistentVolume"): PersistentVolumeStrategy,
    ("", "PersistentVolumeClaim"): PersistentVolumeClaimStrategy,
    ("", "ResourceQuota"): ResourceQuotaStrategy,
    ("", "LimitRange"): LimitRangeStrategy,
}
