"""Objects with one mistake each, and where Kubernetes refuses them."""

from tests.support.validation import ACCEPTED, table, valid

ADMISSION = "admissionregistration.k8s.io/v1"
RULE = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}
HOOK = {
    "name": "a.example.com",
    "clientConfig": {"url": "https://127.0.0.1/check"},
    "rules": [RULE],
    "sideEffects": "None",
    "admissionReviewVersions": ["v1"],
}
WEBHOOKS = valid(ADMISSION, "MutatingWebhookConfiguration", webhooks=[HOOK])
MATCH = {"matchConstraints": {"resourceRules": [RULE]}}
POLICY = valid(ADMISSION, "ValidatingAdmissionPolicy", spec={**MATCH, "validations": [{"expression": "false"}]})
BINDING = valid(ADMISSION, "ValidatingAdmissionPolicyBinding", spec={"policyName": "p", "validationActions": ["Deny"]})
MUTATION = {"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/data'}]"}}
MUTATING = valid(
    ADMISSION, "MutatingAdmissionPolicy", spec={**MATCH, "reinvocationPolicy": "Never", "mutations": [MUTATION]}
)
CONDITION = {"name": "c", "expression": "true"}

GUARDS = [
    *table(
        WEBHOOKS,
        ({}, ACCEPTED),
        ("webhooks.0.rules.0.operations.0", "create"),
        ("webhooks.0.rules.0.operations", ["*", "CREATE"]),
        ("webhooks.0.rules.0.apiVersions", None),
        ("webhooks.0.rules.0.apiVersions.0", ""),
        ("webhooks.0.rules.0.apiGroups", []),
        ("webhooks.0.rules.0.resources", ["*", "pods"]),
        ("webhooks.0.rules.0.resources", ["*", "pods/exec"], ACCEPTED),
        ("webhooks.0.rules.0.resources", ["pods/*", "pods/exec"], "webhooks[0].rules[0].resources[1]"),
        ("webhooks.0.rules.0.scope", "namespaced"),
        ("webhooks.0.admissionReviewVersions", ["v2"]),
        ("webhooks.0.admissionReviewVersions", ["v2", "v1"], ACCEPTED),
        ("webhooks.0.reinvocationPolicy", "never"),
        ("webhooks.0.failurePolicy", ""),
        ("webhooks.0.clientConfig.url", "https://127.0.0.1/check?a=b"),
        ("webhooks.0.clientConfig.url", "https://me@127.0.0.1"),
        ("webhooks.0.clientConfig.url", "https:///check"),
        ("webhooks.0.clientConfig.url", "https://[::1"),
        (
            "webhooks.0.clientConfig",
            {"service": {"name": "s", "namespace": "n", "path": "check"}},
            "webhooks[0].clientConfig.service.path",
        ),
        ("webhooks.0.clientConfig", {"service": {"name": "s", "namespace": "n", "path": "/a/b/"}}, ACCEPTED),
        ("webhooks.0.matchConditions", [CONDITION, CONDITION], "webhooks[0].matchConditions[1].name"),
        ("webhooks.0.matchConditions", [{"expression": "true"}], "webhooks[0].matchConditions[0].name"),
    ),
    *table(
        POLICY,
        ({}, ACCEPTED),
        ("spec.matchConstraints.resourceRules.0.operations.0", "create"),
        ("spec.matchConstraints.resourceRules", []),
        ("spec.matchConstraints", None),
        ("spec.failurePolicy", "fail"),
        ("spec.validations", []),
        ("spec.validations.0.reason", "Denied"),
        ("spec.validations.0.message", "a\nb"),
        ("spec.validations.0.message", "a\n", ACCEPTED),
        ("spec.paramKind", {"kind": "ConfigMap"}, "spec.paramKind.apiVersion"),
        ("spec.paramKind", {"apiVersion": "a/b/v1", "kind": "K"}, "spec.paramKind.apiVersion"),
        ("spec.variables", [{"name": "a-b", "expression": "1"}], "spec.variables[0].name"),
        ("spec.variables", [{"name": "namespace", "expression": "1"}], "spec.variables[0].name"),
        ("spec.variables", [{"name": "namespaces", "expression": "1"}], ACCEPTED),
        ("spec.auditAnnotations", [{"key": "a b", "valueExpression": "'a'"}], "spec.auditAnnotations[0].key"),
    ),
    *table(
        BINDING,
        ({}, ACCEPTED),
        ("spec.validationActions.0", "deny"),
        ("spec.validationActions.0", ""),
        ("spec.validationActions", []),
        ("spec.validationActions", ["Deny", "Warn"]),
        ("spec.policyName", "My_Policy"),
        ("spec.paramRef", {"name": "p"}, "spec.paramRef.parameterNotFoundAction"),
        ("spec.paramRef", {"parameterNotFoundAction": "Deny"}),
        ("spec.paramRef", {"selector": {}, "parameterNotFoundAction": "Deny"}, ACCEPTED),
        ("spec.matchResources.matchPolicy", "exact"),
    ),
    *table(BINDING, ("spec.validationActions.0", "deny"), on="update"),
]
MUTATING_POLICIES = table(
    MUTATING,
    ({}, ACCEPTED),
    ("spec.mutations", []),
    ("spec.mutations.0.patchType", "jsonPatch"),
    ("spec.mutations.0.jsonPatch", None),
    ("spec.reinvocationPolicy", None),
    (
        "spec.matchConstraints.resourceRules.0.operations",
        ["DELETE"],
        "spec.matchConstraints.resourceRules.operations",
    ),
)

CASES = [*GUARDS]
# Kinds and rules that the kube-apiserver among the peers, which is older than 1.37, does not have.
RECENT_CASES = [*MUTATING_POLICIES]
