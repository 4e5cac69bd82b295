"""The verdicts of Kyverno's and Gatekeeper's policies in CEL on single requests."""

import pytest

from sextant._tools.plan.model import Gap
from tests.support.plans import manifest
from tests.support.policies import (
    PODS_RULE,
    TAGGED,
    cluster_policy,
    constraint,
    cron_job,
    placed,
    pod,
    request,
    template,
    validating_policy,
    verdict,
    verdicts,
    web,
)

REFUSED, ALLOWED = "refused: no latest", "allowed"
WHO = "not checked: it depends on who makes the change"
ENGINES = {
    "ValidatingPolicy": lambda expression: [validating_policy(expression)],
    "ClusterPolicy": lambda expression: [cluster_policy(expression)],
    "constraint": lambda expression: [template(expression), constraint()],
}


def pods(**description):
    return {"any": [{"resources": {"kinds": ["Pod"], **description}}]}


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        (TAGGED, REFUSED),
        (f"!{TAGGED}", ALLOWED),
        ("request.operation == 'CREATE' && oldObject == null && request.namespace == 'shop'", ALLOWED),
        ("namespaceObject.metadata.labels.tier != 'prod'", REFUSED),
        ("object.spec.hostPID == false", "refused: its expression fails, which refuses the request: no such key"),
        ("request.userInfo.username == 'admin'", WHO),
        ("request.?userInfo.hasValue() && authorizer.requestResource.check('get').allowed()", WHO),
        ("true || request.userInfo.username == 'admin'", ALLOWED),
        ("http.Get('https://policy.test').ok", "not checked: its CEL uses http, which is not implemented"),
        ("object.kind", "not checked: a validation gives neither true nor false"),
    ],
)
async def test_an_expression_allows_refuses_or_is_not_checked(engine, expression, expected):
    assert (await verdict(ENGINES[engine](expression), pod())).startswith(expected)


@pytest.mark.parametrize("policy", [validating_policy(), cluster_policy()], ids=lambda policy: policy["kind"])
@pytest.mark.parametrize("workload", [web, cron_job])
async def test_kyverno_applies_a_rule_for_pods_to_workloads(policy, workload):
    assert await verdict([policy], workload()) == REFUSED
    assert await verdict([policy], workload("good:2")) == ALLOWED


@pytest.mark.parametrize(
    "policy",
    [
        validating_policy(autogen={"podControllers": {"controllers": []}}),
        validating_policy(matchConstraints={"resourceRules": [PODS_RULE | {"resourceNames": ["web"]}]}),
        cluster_policy(match=pods(names=["w*"])),
        placed(cluster_policy(), "", annotations={"pod-policies.kyverno.io/autogen-controllers": "CronJob"}),
    ],
)
async def test_without_autogen_only_the_pod_is_refused(policy):
    assert (await verdict([policy], web()), await verdict([policy], pod())) == (ALLOWED, REFUSED)


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        (validating_policy(validationActions=["Audit", "Warn"]), ALLOWED),
        (validating_policy(evaluation={"admission": {"enabled": False}}), ALLOWED),
        (validating_policy(matchConditions=[{"name": "a", "expression": "object.metadata.name != 'web'"}]), ALLOWED),
        (validating_policy(newField=True), "not checked: its field newField is not implemented"),
        (validating_policy("object.spec.containers.orValue([]).size() == 0"), REFUSED),
        (validating_policy("object.spec.hostPID", failurePolicy="Ignore"), "not checked: its CEL fails here"),
        (placed(validating_policy(), "other") | {"kind": "NamespacedValidatingPolicy"}, ALLOWED),
        (placed(validating_policy(), "shop") | {"kind": "NamespacedValidatingPolicy"}, REFUSED),
        (validating_policy() | {"kind": "ImageValidatingPolicy"}, "not checked: it asks a registry"),
        (cluster_policy(spec={"validationFailureAction": "Audit"}), ALLOWED),
        (
            cluster_policy(spec={"validationFailureActionOverrides": [{"action": "Audit", "namespaces": ["s*"]}]}),
            ALLOWED,
        ),
        (
            cluster_policy(spec={"validationFailureActionOverrides": [{"action": "Audit", "namespaces": ["x"]}]}),
            REFUSED,
        ),
        (cluster_policy(match=pods(kinds=["v1/Pod"], namespaceSelector={"matchLabels": {"tier": "p*"}})), REFUSED),
        (cluster_policy(match=pods(kinds=["Pod/exec", "apps/v1/*"])), ALLOWED),
        (cluster_policy(match=pods(operations=["UPDATE"])), ALLOWED),
        (cluster_policy(match=pods(selector={"matchLabels": {"a": "*"}})), ALLOWED),
        (cluster_policy(exclude=pods(namespaces=["sh?p"])), ALLOWED),
        (cluster_policy(exclude={"any": [{"clusterRoles": ["admin"]}]}), WHO),
        (cluster_policy("true", exclude={"any": [{"clusterRoles": ["admin"]}]}), ALLOWED),
        (cluster_policy(preconditions={"all": [{}]}), "not checked: its field preconditions is not implemented"),
        (cluster_policy(match="malformed"), "not checked: it is malformed"),
        (cluster_policy(spec={"rules": 1}), "not checked: it is malformed"),
    ],
)
async def test_the_fields_of_kyvernos_policies(policy, expected):
    assert (await verdict([policy], pod())).startswith(expected)


async def test_a_variable_that_is_not_implemented_makes_no_error_a_refusal():
    variables = [{"name": "known", "expression": "resource.Get('v1', 'pods', 'a', 'b') != null"}]
    policy = validating_policy("object.spec.hostPID || variables.known", variables=variables)
    assert (await verdict([policy], pod())).startswith("not checked")


async def test_the_placeholders_of_a_secret_are_not_judged():
    secret = placed(manifest("v1", "Secret", "login", data={"a": "cmVkYWN0ZWQ="}))
    scope = {"resourceRules": [PODS_RULE | {"resources": ["secrets"]}]}
    by_value, by_name = "size(object.data.a) > 99", "object.metadata.name != 'login'"
    assert "Secret's values" in await verdict([validating_policy(by_value, matchConstraints=scope)], secret)
    assert await verdict([validating_policy(by_name, matchConstraints=scope)], secret) == REFUSED


async def test_a_deletion_is_judged_by_the_old_object():
    policy = cluster_policy("oldObject.metadata.name != 'web'", match=pods(operations=["DELETE"]))
    assert await verdict([policy], None, pod()) == REFUSED
    assert await verdict([template("false"), constraint()], None, pod()) == ALLOWED


def kyverno_controller(*args):
    labels = {"app.kubernetes.io/component": "admission-controller"}
    controller = web(namespace="kyverno", labels=labels)
    controller["spec"]["template"]["spec"]["containers"][0]["args"] = list(args)
    return controller


@pytest.mark.parametrize(
    ("policy", "api_version", "spec"),
    [
        (
            cluster_policy(),
            "kyverno.io/v2",
            {"exceptions": [{"policyName": "tags", "ruleNames": ["t*"]}], "match": pods()},
        ),
        (validating_policy(), "policies.kyverno.io/v1", {"policyRefs": [{"kind": "ValidatingPolicy", "name": "tags"}]}),
    ],
)
async def test_an_exception_counts_only_where_kyverno_honours_it(policy, api_version, spec):
    objects = [policy, placed(manifest(api_version, "PolicyException", "web", spec=spec))]
    everywhere = kyverno_controller("--enablePolicyException=true", "--exceptionNamespace=*")
    elsewhere = kyverno_controller("--enablePolicyException=true", "--exceptionNamespace=kyverno")
    assert await verdict([*objects, everywhere], pod()) == ALLOWED
    assert await verdict([*objects, elsewhere], pod()) == REFUSED
    assert await verdict([*objects, kyverno_controller()], pod()) == REFUSED
    assert (await verdict(objects, pod())).startswith("not checked: it is unknown whether")


@pytest.mark.parametrize(
    ("namespace", "data", "expected"),
    [
        ("kyverno", {"resourceFilters": "[Event,*,*] [*/*,sh*,*]"}, ALLOWED),
        ("shop", {"resourceFilters": "[*/*,shop,*]"}, REFUSED),
        ("kyverno", {"resourceFilters": "[Pod/?*,*,*]", "excludeGroups": "system:nodes"}, REFUSED),
        ("kyverno", {"resourceFilters": "", "webhooks": '{"objectSelector": {"matchLabels": {"a": "b"}}}'}, ALLOWED),
        ("kyverno", {"resourceFilters": "", "excludeUsernames": "ci"}, "not checked: the excludeUsernames"),
    ],
)
async def test_kyvernos_settings_exempt_requests(namespace, data, expected):
    settings = placed(manifest("v1", "ConfigMap", "kyverno", data=data), namespace)
    assert (await verdict([cluster_policy(), settings], pod())).startswith(expected)


async def test_a_refusal_is_in_doubt_if_a_mutation_or_an_unseen_exception_may_prevent_it():
    mutation = placed(cluster_policy(validate=None, mutate={"patchStrategicMerge": {"a": 1}}), "", name="fix")
    apply_to = [{"groups": [""], "versions": ["v1"], "kinds": ["Pod"]}]
    assign = manifest("mutations.gatekeeper.sh/v1", "AssignImage", "fix", spec={"applyTo": apply_to})
    assert await verdict([validating_policy(), mutation], web()) == "not checked: clusterpolicy/fix may change it first"
    assert (
        await verdict([template(), constraint(), assign], pod()) == "not checked: assignimage/fix may change it first"
    )
    gaps = [Gap("policyexceptions.kyverno.io", "", "forbidden")]
    assert "could not be read" in await verdict([cluster_policy()], pod(), gaps=gaps)
    assert "could not be read" in await verdict([cluster_policy()], pod(namespace="kube-system"))


def kyverno_mutation(**rule):
    rule = {"validate": None, "mutate": {"patchStrategicMerge": {"a": 1}}} | rule
    return placed(cluster_policy(**rule), "", name="fix")


def cel_mutation(**constraints):
    spec = {"matchConstraints": {"resourceRules": [PODS_RULE]} | constraints}
    return manifest("policies.kyverno.io/v1", "MutatingPolicy", "fix", spec=spec)


def gatekeeper_mutation(**match):
    return manifest("mutations.gatekeeper.sh/v1", "AssignMetadata", "fix", spec={"match": match})


@pytest.mark.parametrize("mutation", [kyverno_mutation(), cel_mutation(), gatekeeper_mutation()])
@pytest.mark.parametrize("policies", [[cluster_policy()], [validating_policy()], [template(), constraint()]])
async def test_no_verdict_is_claimed_after_a_mutation_by_either_engine(mutation, policies):
    found = await verdicts([*policies, mutation], request(pod("good:2")), request(pod()))
    assert found == [f"not checked: {mutation['kind'].lower()}/fix may change it first"] * 2


LABELLED = {"matchLabels": {"added": "later"}}


@pytest.mark.parametrize(
    "policies",
    [
        [cluster_policy(match={"resources": {"kinds": ["Pod"], "selector": LABELLED}})],
        [cluster_policy(match={"resources": {"kinds": ["Pod"], "annotations": {"added": "later"}}})],
        [validating_policy(matchConstraints={"resourceRules": [PODS_RULE], "objectSelector": LABELLED})],
        [validating_policy(matchConditions=[{"name": "a", "expression": "has(object.metadata.labels)"}])],
        [template(), constraint({"labelSelector": LABELLED})],
    ],
)
async def test_a_mutation_may_make_a_policy_select_an_object(policies):
    assert await verdict(policies, pod()) == ALLOWED
    assert "may change it first" in await verdict([*policies, gatekeeper_mutation()], pod())


@pytest.mark.parametrize(
    "mutation",
    [
        kyverno_mutation(match={"resources": {"kinds": ["Pod"], "namespaces": ["other"]}}),
        kyverno_mutation(exclude={"resources": {"namespaces": ["shop"]}}),
        kyverno_mutation(mutate={"targets": [{"kind": "ConfigMap"}], "patchStrategicMerge": {"a": 1}}),
        cel_mutation(namespaceSelector=LABELLED),
        gatekeeper_mutation(excludedNamespaces=["shop"]),
    ],
)
async def test_a_mutation_of_other_objects_leaves_the_verdicts(mutation):
    assert await verdicts([cluster_policy(), mutation], request(web("good:2")), request(web())) == [ALLOWED, REFUSED]


async def test_a_mutation_does_not_matter_to_a_policy_for_other_namespaces():
    elsewhere = constraint({"labelSelector": LABELLED, "namespaceSelector": LABELLED})
    assert await verdict([template(), elsewhere, gatekeeper_mutation()], pod()) == ALLOWED


@pytest.mark.parametrize("resource", ["assign.mutations.gatekeeper.sh", "mutatingpolicies.policies.kyverno.io"])
async def test_nothing_is_allowed_if_the_mutations_cannot_be_read(resource):
    assert "could not be read" in await verdict(
        [cluster_policy()], pod("good:2"), gaps=[Gap(resource, "", "forbidden")]
    )


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (constraint(enforcementAction="dryrun"), ALLOWED),
        (constraint({"namespaces": ["*op"], "name": "w*", "scope": "Namespaced"}), REFUSED),
        (constraint({"excludedNamespaces": ["sh*"]}), ALLOWED),
        (constraint({"scope": "Cluster"}), ALLOWED),
        (constraint({"source": "Generated"}), ALLOWED),
        (constraint({"labelSelector": {"matchLabels": {"a": "b"}}}), ALLOWED),
        (constraint({"namespaceSelector": {"matchLabels": {"tier": "prod"}}}), REFUSED),
        (constraint({"newField": 1}), "not checked: its field newField is not implemented"),
        (constraint() | {"kind": "Other"}, "not checked: its ConstraintTemplate could not be read"),
    ],
)
async def test_the_fields_of_a_constraint(given, expected):
    assert await verdict([template(), given], pod()) == expected


@pytest.mark.parametrize(
    ("point", "expected"), [("validation.gatekeeper.sh", REFUSED), ("audit.gatekeeper.sh", ALLOWED)]
)
async def test_a_scoped_action_counts_for_admission_only(point, expected):
    actions = [{"action": "deny", "enforcementPoints": [{"name": point}]}]
    scoped = constraint(enforcementAction="scoped", scopedEnforcementActions=actions)
    assert await verdict([template(), scoped], pod()) == expected


async def test_a_constraints_parameters_may_be_absent_or_have_defaults():
    schema = {"type": "object", "properties": {"strict": {"type": "boolean", "default": True}}}
    lenient = template("!has(variables.params.strict) || !variables.params.strict", schema)
    assert await verdict([lenient, constraint()], pod()) == ALLOWED
    assert await verdict([lenient, constraint(parameters={})], pod()) == REFUSED
    assert await verdict([lenient, constraint(parameters={"strict": False})], pod()) == ALLOWED


async def test_gatekeeper_refuses_a_workload_only_if_it_expands_it():
    spec = {"applyTo": [{"groups": ["apps"], "versions": ["v1"], "kinds": ["Deployment"]}]}
    spec |= {"templateSource": "spec.template", "generatedGVK": {"group": "", "version": "v1", "kind": "Pod"}}
    expansion = manifest("expansion.gatekeeper.sh/v1beta1", "ExpansionTemplate", "pods", spec=spec)
    assert await verdict([template(), constraint()], web()) == ALLOWED
    assert await verdict([template(), constraint(), expansion], web()) == REFUSED
    spec["enforcementAction"] = "warn"
    assert await verdict([template(), constraint(), expansion], web()) == ALLOWED


async def test_gatekeepers_settings_exempt_namespaces():
    match = [{"excludedNamespaces": ["sh*"], "processes": ["*"]}]
    config = placed(
        manifest("config.gatekeeper.sh/v1alpha1", "Config", "config", spec={"match": match}), "gatekeeper-system"
    )
    ignored = manifest(
        "v1", "Namespace", "", metadata={"name": "shop", "labels": {"admission.gatekeeper.sh/ignore": "1"}}
    )
    assert await verdict([template(), constraint(), config], pod()) == ALLOWED
    assert await verdict([template(), constraint(), ignored], pod()) == ALLOWED


async def test_a_rules_own_audit_outweighs_an_override_of_its_policy():
    policy = cluster_policy(spec={"validationFailureActionOverrides": [{"action": "Enforce", "namespaces": ["shop"]}]})
    policy["spec"]["rules"][0]["validate"]["failureAction"] = "Audit"
    assert await verdict([policy], pod()) == ALLOWED


async def test_only_the_autogen_of_a_validating_policy_keeps_a_workloads_namespace():
    in_shop = "object.metadata.namespace == 'shop'"
    assert await verdict([validating_policy(in_shop)], web()) == ALLOWED
    assert await verdict([cluster_policy(in_shop)], pod()) == ALLOWED
    assert (await verdict([cluster_policy(in_shop)], web())).startswith("refused: its expression fails")


@pytest.mark.parametrize(("engine", "namespace"), [("ClusterPolicy", "kyverno"), ("constraint", "gatekeeper-system")])
async def test_a_refusal_is_in_doubt_if_the_engines_own_release_was_not_rendered(engine, namespace):
    policies = ENGINES[engine](TAGGED)
    here, elsewhere = ([Gap("services", name, "a part could not be rendered")] for name in (namespace, "other"))
    assert (await verdict(policies, pod(), gaps=here)).startswith("not checked")
    assert await verdict(policies, pod(), gaps=elsewhere) == REFUSED
