"""Plans of commits that Argo CD deploys."""

import pytest

from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.gitops.argo.specs import FINALIZER
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from tests.support.argo_cd import URL, annotated, application, application_set
from tests.support.gitops_plans import deployed, plan_of, writes
from tests.support.gitops_sources import chart_files, commit, config_map, git, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import deployment, manifest, snapshot_of

pytestmark = [pytest.mark.long, needs_peer("helm", "kubectl")]

SHOP = {"cluster/shop.yaml": application(options=["CreateNamespace=true"]), "shop/web.yaml": deployment("web")}
NEW_IMAGE = {"shop/web.yaml": deployment("web", container={"image": "app:2"})}


def checkout(root, base, changes=None, removed=()):
    commit(root, base)
    git(root, "remote", "add", "origin", URL)
    for name in removed:
        (root / name).unlink()
    return write_tree(root, changes or {})


def job(image, **pod):
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}], **pod}
    return manifest("batch/v1", "Job", "migrate", spec={"template": {"spec": spec}})


def problems(report):
    return {str(problem.object): " ".join(problem.details) for problem in report.problems}


@pytest.mark.quick
async def test_a_sync_runs_hooks_applies_and_prunes(tmp_path):
    old = {
        "shop/old.yaml": config_map("old"),
        "shop/kept.yaml": annotated(config_map("kept"), sync_options="Prune=false"),
    }
    hook = {"shop/hook.yaml": annotated(job("app:2"), hook="PreSync")}
    report = await plan_of(checkout(tmp_path, SHOP | old, NEW_IMAGE | hook, old))
    assert writes(report) == {"deployment/web": "changed", "configmap/old": "deleted", "job/migrate": "created"}
    assert [str(restart.object) for restart in report.restarts] == ["deployment/web"]
    assert not report.problems


async def test_without_automated_pruning_a_removed_object_is_named(tmp_path):
    base = SHOP | {"cluster/shop.yaml": application(prune=False), "shop/old.yaml": config_map("old")}
    report = await plan_of(checkout(tmp_path, base, removed=["shop/old.yaml"]))
    assert not writes(report)
    assert [str(note.object) for note in report.notes] == ["configmap/old"]


async def test_a_hook_that_needs_a_later_object_stops_the_sync(tmp_path):
    changes = {
        "shop/hook.yaml": annotated(job("app:2", serviceAccountName="migrator"), hook="PreSync"),
        "shop/account.yaml": manifest("v1", "ServiceAccount", "migrator"),
    }
    report = await plan_of(checkout(tmp_path, SHOP, NEW_IMAGE | changes))
    assert "migrator" in problems(report)["job/migrate"]
    assert [(str(write.object), write.hook) for write in report.changes] == [("job/migrate", True)]


async def test_a_wave_that_needs_a_later_one_is_a_problem(tmp_path):
    changes = {
        "shop/web.yaml": deployment("web", container={"envFrom": [{"configMapRef": {"name": "late"}}]}),
        "shop/late.yaml": annotated(config_map("late"), sync_wave="1"),
    }
    report = await plan_of(checkout(tmp_path, SHOP, changes))
    assert "later wave" in problems(report)["deployment/web"]


async def test_healthy_waves_follow_each_other(tmp_path):
    report = await plan_of(
        checkout(tmp_path, SHOP, NEW_IMAGE | {"shop/a.yaml": annotated(config_map("a"), sync_wave="1")})
    )
    assert writes(report) == {"deployment/web": "changed", "configmap/a": "created"}
    assert not report.problems


@pytest.mark.parametrize("finalizers", [[], [FINALIZER]])
async def test_only_the_finalizer_deletes_an_applications_objects(tmp_path, finalizers):
    child = application()
    child["metadata"]["finalizers"] = finalizers
    base = SHOP | {"cluster/root.yaml": application("cluster"), "cluster/shop.yaml": child}
    base["shop/kept.yaml"] = annotated(config_map("kept"), sync_options="Delete=false")
    report = await plan_of(checkout(tmp_path, base, removed=["cluster/shop.yaml"]))
    assert writes(report) == {"application/shop": "deleted"} | ({"deployment/web": "deleted"} if finalizers else {})


@pytest.mark.parametrize("has_cluster", [False, True])
async def test_an_application_set_follows_its_folders(tmp_path, has_cluster):
    generator = {"git": {"repoURL": URL, "directories": [{"path": "apps/*"}]}}
    base = {"cluster/set.yaml": application_set(generator, "{{path.basename}}", "{{path}}")}
    base |= {"apps/a/a.yaml": config_map("a"), "apps/b/b.yaml": config_map("b")}
    root = checkout(tmp_path, base, chart_files("web", folder="apps/c/"), ["apps/a/a.yaml"])
    report = await plan_of(root, await deployed(root) if has_cluster else None)
    deleted = dict.fromkeys(["application/a", "configmap/a"], "deleted")
    assert writes(report) == deleted | dict.fromkeys(["application/c", "configmap/c-web"], "created")


async def test_a_chart_of_applications_can_be_the_start(tmp_path):
    base = {**chart_files("apps", folder="cluster/"), "cluster/templates/shop.yaml": application()}
    report = await plan_of(checkout(tmp_path, base | {"shop/web.yaml": deployment("web")}, NEW_IMAGE))
    assert writes(report) == {"deployment/web": "changed"}


async def test_another_destination_is_planned_only_on_request(tmp_path):
    edge = application(destination={"name": "edge", "namespace": "shop"})
    root = checkout(tmp_path, SHOP | {"cluster/shop.yaml": edge}, NEW_IMAGE)
    assert any("the cluster edge" in one.reason for one in (await plan_of(root)).not_checked)
    assert writes(await plan_of(root, destinations=["edge"])) == {"deployment/web": "changed"}


async def test_sync_options_decide_what_is_refused(tmp_path):
    big = config_map("big", text="x" * 300_000)
    root = checkout(tmp_path, SHOP | {"shop/job.yaml": job("a:1")}, {"shop/job.yaml": job("a:2"), "shop/big.yaml": big})
    assert problems(await plan_of(root)).keys() == {"job/migrate", "configmap/big"}
    write_tree(root, {"shop/job.yaml": annotated(job("a:2"), sync_options="Force=true,Replace=true")})
    write_tree(root, {"shop/big.yaml": annotated(big, sync_options="ServerSideApply=true")})
    assert not problems(await plan_of(root))


@pytest.mark.parametrize(("options", "ready"), [([], 2), (["RespectIgnoreDifferences=true"], 3)])
async def test_an_ignored_difference_starts_no_sync_but_is_kept_only_on_request(tmp_path, options, ready):
    rules = [{"group": "apps", "kind": "Deployment", "jsonPointers": ["/spec/replicas"]}]
    scaled = {"cluster/shop.yaml": application(options=options, ignoreDifferences=rules)}
    root = checkout(tmp_path, scaled | {"shop/web.yaml": deployment("web", 3)}, {"shop/web.yaml": deployment("web", 2)})
    cluster = await deployed(root)
    assert not writes(await plan_of(root, cluster))
    [restart] = (await plan_of(write_tree(root, NEW_IMAGE), cluster)).restarts
    assert restart.ready_after == ready


@pytest.mark.parametrize(("policy", "is_refused"), [("", False), ("HookFailed", True)])
async def test_manifests_with_a_changed_hook(tmp_path, policy, is_refused):
    old, new = (annotated(job(image), hook="PreSync", hook_delete_policy=policy) for image in ("app:1", "app:2"))
    change = Manifests([str(write_tree(tmp_path, {"job.yaml": new}))])
    await change.prepare()
    report = await make_plan(await snapshot_of(old), change, redactor=Redactor())
    assert bool(report.problems) == is_refused
    assert writes(report) == ({} if is_refused else {"job/migrate": "changed"})
    assert any("Argo CD" in text for text in report.assumptions) != is_refused


async def test_a_port_for_both_protocols_survives_a_client_side_apply(tmp_path):
    ports = [{"name": protocol.lower(), "containerPort": 53, "protocol": protocol} for protocol in ("TCP", "UDP")]
    old, new = ({"shop/web.yaml": deployment("web", 1, {"image": image, "ports": ports})} for image in ("a:1", "a:2"))
    report = await plan_of(checkout(tmp_path, SHOP | old, new))
    assert not report.problems
    assert writes(report) == {"deployment/web": "changed"}


async def test_a_succeeded_hook_stays_until_the_sync_ends(tmp_path):
    account = manifest("v1", "ServiceAccount", "hooks")
    temporary = {"hook_delete_policy": "BeforeHookCreation,HookSucceeded"}
    hooks = {
        "shop/account.yaml": annotated(account, hook="PreSync", **temporary),
        "shop/job.yaml": annotated(job("app:1", serviceAccountName="hooks"), hook="PostSync", **temporary),
    }
    assert not problems(await plan_of(checkout(tmp_path, SHOP, hooks)))


async def test_a_workload_cannot_rely_on_a_temporary_hook(tmp_path):
    changes = {
        "shop/hook.yaml": annotated(config_map("brief"), hook="PreSync", hook_delete_policy="HookSucceeded"),
        "shop/web.yaml": deployment("web", container={"envFrom": [{"configMapRef": {"name": "brief"}}]}),
        "shop/later.yaml": annotated(config_map("later"), sync_wave="1"),
    }
    assert "deployment/web" in problems(await plan_of(checkout(tmp_path, SHOP, changes)))


async def test_a_forced_replacement_that_the_live_object_asks_for_means_downtime(tmp_path):
    forced = {"shop/web.yaml": annotated(deployment("web"), sync_options="Force=true,Replace=true")}
    report = await plan_of(checkout(tmp_path, SHOP | forced, NEW_IMAGE))
    assert [restart.has_downtime for restart in report.restarts] == [True]


@pytest.mark.parametrize(
    ("revision", "fetched", "is_written", "is_in_doubt"),
    [
        ("stable", "HEAD", True, True),
        ("stable", "refs/tags/stable:refs/tags/stable", False, False),
        ("develop", "develop:refs/remotes/origin/develop", True, False),
        ("main", "HEAD", True, False),
    ],
)
async def test_a_name_that_a_shallow_clone_lacks_may_be_a_tag(tmp_path, revision, fetched, is_written, is_in_doubt):
    app = application(source={"targetRevision": revision})
    origin = commit(tmp_path / "origin", {"cluster/shop.yaml": app, "shop/a.yaml": config_map("a")}, "stable")
    git(origin, "branch", "develop")
    git(origin, "checkout", "-b", "feature")
    commit(origin, {"README": "later"})
    git(tmp_path, "clone", "--depth=1", origin.as_uri(), "clone")
    root = write_tree(tmp_path / "clone", {"shop/a.yaml": config_map("a", key="new")})
    git(root, "fetch", "--depth=1", "origin", fetched)
    git(root, "remote", "set-url", "origin", URL)
    report = await plan_of(root)
    assert writes(report) == ({"configmap/a": "changed"} if is_written else {})
    assert [one.what for one in report.not_checked] == (["whether stable is a branch"] if is_in_doubt else [])


@pytest.mark.long(but_every=5)
@pytest.mark.parametrize(
    ("ref", "tag", "is_in_doubt"),
    [
        ("heads/1.x", "v2.0.0", False),
        ("remotes/upstream/2.4-stable", "v2.4.0", False),
        ("remotes/origin/20260101", "", False),
        ("heads/1.x", "v1.2.0", True),
        ("heads/stable", "stable", True),
    ],
)
async def test_git_says_what_is_a_branch(tmp_path, ref, tag, is_in_doubt):
    name = ref.rpartition("/")[2]
    app = application(source={"targetRevision": name})
    root = commit(tmp_path / "clone", {"cluster/shop.yaml": app, "shop/a.yaml": config_map("a")}, tag)
    git(root, "update-ref", f"refs/{ref}", "HEAD")
    git(root, "remote", "add", "origin", URL)
    report = await plan_of(write_tree(root, {"shop/a.yaml": config_map("a", key="new")}))
    assert writes(report) == {"configmap/a": "changed"}
    assert [one.what for one in report.not_checked] == ([f"whether {name} is a branch"] if is_in_doubt else [])
