"""ResourceQuota's ``limitedResources``: what may be consumed only where a quota covers it.

Upstream counterpart: ``CheckRequest`` of k8s.io/apiserver/pkg/admission/plugin/resourcequota.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.kinds.usage import counted_kind, in_scope, scopes_of, usage_of
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section, read_section


class _Scope(Section):
    scope_name: Literal[
        "Terminating",
        "NotTerminating",
        "BestEffort",
        "NotBestEffort",
        "PriorityClass",
        "CrossNamespacePodAffinity",
        "VolumeAttributesClass",
    ]
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"] = "Exists"
    values: tuple[str, ...] = ()


class LimitedResource(Section):
    resource: Annotated[str, msgspec.Meta(min_length=1)]
    api_group: str = ""
    match_contains: tuple[str, ...] = ()
    match_scopes: tuple[_Scope, ...] = ()


class _Settings(ConfigFile):
    limited_resources: tuple[LimitedResource, ...] | None = None


def read_limited_resources(settings: JSONObject) -> tuple[LimitedResource, ...]:
    return read_section(settings, _Settings, "admission plugin ResourceQuota").limited_resources or ()


def require_covering_quotas(
    limited: Sequence[LimitedResource], request: AdmissionRequest, quotas: list[JSONObject]
) -> None:
    """Refuse a write that adds to an object's usage, if it uses a limited resource or scope that no quota covers."""
    kind, new = (request.registered.resource.group, request.registered.resource.plural), request.subject
    specs = [quota.get("spec") or {} for quota in quotas]
    usage = {name: amount for name, amount in usage_of(*kind, new).items() if amount.milli_value() > 0}
    before = usage_of(*kind, request.old) if request.old else {}
    if all(name in before and not before[name] < amount for name, amount in usage.items()):
        return

    parts = [part for one in limited if (one.api_group, one.resource) == kind for part in one.match_contains]
    covered = {name for spec in specs if in_scope(spec, new, kind) for name in spec.get("hard") or ()}
    uncovered = (name for name in usage.keys() - covered if counted_kind(name) == kind)
    if names := sorted(name for name in uncovered if any(part in name for part in parts)):
        raise status.forbidden(
            request.group_resource, request.name, f"insufficient quota to consume: {','.join(names)}"
        )

    def matches(scope: Mapping[str, Any]) -> bool:
        return in_scope({"scopeSelector": {"matchExpressions": [scope]}}, new, kind)

    covered_scopes = {scope["scopeName"] for spec in specs for scope in scopes_of(spec) if matches(scope)}
    scopes = [scope for one in limited for scope in one.match_scopes if matches(msgspec.to_builtins(scope))]
    if missing := [scope for scope in scopes if scope.scope_name not in covered_scopes]:
        shown = " ".join(f"{{{scope.scope_name} {scope.operator} [{' '.join(scope.values)}]}}" for scope in missing)
        raise status.failure(500, "", f"insufficient quota to match these scopes: [{shown}]")
