"""Matching of requests against the rules and selectors of webhooks and admission policies."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.labels import Selector, selector_from_label_selector
from sextant._systems.kubernetes.apiserver.admission.chain import DELETE, AdmissionRequest
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource

GROUP: Final = "admissionregistration.k8s.io"


def is_exempt(request: AdmissionRequest) -> bool:
    """Whether the request targets admission configuration, which is exempt so that it can always be repaired."""
    return request.registered.resource.group == GROUP


def is_exempt_from_policies(request: AdmissionRequest) -> bool:
    """Whether the request targets a policy or its binding. Unlike webhooks, policies do see webhook configurations."""
    return is_exempt(request) and not request.registered.resource.plural.endswith("webhookconfigurations")


class Target(NamedTuple):
    """What a request does to which resource, in any version. Webhooks and policies are indexed by it."""

    operation: str
    group: str
    plural: str
    subresource: str

    @classmethod
    def of(cls, request: AdmissionRequest) -> Target:
        resource = request.registered.resource
        return cls(request.operation, resource.group, resource.plural, request.subresource)

    def is_named_by(self, rules: Iterable[Mapping[str, Any]] | None) -> bool:
        """Whether a rule may match such a request. If none does, ``Matcher.match`` finds no match."""
        return any(
            _lists(rule.get("operations"), self.operation)
            and _lists(rule.get("apiGroups"), self.group)
            and any(_names(pattern, self.plural, self.subresource) for pattern in rule.get("resources") or ())
            for rule in rules or ()
        )


class Matcher:
    """Matches requests against rules and selectors, using the current namespace labels."""

    def __init__(self, live: ObjectLister, versions: VersionConverter) -> None:
        self._live = live
        self._versions = versions

    async def match(
        self, wanted: JSONObject, request: AdmissionRequest, rules: str = "rules"
    ) -> RegisteredResource | None:
        """Match a request against the rules and selectors of ``wanted``, a webhook or a policy.

        ``rules`` is the name of the field of ``wanted`` that holds the rules.

        Returns the resource version to convert the request to, or None if it does not match.

        Raises:
            StatusError: the request's namespace does not exist.

        """
        found = self._resource(wanted, request, rules)
        if found is None or not _selects_object(wanted.get("objectSelector"), request):
            return None
        if wanted.get("excludeResourceRules") and self._resource(wanted, request, "excludeResourceRules"):
            return None
        return found if await self._selects_namespace(wanted.get("namespaceSelector"), request) else None

    async def namespace(self, request: AdmissionRequest) -> JSONObject | None:
        """Return the request's Namespace object, or None for a cluster-scoped request."""
        name = _namespace(request)
        return await self._live.find("", "namespaces", "", name) if name else None

    def _resource(self, wanted: JSONObject, request: AdmissionRequest, rules: str) -> RegisteredResource | None:
        listed = wanted.get(rules) or []
        if _covered(listed, request, request.registered):
            return request.registered
        if wanted.get("matchPolicy") == "Exact":
            return None
        others = list(self._versions.others(request.registered))
        return next((other for rule in listed for other in others if _covered([rule], request, other)), None)

    async def _selects_namespace(self, selector: JSONObject | None, request: AdmissionRequest) -> bool:
        name = _namespace(request)
        if not selector or not (name or request.concerns("", "namespaces")):
            return True
        found = _parsed(orjson.dumps(selector))
        if found.empty:
            return True
        is_itself = request.concerns("", "namespaces") and request.operation != DELETE
        namespace = request.new if is_itself else await self._live.find("", "namespaces", "", name)
        if namespace is None:
            raise status.not_found(GroupResource("", "namespaces"), name)
        return found.matches(_labels(namespace))


@lru_cache(maxsize=1024)
def _parsed(selector: bytes) -> Selector:
    return selector_from_label_selector(orjson.loads(selector))


def _namespace(request: AdmissionRequest) -> str:
    return request.name if request.registered.key == ("", "v1", "namespaces") else request.namespace


def _selects_object(selector: JSONObject | None, request: AdmissionRequest) -> bool:
    if not selector:
        return True
    found = _parsed(orjson.dumps(selector))
    return found.empty or any(
        found.matches(_labels(version)) for version in (request.new, request.old) if version is not None
    )


def _labels(obj: JSONObject) -> Mapping[str, str]:
    return obj.get("metadata", {}).get("labels") or {}


def _covered(rules: Iterable[Mapping[str, Any]], request: AdmissionRequest, seen: RegisteredResource) -> bool:
    return any(_covers(rule, request, seen) for rule in rules)


def _covers(rule: Mapping[str, Any], request: AdmissionRequest, seen: RegisteredResource) -> bool:
    resource = seen.resource
    names = rule.get("resourceNames")
    return (
        _lists(rule.get("operations"), request.operation)
        and _lists(rule.get("apiGroups"), resource.group)
        and _lists(rule.get("apiVersions"), resource.version)
        and any(_names(pattern, resource.plural, request.subresource) for pattern in rule.get("resources") or [])
        and rule.get("scope", "*") in ("*", "Namespaced" if resource.namespaced else "Cluster")
        and (not names or request.name in names)
    )


def _lists(values: Iterable[str] | None, value: str) -> bool:
    return any(listed_value in ("*", value) for listed_value in values or ())


def _names(pattern: str, plural: str, subresource: str) -> bool:
    resource, _, part = pattern.partition("/")
    return resource in ("*", plural) and part in ("*", subresource)
