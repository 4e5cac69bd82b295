"""What an installation of Kyverno leaves out before its policies judge a request."""

import re
from functools import cached_property

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.admission_inputs import kyverno_namespace
from sextant._tools.plan.policies.kyverno.filters import is_kind, lists
from sextant._tools.plan.policies.matching import selectors_match
from sextant._tools.plan.policies.model import Inventory, Request, UndecidedError

RULES_GROUP = "kyverno.io"
CEL_GROUP = "policies.kyverno.io"
_WEBHOOK = re.compile(r"(n?vpol\.)?validate\.kyverno\.svc\b")
_POLICIES = ("clusterpolicies", "policies", "validatingpolicies", "namespacedvalidatingpolicies")
_MUTATING = ("mutatingpolicies", "namespacedmutatingpolicies", "clusterpolicies", "policies")
_USUALLY_FILTERED = ("kube-system", "kube-public", "kube-node-lease")
_USUALLY_FILTERED_KINDS = ("Event", "Node", "APIService", "ReplicaSet")


class Installation:
    def __init__(self, inventory: Inventory) -> None:
        self.inventory = inventory
        self._installed_in = kyverno_namespace(inventory.webhooks())
        self._namespace = self._installed_in or "kyverno"

    def evaluated_webhooks(self) -> list[str]:
        """Name the webhooks whose work the rules do."""
        if self._has_gap(_POLICIES):
            return []
        return [webhook["name"] for webhook in self.inventory.webhooks() if _WEBHOOK.match(webhook["name"])]

    def sees(self, request: Request) -> bool:
        """Whether the request passes the ``resourceFilters`` and the webhook selectors of Kyverno's ConfigMap."""
        for entry in re.findall(r"\[([^\[\]]*)\]", self._settings.get("resourceFilters", "")):
            kind, namespace, name = f"{entry},,".split(",")[:3]
            is_named = lists([namespace], request.namespace) and lists([name], request.name)
            is_that_namespace = request.is_namespace and lists([namespace], request.name)
            if is_kind(kind, request.resource) and (is_named or is_that_namespace):
                return False
        selectors = orjson.loads(self._settings.get("webhooks") or "{}") or {}
        return selectors_match(selectors[0] if isinstance(selectors, list) else selectors, request, self.inventory)

    def require_certain(self, request: Request) -> None:
        """Raise UndecidedError if something that is not evaluated may save a request from its refusal."""
        is_system = request.scope in (self._namespace, *_USUALLY_FILTERED)
        may_be_installed = self._installed_in or self.inventory.has_gap_in(self._namespace)
        if not self._settings and (may_be_installed or is_system or request.resource.kind in _USUALLY_FILTERED_KINDS):
            raise UndecidedError("Kyverno's ConfigMap, which may exempt it, could not be read")
        for key in ("matchConditions", "excludeUsernames", "excludeGroups", "excludeRoles", "excludeClusterRoles"):
            if self._settings.get(key, "") not in ("", "[]", "system:nodes"):
                raise UndecidedError(f"the {key} of Kyverno's ConfigMap may exempt it")
        if self._has_gap(("policyexceptions",)):
            raise UndecidedError("Kyverno's exceptions could not be read")

    def has_unread_mutators(self) -> bool:
        return self._has_gap(_MUTATING)

    def honours(self, exception: JSONObject) -> bool:
        """Whether the flags of the admission controller enable exceptions in this one's namespace."""
        for deployment in self.inventory.all("apps", "Deployment"):
            is_controller = meta.labels(deployment).get("app.kubernetes.io/component") == "admission-controller"
            if is_controller and meta.namespace(deployment) == self._namespace:
                containers = template_of(deployment)["spec"]["containers"]
                flags = dict(flag.partition("=")[::2] for one in containers for flag in one.get("args") or ())
                is_enabled = flags.get("--enablePolicyException") in ("", "true")
                if not is_enabled or flags.get("--exceptionNamespace"):  # versions differ on an empty one
                    return is_enabled and flags["--exceptionNamespace"] in ("*", meta.namespace(exception))
        raise UndecidedError(f"it is unknown whether Kyverno's flags enable {ObjectRef.of(exception)}")

    @cached_property
    def _settings(self) -> dict[str, str]:
        for config in self.inventory.all("", "ConfigMap"):
            data: dict[str, str] = config.get("data") or {}
            if meta.namespace(config) == self._namespace and "resourceFilters" in data:
                return data
        return {}

    def _has_gap(self, plurals: tuple[str, ...]) -> bool:
        return self.inventory.has_gap(RULES_GROUP, plurals) or self.inventory.has_gap(CEL_GROUP, plurals)
