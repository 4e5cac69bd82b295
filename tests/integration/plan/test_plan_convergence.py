"""After a change every owner acts again, and the plan judges the worst moment and the end."""

import pytest

from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.formats import as_text
from sextant._tools.plan.gitops.argo.specs import FINALIZER
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.verdict import failures, identify, judged
from tests.support.argo_cd import URL, application
from tests.support.gitops_plans import CHART, deployed, kustomization, plan_of, release, writes
from tests.support.gitops_sources import commit, config_map, git, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service, snapshot_of

pytestmark = [pytest.mark.ci, needs_peer("helm", "kubectl")]

REQUESTS = {"resources": {"requests": {"cpu": "10m"}}}


def checkout(root, base, changes):
    git(commit(root, base), "remote", "add", "origin", URL)
    return write_tree(root, changes)


def said(entries):
    return {str(entry.object): entry.message for entry in entries}


def autoscaler(least):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "minReplicas": least, "maxReplicas": 9}
    return manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=spec)


def web(replicas=1, image="app:1"):
    return deployment("web", replicas, REQUESTS | {"image": image})


def cascading(owner):
    return owner | {"metadata": owner["metadata"] | {"finalizers": [FINALIZER]}}


def self_managed(root):
    return {
        "cluster/root.yaml": root,
        "cluster/shop.yaml": cascading(application(options=["CreateNamespace=true"])),
        "cluster/kustomization.yaml": {"resources": ["root.yaml", "shop.yaml"]},
        "shop/web.yaml": web(),
    }


WITHOUT_ROOT = {"cluster/kustomization.yaml": {"resources": ["shop.yaml"]}}


@pytest.mark.parametrize("has_cluster", [False, True])
@pytest.mark.parametrize("entry", ["cluster", "cluster/root.yaml"])
async def test_a_root_that_prunes_itself_takes_everything_with_it(tmp_path, entry, has_cluster):
    root = checkout(tmp_path, self_managed(cascading(application("cluster"))), WITHOUT_ROOT)
    report = await plan_of(root, await deployed(root) if has_cluster else None, entry=entry)
    assert writes(report) == dict.fromkeys(["application/cluster", "application/shop", "deployment/web"], "deleted")
    assert list(said(report.problems)) == ["application/cluster"]
    assert "deployment/web" in report.problems[0].message


async def test_a_root_without_the_finalizer_goes_alone(tmp_path):
    report = await plan_of(checkout(tmp_path, self_managed(application("cluster")), WITHOUT_ROOT))
    assert (writes(report), report.problems) == ({"application/cluster": "deleted"}, [])
    assert "prunes itself" in said(report.notes)["application/cluster"]


async def test_a_kustomization_that_prunes_itself_is_a_problem(tmp_path):
    base = {
        "cluster/sync.yaml": kustomization("flux-system", path="cluster", targetNamespace=""),
        "cluster/shop.yaml": kustomization("shop"),
        "shop/web.yaml": web(),
    }
    report = await plan_of(checkout(tmp_path, base, {"cluster/sync.yaml": ""}))
    assert "deployment/web" in said(report.problems)["kustomization/flux-system"]


def twins(**images):
    files = {}
    for name, image in images.items():
        container = {"image": image, "envFrom": [{"configMapRef": {"name": name}}]}
        files |= {f"cluster/{name}.yaml": kustomization(name), f"{name}/settings.yaml": config_map(name)}
        files[f"{name}/web.yaml"] = deployment("web", container=container)
    return files


async def test_the_surviving_owner_applies_a_shared_object_again(tmp_path):
    report = await plan_of(checkout(tmp_path, twins(one="app:1", two="app:1"), {"cluster/two.yaml": ""}))
    assert not report.problems
    assert writes(report) == {"kustomization/two": "deleted", "configmap/two": "deleted", "deployment/web": "changed"}
    assert [
        (field.old, field.new) for write in report.changes for field in write.fields if "envFrom" in field.path
    ] == [("two", "one")]
    assert [str(restart.object) for restart in report.restarts] == ["deployment/web"]


async def test_owners_that_begin_to_fight_are_a_problem(tmp_path):
    report = await plan_of(checkout(tmp_path, twins(one="app:1"), twins(two="app:2")))
    assert said(report.problems) == {
        "deployment/web": "kustomization/one, kustomization/two overwrite each other at every reconciliation"
    }


async def test_an_old_fight_does_not_stop_a_commit(tmp_path):
    report = await plan_of(checkout(tmp_path, twins(one="app:1", two="app:1"), twins(one="app:2", two="app:2")))
    assert not report.problems
    assert "overwrite each other" in said(report.existing)["deployment/web"]


async def test_an_owner_that_corrects_drift_undoes_a_release(tmp_path):
    base = CHART | {"cluster/shop.yaml": kustomization("shop"), "shop/web.yaml": web()}
    report = await plan_of(checkout(tmp_path, base, {"cluster/web.yaml": release("web", web(image="app:2"))}))
    assert "kustomization/shop also declares it, and undoes" in said(report.problems)["deployment/web"]


async def test_a_pruned_namespace_takes_the_objects_of_another_owner(tmp_path):
    base = {
        "cluster/homes.yaml": kustomization("homes", targetNamespace=""),
        "cluster/shop.yaml": kustomization("shop", targetNamespace="shop"),
        "homes/shop.yaml": manifest("v1", "Namespace", "shop"),
        "shop/web.yaml": web(),
    }
    report = await plan_of(checkout(tmp_path, base, {"homes/shop.yaml": ""}))
    assert "still declares what the commit deletes: deployment/web" in said(report.problems)["kustomization/shop"]


SHOP = {"cluster/shop.yaml": kustomization("shop"), "shop/web.yaml": web()}


async def test_a_new_autoscaler_fights_with_declared_replicas(tmp_path):
    report = await plan_of(checkout(tmp_path, SHOP, {"shop/scale.yaml": autoscaler(3)}))
    assert "sets its replicas back to 1" in said(report.problems)["deployment/web"]


@pytest.mark.parametrize("corrects_drift", [False, True])
@pytest.mark.parametrize("tool", ["Argo CD", "Flux"])
async def test_only_an_owner_that_corrects_drift_fights(tmp_path, tool, corrects_drift):
    def files(*objects):
        if tool == "Flux":
            mode = "enabled" if corrects_drift else "warn"
            return CHART | {"cluster/web.yaml": release("web", *objects, driftDetection={"mode": mode})}
        policy = {"automated": {"selfHeal": corrects_drift}, "syncOptions": ["CreateNamespace=true"]}
        return {"cluster/shop.yaml": application(syncPolicy=policy)} | {
            f"shop/{one['kind']}.yaml": one for one in objects
        }

    report = await plan_of(checkout(tmp_path, files(web()), files(web(), autoscaler(3))))
    assert ["sets its replicas back" in problem.message for problem in report.problems] == [True] * corrects_drift


async def test_an_old_fight_with_an_autoscaler_does_not_stop_a_commit(tmp_path):
    base = SHOP | {"shop/scale.yaml": autoscaler(3)}
    report = await plan_of(checkout(tmp_path, base, {"shop/web.yaml": web(image="app:2")}))
    assert not report.problems
    assert "sets its replicas back to 1" in said(report.existing)["deployment/web"]


async def plan_of_manifests(tmp_path, before, *after, **options):
    write_tree(tmp_path, {f"{number}.yaml": obj for number, obj in enumerate(after)})
    change = Manifests([str(tmp_path)], **options)
    await change.prepare()
    return await make_plan(
        await snapshot_of(*before) if isinstance(before, list) else before, change, redactor=Redactor()
    )


async def test_a_second_autoscaler_is_a_problem(tmp_path):
    second = autoscaler(1) | {"metadata": {"name": "second"}}
    report = await plan_of_manifests(tmp_path, [web(), autoscaler(1)], second)
    assert "has several autoscalers" in said(report.problems)["deployment/web"]


async def test_an_owner_that_would_undo_kubectls_change_is_named(tmp_path):
    cluster = await deployed(checkout(tmp_path / "fleet", SHOP, {}))
    report = await plan_of_manifests(tmp_path / "edit", cluster, web(image="app:2"))
    (owner,) = report.not_run
    assert owner.startswith("kustomization/shop in flux-system, which undoes this for deployment/web")


def prunable(obj, **metadata):
    applied = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    return obj | {"metadata": obj["metadata"] | {"labels": {"set": "a"}, "annotations": applied} | metadata}


@pytest.mark.parametrize("removes_operator", [False, True])
async def test_a_finalizer_holds_a_deletion_only_if_its_operator_goes_too(tmp_path, removes_operator):
    rule = {"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["update"]}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "operator"}
    subjects = [{"kind": "ServiceAccount", "name": "default"}]
    snapshot = await snapshot_of(
        definition(),
        manifest("rbac.authorization.k8s.io/v1", "Role", "operator", rules=[rule]),
        manifest("rbac.authorization.k8s.io/v1", "RoleBinding", "operator", roleRef=role, subjects=subjects),
        manifest("v1", "ServiceAccount", "web"),
        prunable(deployment("operator", 1)),
        prunable(manifest("example.com/v1", "Widget", "db"), finalizers=["example.com/cleanup"]),
        config_map("made"),
        deployment("web", 1, {"envFrom": [{"configMapRef": {"name": "made"}}]}, serviceAccountName="web"),
    )
    objects = {obj["metadata"]["name"]: obj for found in snapshot.objects.values() for obj in found}
    owner = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "db", "uid": objects["db"]["metadata"]["uid"]}
    objects["made"]["metadata"]["ownerReferences"] = [owner]
    kinds = ["example.com/v1/Widget", *["apps/v1/Deployment"] * removes_operator]
    pruning = {"prune": True, "selector": "set=a", "prune_allowlist": kinds}
    report = await plan_of_manifests(tmp_path, snapshot, prunable(config_map("kept")), **pruning)
    messages = " ".join(problem.message for problem in report.problems)
    assert ("only deployment/operator in default could remove its finalizer" in messages) == removes_operator
    assert ("ConfigMap made does not exist" in messages) != removes_operator


@pytest.mark.parametrize(("least", "conflict"), [(4, "below the minReplicas 4"), (1, "has chosen 4 for its load")])
async def test_replicas_that_overrule_an_autoscaler_are_a_problem(tmp_path, least, conflict):
    report = await plan_of_manifests(tmp_path, [web(4), autoscaler(least)], web(1, "app:2"))
    assert conflict in said(report.problems)["deployment/web"]
    assert [(one.old, one.new) for one in report.changes[0].fields if one.path == "spec.replicas"] == [(4, 1)]


async def test_scaling_down_together_with_the_autoscaler_is_no_problem(tmp_path):
    report = await plan_of_manifests(tmp_path, [web(4), autoscaler(4)], web(2), autoscaler(2))
    assert not report.problems


async def test_a_service_that_is_empty_for_a_moment_is_named(tmp_path):
    relabelled = web()
    relabelled["spec"]["template"]["metadata"]["labels"]["version"] = "2"
    narrowed = service("web", selector={"app": "web", "version": "2"})
    report = await plan_of_manifests(tmp_path, [web(), service("web")], narrowed, relabelled)
    assert said(report.notes) == {"service/web": "has no ready endpoints for a while"}
    strict = judged(report, ["downtime"], {})
    key = identify(report.notes[0])
    assert failures(strict) == ["downtime"]
    assert all(text in as_text(strict) for text in ("Downtime:\n  ! service/web", key, "1 Service with downtime"))
    assert failures(judged(report, ["downtime"], {key: "at night"})) == failures(report) == []


async def test_documentation_is_no_input_of_a_part_from_another_repository(tmp_path):
    base = {"cluster/far.yaml": application("far", {"repoURL": "https://far.test/charts"}), "README.md": "old"}
    base |= {"cluster/shop.yaml": application(options=["CreateNamespace=true"]), "shop/web.yaml": web()}
    report = await plan_of(checkout(tmp_path, base, {"README.md": "new", ".github/workflows/ci.yaml": "on: push"}))
    assert (report.changes, report.not_checked) == ([], [])


async def test_a_deleted_workload_names_the_one_that_still_runs_its_image(tmp_path):
    report = await plan_of(checkout(tmp_path, SHOP | {"shop/job.yaml": deployment("worker")}, {"shop/job.yaml": ""}))
    assert "only deployment/web in default still runs app" in said(report.notes)["deployment/worker"]
