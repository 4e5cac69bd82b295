"""Policies in whole plans: from a running cluster, through the real kubectl, to the report."""

import pytest

from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.source import read_only, read_snapshot
from tests.integration.plan.test_plan_change import source  # noqa: F401 - a fixture
from tests.support.gitops_plans import CHART, kustomization, plan_of, release
from tests.support.gitops_sources import commit, config_map, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, manifest
from tests.support.policies import (
    PODS_RULE,
    cluster_policy,
    constraint,
    cron_job,
    placed,
    template,
    validating_policy,
    web,
)

pytestmark = [needs_peer("kubectl"), pytest.mark.long]
ADMISSION = "admissionregistration.k8s.io/v1"
SHOP = manifest("v1", "Namespace", "shop")


def definition_of(obj):
    api_group, version = obj["apiVersion"].split("/")
    plural = obj["kind"].lower().replace("policy", "policie").removesuffix("s") + "s"
    found = definition()
    found["metadata"]["name"] = f"{plural}.{api_group}"
    found["spec"] |= {"group": api_group, "names": {"plural": plural, "kind": obj["kind"]}}
    found["spec"]["scope"] = "Namespaced" if "namespace" in obj["metadata"] else "Cluster"
    found["spec"]["versions"][0]["name"] = version
    return found


async def install(cluster, *objects):
    await cluster.apply(*map(definition_of, objects))
    await cluster.apply(*objects)


async def plan(cluster, *objects, namespaces=(), edit=lambda snapshot: None):
    change = cluster.manifests(*objects)
    client, redactor = read_only(cluster.cluster.client()), Redactor()
    scope = {"context": "test", "default_namespace": "shop", "namespaces": namespaces, "wanted": await change.prepare()}
    snapshot = await read_snapshot(client, **scope, redactor=redactor, progress=lambda _: None)
    edit(snapshot)
    return await make_plan(snapshot, change, redactor=redactor, source=client)


def problems(report):
    return [(str(one.object), one.message, *one.details) for one in report.problems]


@pytest.mark.ci
async def test_three_engines_refuse_a_bad_image_and_pass_a_good_one(source):  # noqa: F811
    await source.apply(SHOP, web("app:1"))
    await install(source, cluster_policy(), validating_policy(), template(), constraint())
    service = {"service": {"namespace": "gatekeeper-system", "name": "webhook"}}
    webhook = {"name": "validation.gatekeeper.sh", "clientConfig": service, "rules": [PODS_RULE]}
    webhook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"], "failurePolicy": "Ignore"}
    await source.apply(manifest(ADMISSION, "ValidatingWebhookConfiguration", "gatekeeper", webhooks=[webhook]))

    bad = await plan(source, web("bad:latest"))
    details = ("clusterpolicy/tags: no latest", "tags/tags: no latest", "validatingpolicy/tags: no latest")
    assert (problems(bad), bad.not_checked) == ([("deployment/web", "refused (policy)", *details)], [])
    good = await plan(source, web("good:2"))
    assert (good.problems, good.not_checked, good.not_run) == ([], [], [])


@pytest.mark.root
@needs_peer("kyverno")
async def test_the_real_kyverno_judges_a_workload_by_a_pattern_for_pods(source):  # noqa: F811
    await source.apply(SHOP, web("app:1"))
    validate = {"message": "no latest", "pattern": {"spec": {"containers": [{"image": "!*:latest"}]}}}
    await install(source, cluster_policy(validate=validate))

    bad = await plan(source, web("bad:latest"))
    message = "validation error: no latest. rule autogen-tag failed at path /spec/template/spec/containers/0/image/"
    assert problems(bad) == [("deployment/web", "refused (policy)", f"clusterpolicy/tags: {message}")]
    good = await plan(source, web("good:2"))
    assert (bad.not_checked, good.problems, good.not_checked) == ([], [], [])


async def test_gatekeeper_stops_the_pods_of_a_workload_unless_its_config_exempts_them(source):  # noqa: F811
    await source.apply(SHOP, manifest("v1", "Namespace", "gatekeeper-system"))
    await install(source, template(), constraint())
    stopped = ("its new pods will be refused (policy)", "tags/tags: no latest")
    assert problems(await plan(source, web(), cron_job())) == [("cronjob/job", *stopped), ("deployment/web", *stopped)]

    spec = {"match": [{"excludedNamespaces": ["shop"], "processes": ["webhook"]}]}
    config = manifest("config.gatekeeper.sh/v1alpha1", "Config", "config", spec=spec)
    await install(source, placed(config, "gatekeeper-system"))
    assert problems(await plan(source, web(), namespaces=["shop"])) == []


async def test_a_policy_that_the_change_adds_counts_for_existing_workloads(source):  # noqa: F811
    await source.apply(SHOP, web(), definition_of(validating_policy()))
    await install(source, cluster_policy(), template("request.userInfo.uid == ''"), constraint())
    report = await plan(source, validating_policy())
    assert problems(report) == [
        ("deployment/web", "its new pods will be refused (policy)", "validatingpolicy/tags: no latest")
    ]
    assert "enforcing policies" not in [one.what for one in report.not_checked]


async def test_a_mutation_of_the_workload_may_save_its_pods(source):  # noqa: F811
    await source.apply(SHOP)
    match = {"resources": {"kinds": ["Deployment"]}}
    mutation = cluster_policy(match=match, validate=None, mutate={"patchStrategicMerge": {"a": 1}})
    await install(source, mutation, validating_policy(autogen={"podControllers": {"controllers": []}}))
    report = await plan(source, web())
    reason = "it may refuse deployment/web in shop: clusterpolicy/tags may change it first"
    assert (report.problems, [one.reason for one in report.not_checked]) == ([], [reason])


async def test_an_edited_mutation_may_make_the_next_pods_violate_a_policy(source):  # noqa: F811
    await source.apply(SHOP, web("good:2"))
    await install(source, cluster_policy(validate=None, mutate={"patchStrategicMerge": {"a": 1}}), validating_policy())
    report = await plan(source, cluster_policy(validate=None, mutate={"patchStrategicMerge": {"a": 2}}))
    reasons = [one.reason for one in report.not_checked if one.what == "enforcing policies"]
    assert reasons == ["it may refuse deployment/web in shop: clusterpolicy/tags may change it first"]


@pytest.mark.parametrize("bound_to", ["default", "shop"])
async def test_an_admission_policys_parameters_are_read_in_another_namespace(source, bound_to):  # noqa: F811
    spec = {"matchConstraints": {"resourceRules": [PODS_RULE | {"apiGroups": ["apps"], "resources": ["deployments"]}]}}
    spec["paramKind"] = {"apiVersion": "v1", "kind": "ConfigMap"}
    spec["validations"] = [{"expression": "object.metadata.name != params.data.name"}]
    binding = {
        "policyName": "names",
        "validationActions": ["Deny"],
        "paramRef": {"namespace": "default", "name": "forbidden", "parameterNotFoundAction": "Deny"},
        "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": bound_to}}},
    }
    await source.apply(
        SHOP,
        manifest("v1", "ConfigMap", "forbidden", data={"name": "web"}),
        manifest(ADMISSION, "ValidatingAdmissionPolicy", "names", spec=spec),
        manifest(ADMISSION, "ValidatingAdmissionPolicyBinding", "names", spec=binding),
    )
    can_match = bound_to == "shop"
    report = await plan(source, web(), namespaces=["shop"])
    assert ([one.message for one in report.problems], report.not_checked) == (["refused (policy)"] * can_match, [])

    def hide_parameters(snapshot):
        for objects in snapshot.objects.values():
            objects[:] = [obj for obj in objects if obj["metadata"]["name"] != "forbidden"]

    report = await plan(source, web(), namespaces=["shop"], edit=hide_parameters)
    assert (report.problems, [one.what for one in report.not_checked]) == ([], ["admission policies"] * can_match)


async def test_a_commit_is_judged_by_the_policies_and_settings_of_its_repository(tmp_path):
    filters = manifest("v1", "ConfigMap", "kyverno", data={"resourceFilters": "[*/*,shop,*]"})
    tree = {f"cluster/{name}.yaml": kustomization(name, targetNamespace="") for name in ("policies", "shop")}
    tree |= {"shop/namespace.yaml": SHOP, "shop/web.yaml": web("app:1")}
    objects = [manifest("v1", "Namespace", "kyverno"), placed(filters, "kyverno"), cluster_policy()]
    tree |= {f"policies/{obj['kind']}.yaml": obj for obj in [*objects, template(), constraint()]}
    commit(tmp_path, tree)
    write_tree(tmp_path, {"shop/web.yaml": web("bad:latest")})
    stopped = ("deployment/web", "its new pods will be refused (policy)", "tags/tags: no latest")
    assert problems(await plan_of(tmp_path)) == [stopped]


async def test_a_refusal_that_a_variables_placeholder_may_cause_is_no_problem(tmp_path):
    variables = {"substituteFrom": [{"kind": "Secret", "name": "absent"}]}
    policy = validating_policy("object.spec.containers.all(c, c.image.startsWith('registry.test/'))")
    tree = {"cluster/shop.yaml": kustomization("shop", postBuild=variables), "cluster/policy.yaml": policy}
    commit(tmp_path, tree | {"shop/web.yaml": web("${REGISTRY}/web:1")})
    report = await plan_of(write_tree(tmp_path, {"shop/web.yaml": web("${REGISTRY}/web:2")}))
    assert not report.problems
    assert any("placeholder" in one.reason for one in report.not_checked if one.what == "enforcing policies")
    assert (await plan_of(write_tree(tmp_path, {"shop/web.yaml": web("elsewhere.test/web:2")}))).problems


@needs_peer("helm")
async def test_hooks_are_judged_too(tmp_path):
    scope = {"resourceRules": [PODS_RULE | {"resources": ["configmaps"]}]}
    policy = validating_policy("object.metadata.name != 'hook'", matchConstraints=scope)
    commit(tmp_path, CHART | {"cluster/policy.yaml": policy, "cluster/web.yaml": release("web")})
    hook = placed(config_map("hook"), "default", annotations={"helm.sh/hook": "pre-upgrade"})
    report = await plan_of(write_tree(tmp_path, {"cluster/web.yaml": release("web", hook)}))
    assert problems(report) == [("configmap/hook", "refused (policy)", "validatingpolicy/tags: no latest")]


async def test_a_cluster_policy_without_its_definition_judges_other_namespaces_than_its_kustomizations(tmp_path):
    tree = {"cluster/policies.yaml": kustomization("policies", targetNamespace="policies")}
    tree |= {"cluster/shop.yaml": kustomization("shop", targetNamespace="shop"), "shop/web.yaml": web("app:1")}
    commit(tmp_path, tree | {f"policies/{obj['kind']}.yaml": obj for obj in (cluster_policy(), validating_policy())})
    report = await plan_of(write_tree(tmp_path, {"shop/web.yaml": web("bad:latest")}))
    details = ("clusterpolicy/tags: no latest", "validatingpolicy/tags: no latest")
    assert problems(report) == [("deployment/web", "refused (policy)", *details)]
