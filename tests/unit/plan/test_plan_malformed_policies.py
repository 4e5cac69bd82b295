"""An error while a policy is evaluated is blamed on the policy only if the policy is malformed."""

import pytest

from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.kyverno.mutators import KyvernoMutator
from tests.support.plans import manifest
from tests.support.policies import PODS_RULE, cluster_policy, constraint, pod, template, validating_policy, verdict, web

OWN_DEFECT = "not checked: a defect of Sextant"
SELECTOR = {"matchLabels": {"tier": "prod"}, "matchExpressions": [{"key": "a", "operator": "NotIn", "values": ["b"]}]}
CONDITIONS = [{"name": "always", "expression": "true"}]
PODS = {"kinds": ["Pod"], "operations": ["CREATE"], "namespaces": ["shop"], "namespaceSelector": SELECTOR}
MATCH = {"any": [{"resources": PODS}]}
MUTATOR = manifest("kyverno.io/v1", "ClusterPolicy", "labels", spec={"rules": [
    {"name": "label", "match": MATCH, "mutate": {"patchStrategicMerge": {}}}
]})  # fmt: skip
EXPANSION = {
    "applyTo": [{"groups": ["apps"], "versions": ["v1"], "kinds": ["Deployment"]}],
    "templateSource": "spec.template",
    "generatedGVK": {"group": "", "version": "v1", "kind": "Pod"},
}
WELL_FORMED = {
    "ValidatingPolicy": [
        validating_policy(
            matchConstraints={"resourceRules": [PODS_RULE], "namespaceSelector": SELECTOR},
            matchConditions=CONDITIONS,
            variables=CONDITIONS,
            validationActions=["Deny"],
            autogen={"podControllers": {"controllers": ["deployments"]}},
            evaluation={"admission": {"enabled": True}},
        ),
        manifest("policies.kyverno.io/v1", "PolicyException", "e", spec={"policyRefs": [{"kind": "A", "name": "b"}]}),
    ],
    "ClusterPolicy": [
        cluster_policy(
            spec={"validationFailureActionOverrides": [{"action": "Enforce", "namespaces": ["shop"]}]},
            match=MATCH,
            exclude={"resources": {"kinds": ["Pod"], "namespaces": ["other"]}},
            celPreconditions=CONDITIONS,
        ),
        manifest(
            "kyverno.io/v2",
            "PolicyException",
            "e",
            spec={"exceptions": [{"policyName": "tags", "ruleNames": ["other"]}], "match": MATCH},
        ),
    ],
    "mutator": [cluster_policy(), MUTATOR],
    "constraint": [
        template(schema={"type": "object", "properties": {"tag": {"type": "string", "default": "a"}}}),
        constraint(
            {"namespaces": ["shop"], "namespaceSelector": SELECTOR},
            parameters={"tag": "b"},
            enforcementAction="scoped",
            scopedEnforcementActions=[{"action": "deny", "enforcementPoints": [{"name": "*"}]}],
        ),
        manifest("expansion.gatekeeper.sh/v1beta1", "ExpansionTemplate", "pods", spec=EXPANSION),
    ],
}


def damaged(value):
    """Yield copies in which one part is missing or has another type."""
    yield from (other for other in (None, 1, "text", [], [1], {}, {"a": 1}) if other != value)
    if isinstance(value, dict):
        for key, inner in value.items():
            yield {name: kept for name, kept in value.items() if name != key}
            yield from (value | {key: other} for other in damaged(inner))
    elif isinstance(value, list):
        yield from ([other, *value[1:]] for other in damaged(value[0]))


def fail(*_arguments):
    raise TypeError("a slip")


@pytest.mark.parametrize("objects", WELL_FORMED.values(), ids=WELL_FORMED)
async def test_an_own_error_is_not_blamed_on_the_policy(objects, monkeypatch):
    monkeypatch.setattr(Validations, "violation", fail)
    found = await verdict(objects, pod())
    assert found.startswith(OWN_DEFECT)
    assert found.endswith("TypeError('a slip') in test_plan_malformed_policies.py, fail")


async def test_an_own_error_in_matching_a_mutator_is_not_hidden(monkeypatch):
    monkeypatch.setattr(KyvernoMutator, "matches", fail)
    assert (await verdict(WELL_FORMED["mutator"], pod())).startswith(OWN_DEFECT)


@pytest.mark.slow
@pytest.mark.parametrize("objects", WELL_FORMED.values(), ids=WELL_FORMED)
async def test_no_damage_to_a_policy_is_blamed_on_sextant(objects):
    misjudged = []
    for place, obj in enumerate(objects):
        for spec in damaged(obj["spec"]):
            changed = [*objects[:place], obj | {"spec": spec}, *objects[place + 1 :]]
            verdicts = [await verdict(changed, subject) for subject in (pod(), web())]
            misjudged += [(found, spec) for found in verdicts if found.startswith(OWN_DEFECT)]
    assert not misjudged
