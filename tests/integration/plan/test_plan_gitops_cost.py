"""A plan renders and simulates only what its commit can affect, and says the same as one that does everything."""

import random

import msgspec
import pytest

from sextant._tools.plan.gitops import base_cluster
from sextant._tools.plan.tools import Tools
from sextant._tools.plan.verdict import identify
from tests.support.gitops_plans import CHART, kustomization, plan_of, release, writes
from tests.support.gitops_sources import commit, config_map, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import manifest

pytestmark = [pytest.mark.long, needs_peer("helm", "kubectl")]

TEAMS = ("front", "back", "data", "idle")
CALLS = {"front": "back.back.svc:80", "back": "data.data.svc:80"}
EDITS = (
    {"image": "web:2"},
    {"replicas": 0},
    {"replicas": 3},
    {"port": 81},
    {"label": "other"},
    {"key": "renamed"},
    {"settings": "idle-only"},
    {"upstream": "data.data.svc:81"},
    {"upstream": "idle.idle.svc:81"},
    {"upstream": "idle:80"},
    {"account": "absent"},
    {"version": "2"},
)


def team(name, **edit):
    """Return the files of a team: a Deployment, its settings and its Service."""
    usual = {"image": "web:1", "replicas": 1, "port": 80, "label": name, "key": "mode", "settings": f"{name}-only"}
    given = usual | {"upstream": CALLS.get(name, "localhost:80"), "account": "default", "version": "1"} | edit
    mode = {"configMapKeyRef": {"name": given["settings"], "key": "mode"}}
    variables = [{"name": "UPSTREAM_ADDRESS", "value": given["upstream"]}, {"name": "MODE", "valueFrom": mode}]
    pod = {"containers": [{"name": "web", "image": given["image"], "env": variables}]}
    template = {"metadata": {"labels": {"app": name, "role": given["label"]}}, "spec": pod}
    pod["serviceAccountName"] = given["account"]
    spec = {"replicas": given["replicas"], "selector": {"matchLabels": {"app": name}}, "template": template}
    service = manifest("v1", "Service", name, spec={"selector": {"role": name}, "ports": [{"port": given["port"]}]})
    service["metadata"]["labels"] = {"helm.sh/chart": given["version"]}
    objects = [
        manifest("apps/v1", "Deployment", name, spec=spec),
        service,
        config_map(f"{name}-only", **{given["key"]: "a"}),
    ]
    return {f"{name}/{obj['kind']}.yaml": obj for obj in objects}


def fleet():
    tree = {f"cluster/{name}.yaml": kustomization(name, targetNamespace=name) for name in (*TEAMS, "edge")}
    for name in TEAMS:
        tree |= team(name)
    rules = [{"backendRefs": [{"name": "data", "namespace": "data", "port": 80}]}]
    tree["edge/route.yaml"] = manifest("gateway.networking.k8s.io/v1", "HTTPRoute", "data", spec={"rules": rules})
    grant = {"from": [{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "edge"}]}
    grant["to"] = [{"group": "", "kind": "Service"}]
    return tree | {
        "data/grant.yaml": manifest("gateway.networking.k8s.io/v1beta1", "ReferenceGrant", "edge", spec=grant)
    }


def comparable(report):
    """Return a report with IDs for the entries, whose details have generated names."""
    entries = {name: list(map(identify, getattr(report, name))) for name in ("problems", "notes", "existing")}
    return msgspec.to_builtins(report) | entries | {"takenAt": ""}


@pytest.mark.long(but_every=len(EDITS) * 2)
@pytest.mark.parametrize("seed", range(len(EDITS) * 2))
async def test_the_result_equals_that_of_the_full_plan(tmp_path, tmp_path_factory, seed):
    chance = random.Random(seed)
    commit(tmp_path, fleet())
    first, second = chance.sample(TEAMS[:3], 2)
    write_tree(tmp_path, team(first, **EDITS[seed % len(EDITS)]))
    if seed >= len(EDITS):
        write_tree(tmp_path, team(second, **chance.choice(EDITS)))
    full = await plan_of(tmp_path, is_whole=True)
    assert full.changes
    assert comparable(await plan_of(tmp_path, cache=tmp_path_factory.getbasetemp() / "cache")) == comparable(full)


async def test_only_the_namespaces_within_reach_are_simulated(tmp_path, monkeypatch):
    deployed = set()
    install = base_cluster._install

    async def recorded(writer, obj, policy):
        if obj["kind"] == "Deployment":
            deployed.add(obj["metadata"]["name"])
        return await install(writer, obj, policy)

    monkeypatch.setattr(base_cluster, "_install", recorded)
    await plan_of(write_tree(commit(tmp_path, fleet()), team("front", image="web:2")))
    assert deployed == {"front", "back"}


async def test_a_later_run_renders_only_what_is_new(tmp_path, monkeypatch):
    rendered = []
    run = Tools.run

    async def recorded(self, program, arguments, **options):
        if arguments[0] == "template":
            rendered.append(arguments[-2])
        return await run(self, program, arguments, **options)

    def web(size):
        return {"cluster/web.yaml": release("web", config_map("web", size=size))}

    monkeypatch.setattr(Tools, "run", recorded)
    root = commit(tmp_path / "git", CHART | web("1") | {"cluster/db.yaml": release("db", config_map("db"))})
    await plan_of(root, cache=tmp_path / "cache")
    assert sorted(rendered) == ["db", "web"]
    report = await plan_of(write_tree(root, web("2")), cache=tmp_path / "cache")
    assert (rendered[2:], writes(report)["configmap/web"]) == (["web"], "changed")
    await plan_of(write_tree(root, {"chart/values.yaml": "new: 1"}), cache=tmp_path / "cache")
    assert sorted(rendered[3:]) == ["db", "web"]
    await plan_of(root, cache=root / "cache")
    assert not (root / "cache").exists()
