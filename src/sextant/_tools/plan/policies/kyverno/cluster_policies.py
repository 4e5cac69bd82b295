"""The validating rules of Kyverno's ClusterPolicy and Policy."""

from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property, partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PODS
from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.kyverno.autogen import JOB_TEMPLATE, TEMPLATE, rewritten, template_path
from sextant._tools.plan.policies.kyverno.cli import KyvernoCli
from sextant._tools.plan.policies.kyverno.filters import block_matches, filters_of, kinds_of, lists, names_pods
from sextant._tools.plan.policies.kyverno.installation import RULES_GROUP, Installation
from sextant._tools.plan.policies.matching import selects_namespace
from sextant._tools.plan.policies.model import (
    DELETE,
    UPDATE,
    Request,
    Rule,
    UndecidedError,
    all_hold,
    require_known,
    spec_of,
)

_POLICY_FIELDS = (
    "rules validationFailureAction validationFailureActionOverrides failurePolicy admission background applyRules "
    "emitWarning schemaValidation webhookTimeoutSeconds webhookConfiguration generateExisting "
    "generateExistingOnPolicyUpdate mutateExistingOnPolicyUpdate useServerSideApply"
)
_CEL_RULE_FIELDS = "name match exclude validate celPreconditions skipBackgroundRequests reportProperties"
_AUTOGEN_ANNOTATION = "pod-policies.kyverno.io/autogen-controllers"
_RULE_PREFIXES = {"": "", TEMPLATE: "autogen-", JOB_TEMPLATE: "autogen-cronjob-"}


def rules(installation: Installation, cli: KyvernoCli) -> Iterator[Rule]:
    for policy in installation.inventory.all(RULES_GROUP, "ClusterPolicy", "Policy"):
        found = spec_of(policy).get("rules") or []
        for rule in found if isinstance(found, list) else [found]:  # reported as malformed when it is used
            for path in _RULE_PREFIXES:
                yield PolicyRule(policy, rule, path, installation, cli)


class PolicyRule(Rule):
    """A rule as written or, with the ``path`` of a pod template, what autogen makes of it."""

    def __init__(
        self, policy: JSONObject, rule: JSONObject, path: str, installation: Installation, cli: KyvernoCli
    ) -> None:
        super().__init__(policy)
        self._spec = spec_of(policy)
        self._rule = rule
        self._path = path
        self._installation = installation
        self._inventory = installation.inventory
        self._cli = cli

    def matches(self, request: Request) -> bool:
        if self._spec.get("admission") is False or self.ref.namespace not in ("", request.namespace):
            return False
        if self._path and not self._is_generated_for(request):
            return False
        return all_hold(partial(test, request) for test in (self._enforces, self._selects, self._installation.sees))

    def violation(self, request: Request) -> str | None:
        require_known(self._spec, _POLICY_FIELDS)
        validate = self._rule.get("validate") or {}
        if validate.get("cel"):
            return self._validations.violation(request, self._inventory)
        if request.operation == DELETE and not validate.keys() & {"deny", "foreach", "assert"}:
            return None  # patterns and signatures are about a new object
        is_lenient = request.operation == UPDATE and validate.get("allowExistingViolations") is not False
        is_lenient = is_lenient and _is_enforcing(self._usual_action(validate))
        may_keep_violation = is_lenient and self._selects(replace(request, new=request.old, old=None))
        kind = "Pod" if self._path else request.resource.kind
        return self._cli.violation(self._rule, kind, request, may_keep_violation=may_keep_violation)

    def confirm(self, request: Request) -> bool:
        for exception in self._inventory.all(RULES_GROUP, "PolicyException"):
            if self._is_excepted_by(spec_of(exception), request) and self._installation.honours(exception):
                require_known(spec_of(exception), "exceptions match background")
                return False
        if self._spec.get("applyRules") == "One":
            raise UndecidedError("its applyRules is not implemented")
        if (self._spec.get("webhookConfiguration") or {}).get("matchConditions"):
            raise UndecidedError("the match conditions of its webhook may exempt it")
        self._installation.require_certain(request)
        return True

    @cached_property
    def _validations(self) -> Validations:
        require_known(self._rule, _CEL_RULE_FIELDS)
        rule = rewritten(self._rule, self._path, keeps_namespace=False)
        validate = rule["validate"]
        cel = rule["validate"]["cel"]
        require_known(validate, "cel message failureAction failureActionOverrides allowExistingViolations")
        require_known(cel, "expressions variables auditAnnotations generate")
        if "{{" in str(validate):
            raise UndecidedError("it mixes CEL and JMESPath")
        validations = [{"message": validate.get("message")} | one for one in cel["expressions"]]
        conditions = rule.get("celPreconditions")
        return Validations(
            {"validations": validations, "variables": cel.get("variables"), "matchConditions": conditions}
        )

    def _selects(self, request: Request) -> bool:
        seen = replace(request, resource=PODS) if self._path else request
        return all_hold(
            [
                lambda: block_matches(self._rule["match"], seen, self._inventory),
                lambda: not block_matches(self._rule.get("exclude"), seen, self._inventory),
            ]
        )

    def _enforces(self, request: Request) -> bool:
        checks = filter(None, [self._rule.get("validate"), *(self._rule.get("verifyImages") or ())])
        return any(self._is_enforced(check, request) for check in checks)

    def _is_enforced(self, check: JSONObject, request: Request) -> bool:
        action = self._usual_action(check)
        overrides = check.get("failureActionOverrides")
        if not overrides and check.get("failureAction") and not _is_enforcing(action):
            return False  # the policy's overrides can only soften a rule's own action
        for override in overrides or self._spec.get("validationFailureActionOverrides") or ():
            selector = override.get("namespaceSelector")
            is_named = lists(override.get("namespaces") or ["*"], request.scope)
            if is_named and selects_namespace(selector, request, self._inventory):
                action = override.get("action")
                break
        return _is_enforcing(action)

    def _usual_action(self, check: JSONObject) -> object:
        """Return the action in the namespaces without an override."""
        return check.get("failureAction") or self._spec.get("validationFailureAction")

    def _is_generated_for(self, request: Request) -> bool:
        if template_path(request) != self._path or not _allows_autogen(self._spec):
            return False
        controllers = meta.annotations(self.policy).get(_AUTOGEN_ANNOTATION, "all").split(",")
        excluded = kinds_of(self._rule.get("exclude"))
        is_for_pods = names_pods(kinds_of(self._rule["match"])) and (not excluded or names_pods(excluded))
        return is_for_pods and ("all" in controllers or request.resource.kind in controllers)

    def _is_excepted_by(self, exception: JSONObject, request: Request) -> bool:
        policy_name = f"{self.ref.namespace}/{self.ref.name}".removeprefix("/")
        rule_name = (_RULE_PREFIXES[self._path] + self._rule["name"])[:63]
        entries = (entry for entry in exception["exceptions"] if entry["policyName"] == policy_name)
        is_named = any(lists(entry["ruleNames"], rule_name) for entry in entries)
        return is_named and block_matches(exception["match"], request, self._inventory)


def _is_enforcing(action: object) -> bool:
    return str(action).lower() == "enforce"


def _allows_autogen(spec: JSONObject) -> bool:
    """Whether Kyverno derives rules for workloads from a policy's rules for pods.

    One rule that cannot be rewritten for workloads turns autogen off for the whole policy.
    """
    for rule in spec["rules"]:
        if rule.get("generate") or "patchesJson6902" in str(rule.get("mutate")):
            return False
        for one in [*filters_of(rule["match"]), *filters_of(rule.get("exclude"))]:
            description = one.get("resources") or {}
            kinds = description.get("kinds") or ()
            if any(description.get(key) for key in ("name", "names", "selector", "annotations")):
                return False
            if len(kinds) > 1 and names_pods(kinds):
                return False
    return True
