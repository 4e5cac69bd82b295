"""Where the plan of a commit starts, and what it says of the parts that it does not follow."""

import pytest

from sextant._tools.cli.commands.plan import plan
from sextant._tools.plan.custom.schemas import PRESERVES
from sextant._tools.plan.gitops.base_cluster import empty_cluster
from sextant._tools.plan.gitops.change import GitOpsOptions, gitops
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.redaction import Redactor
from tests.support.argo_cd import URL, application
from tests.support.gitops_plans import CHART, kustomization, plan_of, writes
from tests.support.gitops_sources import commit, config_map, git, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest

pytestmark = [pytest.mark.long, needs_peer("helm", "kubectl")]

SHOP = application(options=["CreateNamespace=true"])


@pytest.fixture
def checkout(tmp_path):
    root = tmp_path / "checkout"
    commit(root, {"root.yaml": SHOP, "shop/old.yaml": config_map("old"), "unused.yaml": config_map("old")})
    git(root, "remote", "add", "origin", URL)
    return write_tree(root, {"shop/new.yaml": config_map("new")})


async def test_a_file_is_read_without_its_neighbours(checkout):
    root = checkout / "root.yaml"
    root.write_text(root.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert writes(await plan_of(checkout, entry="root.yaml")) == {"configmap/new": "created"}


async def test_a_file_that_no_longer_parses_is_a_problem(checkout):
    report = await plan_of(write_tree(checkout, {"root.yaml": "kind: ["}), entry="root.yaml")
    assert [problem.object.name for problem in report.problems] == ["root.yaml"]


async def test_a_folder_that_does_not_build_suggests_a_file(checkout):
    with pytest.raises(PlanError, match=r"\.\sTo start at .* name its file"):
        await plan_of(checkout, entry=".")


async def test_a_checkout_that_no_application_reads_is_not_fully_checked(checkout, tmp_path):
    upstream = write_tree(tmp_path / "upstream", {"shop/old.yaml": config_map("old")})
    git(checkout, "remote", "set-url", "origin", "https://git.example.com/fork")
    report = await plan_of(checkout, entry="root.yaml", mirrors={URL: str(upstream)})
    assert [one.what for one in report.not_checked] == ["what application/shop deploys", "the rest of the checkout"]
    report = await plan_of(checkout, entry="root.yaml", mirrors={URL: str(checkout)})
    assert writes(report) == {"configmap/new": "created"}
    assert not report.not_checked


async def test_the_canary_of_a_changed_workload_is_named(tmp_path):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    canary = manifest("flagger.app/v1beta1", "Canary", "web", spec={"targetRef": target})
    apps = {"apps/web.yaml": deployment("web"), "apps/canary.yaml": canary}
    commit(tmp_path, {"cluster/apps.yaml": kustomization("apps")} | apps)
    report = await plan_of(write_tree(tmp_path, {"apps/web.yaml": deployment("web", container={"image": "app:2"})}))
    assert "canary/web in default, which rolls out deployment/web in its own way" in report.not_run


def with_chart(*objects):
    chart = {"name": "chart", "valuesInline": {"objects": list(objects)}}
    return CHART | {"cluster/kustomization.yaml": {"helmGlobals": {"chartHome": ".."}, "helmCharts": [chart]}}


async def test_a_folder_of_applications_may_have_helm_charts(tmp_path):
    git(commit(tmp_path, with_chart(SHOP) | {"shop/old.yaml": config_map("old")}), "remote", "add", "origin", URL)
    report = await plan_of(write_tree(tmp_path, {"shop/new.yaml": config_map("new")}))
    assert (writes(report), report.not_checked) == ({"configmap/new": "created"}, [])


async def test_a_folder_of_flux_may_not_have_helm_charts(tmp_path):
    commit(tmp_path, {"cluster/apps.yaml": kustomization("apps"), "apps/a.yaml": config_map("a")})
    report = await plan_of(write_tree(tmp_path, with_chart(kustomization("apps"))))
    assert ["helmCharts" in str(problem) for problem in report.problems] == [True]


async def test_a_new_root_is_named_and_may_declare_its_own_namespace(tmp_path):
    home = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "argocd"}}
    git(commit(tmp_path, {"shop/a.yaml": config_map("a"), "shop/home.yaml": home}), "remote", "add", "origin", URL)
    report = await plan_of(write_tree(tmp_path, {"root.yaml": SHOP}), entry="root.yaml")
    assert not report.problems
    assert writes(report)["configmap/a"] == "created"
    assert [gap.what for gap in report.not_checked] == ["whether namespace/argocd exists"]
    assert any("The root root.yaml is new" in text for text in report.assumptions)


async def test_a_plugin_without_a_name_can_be_declared(checkout):
    commit(checkout, {"root.yaml": application(source={"plugin": {}}, options=["CreateNamespace=true"])})
    write_tree(checkout, {"shop/third.yaml": config_map("third")})
    [gap] = (await plan_of(checkout, entry="root.yaml", plugins={"other": "directory"})).not_checked
    assert "--plugin TOOL" in gap.reason
    plugins = plan.make_context("plan", ["--plugin", "directory"]).params["plugins"]
    assert writes(await plan_of(checkout, entry="root.yaml", plugins=plugins)) == {"configmap/third": "created"}


async def test_a_root_chart_that_deploys_itself_is_rendered_whole_and_with_its_values(checkout):
    root = application("root", source={"path": "chart", "helm": {"valueFiles": ["live.yaml"]}})

    def values(text):
        return {"chart/live.yaml": {"objects": [root, SHOP, config_map("settings", a=text)]}}

    commit(checkout, CHART | values("1") | {"chart/values.yaml": {"objects": [root, application("example")]}})
    report = await plan_of(write_tree(checkout, values("2")), entry="chart")
    assert (writes(report), report.problems, report.not_checked) == ({"configmap/settings": "changed"}, [], [])


def hydrated(**sync_source):
    spec = {key: value for key, value in SHOP["spec"].items() if key != "source"}
    target = {"targetBranch": "live", "path": "shop"} | sync_source
    return {
        "root.yaml": SHOP
        | {"spec": spec | {"sourceHydrator": {"drySource": SHOP["spec"]["source"], "syncSource": target}}}
    }


async def test_the_dry_source_of_a_hydrator_is_rendered(checkout):
    commit(checkout, hydrated())
    report = await plan_of(write_tree(checkout, {"shop/third.yaml": config_map("third")}), entry="root.yaml")
    assert (writes(report), report.not_checked) == ({"configmap/third": "created"}, [])


@pytest.mark.parametrize(("edit", "reason"), [({"targetBranch": "next"}, "was not tried"), ({"path": "."}, "the top")])
async def test_another_target_of_a_hydrator_is_not_checked(checkout, edit, reason):
    commit(checkout, hydrated())
    report = await plan_of(write_tree(checkout, hydrated(**edit)), entry="root.yaml")
    assert any(reason in gap.reason for gap in report.not_checked)


async def test_a_gateway_class_that_no_commit_declares_is_assumed(tmp_path):
    api_group = "gateway.networking.k8s.io"

    def crd(kind, plural, scope):
        obj = definition()
        obj["metadata"] = {"name": f"{plural}.{api_group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}}
        obj["spec"] |= {"group": api_group, "scope": scope, "names": {"kind": kind, "plural": plural}}
        obj["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {"type": "object", PRESERVES: True}
        return {f"apps/{plural}.yaml": obj}

    crds = crd("Gateway", "gateways", "Namespaced") | crd("GatewayClass", "gatewayclasses", "Cluster")
    commit(tmp_path, crds | {"cluster/apps.yaml": kustomization("apps")})
    gateway = manifest(f"{api_group}/v1", "Gateway", "main", spec={"gatewayClassName": "made-by-operator"})
    report = await plan_of(write_tree(tmp_path, {"apps/gateway.yaml": gateway}))
    assert not report.problems
    assert "whether gatewayclass/made-by-operator exists" in [gap.what for gap in report.not_checked]


async def test_an_object_with_two_owners_is_not_edited_by_their_order(tmp_path):
    root = kustomization("flux-system", path="cluster", targetNamespace=None)
    settings = config_map("settings", a="1")
    settings["metadata"]["namespace"] = "default"
    owners = {"cluster/flux-system.yaml": root, "cluster/apps.yaml": kustomization("apps", path="cluster/shop")}
    commit(tmp_path, owners | {"cluster/shop/settings.yaml": settings})
    async with gitops(GitOpsOptions(tmp_path / "cluster", "HEAD", offline=True)) as change:
        await change.prepare()
        walks = await change.walk(empty_cluster("HEAD", ""), Redactor())
    assert walks.impact.edits == []
