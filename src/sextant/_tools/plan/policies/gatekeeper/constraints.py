"""Gatekeeper's constraints as rules. A template's CEL is preferred to its Rego, as in Gatekeeper."""

import copy
from collections.abc import Iterator
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.schema.node import compile_schema
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.gatekeeper.gator import Gator
from sextant._tools.plan.policies.gatekeeper.matching import Review, applies_to, expanded, lists, matches
from sextant._tools.plan.policies.matching import NAME_LABEL, covers, selectors_match
from sextant._tools.plan.policies.model import (
    CREATE,
    UPDATE,
    Inventory,
    Mutator,
    Request,
    Rule,
    UndecidedError,
    require_known,
    spec_of,
)

CONSTRAINTS = "constraints.gatekeeper.sh"
_TEMPLATES = "templates.gatekeeper.sh"
_CONFIG = "config.gatekeeper.sh"
_MUTATIONS = "mutations.gatekeeper.sh"
_WEBHOOK = "validation.gatekeeper.sh"
_DEFAULT_WEBHOOK: JSONObject = {
    "clientConfig": {"service": {"namespace": "gatekeeper-system"}},
    "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": [CREATE, UPDATE]}],
    "namespaceSelector": {
        "matchExpressions": [
            {"key": "admission.gatekeeper.sh/ignore", "operator": "DoesNotExist"},
            {"key": NAME_LABEL, "operator": "NotIn", "values": ["gatekeeper-system"]},
        ]
    },
}
_VARIABLES = [
    {"name": "anyObject", "expression": "object == null ? oldObject : object"},
    {"name": "params", "expression": "params.?spec.?parameters.orValue(dyn(null))"},
]
"""What Gatekeeper defines for every template. ``params`` is the constraint."""


class Gatekeeper:
    """The installation of Gatekeeper in a cluster.

    If its webhook is not among the objects, the chart's default is assumed.
    """

    def __init__(self, inventory: Inventory, gator: Gator) -> None:
        self.inventory = inventory
        self.gator = gator
        self._webhook = next((one for one in inventory.webhooks() if one["name"] == _WEBHOOK), _DEFAULT_WEBHOOK)

    def rules(self) -> list[Rule]:
        return [Constraint(constraint, self) for constraint in self.inventory.all(CONSTRAINTS)]

    def mutators(self) -> list[Mutator]:
        return [GatekeeperMutator(policy, self.inventory) for policy in self.inventory.all(_MUTATIONS)]

    def has_unread_mutators(self) -> bool:
        return self.inventory.has_gap(_MUTATIONS)

    def evaluated_webhooks(self) -> list[str]:
        """Name the webhooks whose work the rules do."""
        return [] if self.inventory.has_gap(CONSTRAINTS) or self.inventory.has_gap(_TEMPLATES) else [_WEBHOOK]

    def sees(self, request: Request) -> bool:
        if not covers(self._webhook.get("rules") or (), request):
            return False
        home = self._webhook["clientConfig"].get("service", {}).get("namespace", "gatekeeper-system")
        config = self.inventory.find(ObjectRef("Config", home, "config", _CONFIG)) or {}
        for entry in spec_of(config).get("match") or ():
            is_for_webhook = {"*", "webhook"}.intersection(entry.get("processes") or ())
            if is_for_webhook and request.scope and lists(entry.get("excludedNamespaces") or [], request.scope):
                return False
        return selectors_match(self._webhook, request, self.inventory)

    def require_certain(self) -> None:
        """Raise UndecidedError if something that is not evaluated may save a request from its refusal."""
        if self._webhook is _DEFAULT_WEBHOOK and self.inventory.has_gap_in("gatekeeper-system"):
            raise UndecidedError("Gatekeeper's webhook, which may exempt it, could not be read")
        if self._webhook.get("matchConditions"):
            raise UndecidedError("the match conditions of Gatekeeper's webhook may exempt it")
        if self.inventory.has_gap(_CONFIG, ["configs"]):
            raise UndecidedError("Gatekeeper's Config could not be read")


class GatekeeperMutator(Mutator):
    """An Assign, AssignImage, AssignMetadata or ModifySet. It also changes the pods that expansion derives."""

    def __init__(self, policy: JSONObject, inventory: Inventory) -> None:
        super().__init__(policy)
        self._inventory = inventory

    def matches(self, request: Request) -> bool:
        for review in expanded(Review(request), self._inventory):
            is_for_kind = self.policy["kind"] == "AssignMetadata" or applies_to(self.policy, review.request)
            if is_for_kind and matches(spec_of(self.policy).get("match") or {}, review, self._inventory):
                return True
        return False


class Constraint(Rule):
    def __init__(self, constraint: JSONObject, engine: Gatekeeper) -> None:
        super().__init__(constraint)
        self._engine = engine
        self._inventory = engine.inventory
        self._template = self._inventory.find(ObjectRef("ConstraintTemplate", "", self.ref.kind.lower(), _TEMPLATES))

    @property
    def definition(self) -> list[JSONObject]:
        return [self.policy, self._template or {}]

    def matches(self, request: Request) -> bool:
        return any(self._reviews(request)) and self._engine.sees(request)

    def violation(self, request: Request) -> str | None:
        if self._template is None:
            raise UndecidedError("its ConstraintTemplate could not be read")
        require_known(spec_of(self.policy), "match parameters enforcementAction scopedEnforcementActions")
        target = self._template["spec"]["targets"][0]
        require_known(target, "target rego libs code operations")
        if not {"*", request.operation}.intersection(target.get("operations") or ["*"]):
            return None
        for review in self._reviews(request):
            if review.source == "Generated" and request.old and "operation" in str(target):
                raise UndecidedError("its verdict on an expanded update differs among Gatekeeper's versions")
            if self._validations:
                message = self._validations.violation(review.request, self._inventory, self._with_defaults)
            else:
                message = self._engine.gator.violation(self._template, self.policy, review.request)
            if message is not None:
                return message
        return None

    def confirm(self, request: Request) -> bool:
        del request
        self._engine.require_certain()
        return True

    def _reviews(self, request: Request) -> Iterator[Review]:
        """Yield the request and its expansions, as far as the constraint matches them and denies."""
        match = spec_of(self.policy).get("match") or {}
        for review in expanded(Review(request), self._inventory):
            denies = review.action == "deny" if review.action else self._denies
            if denies and matches(match, review, self._inventory):
                yield review

    @cached_property
    def _denies(self) -> bool:
        spec = spec_of(self.policy)
        if spec.get("enforcementAction") != "scoped":
            return (spec.get("enforcementAction") or "deny") == "deny"
        for entry in spec["scopedEnforcementActions"]:
            points = {point["name"] for point in entry["enforcementPoints"]}
            if entry["action"] == "deny" and points & {"*", _WEBHOOK, "vap.k8s.io"}:
                return True
        return False

    @cached_property
    def _validations(self) -> Validations | None:
        for code in spec_of(self._template or {})["targets"][0].get("code") or ():
            if code["engine"] == "K8sNativeValidation":
                source = code["source"]
                require_known(source, "validations variables matchCondition failurePolicy generateVAP")
                variables = [*_VARIABLES, *(source.get("variables") or ())]
                conditions = source.get("matchCondition")
                return Validations(source | {"variables": variables, "matchConditions": conditions, "paramKind": True})
        return None

    @cached_property
    def _with_defaults(self) -> JSONObject:
        """The constraint, with the defaults of the template's schema in its parameters."""
        constraint = copy.deepcopy(self.policy)
        validation = spec_of(self._template or {})["crd"]["spec"].get("validation") or {}
        if schema := validation.get("openAPIV3Schema"):
            compile_schema({"properties": {"parameters": schema}}).defaulter(spec_of(constraint))
        return constraint
