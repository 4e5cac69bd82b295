"""Charts under ``dev``: lasting random values, hooks in Helm's order, and an operator's database."""

import base64
import copy
import random
import string
import uuid
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client.apply.manifests import Manifest
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, JOBS, PERSISTENTVOLUMECLAIMS, PODS, SECRETS
from sextant._tools.dev.exporting import export_manifests
from sextant._tools.dev.pipeline import failures
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.deploying import rollout
from sextant._tools.project.deploying.charts.random_parts import Difference
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import rendering as manifests
from sextant._tools.project.workloads import volumes
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.peers import needs_peer

pytestmark = pytest.mark.slow


@pytest.fixture
async def site(tmp_path, monkeypatch):
    """Deploys what a function renders. ``log`` has what was applied, and when a task ended."""
    (tmp_path / "shop/templates").mkdir(parents=True)
    (tmp_path / "shop/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client, layout = cluster.client(), Layout(tmp_path / "data")
        target = Target(layout, SimpleNamespace(server="in-process"), "default", is_local=False)
        cache = BuildCache(layout.build_cache, layout.runtime, Access(), print)
        pipeline = Pipeline(DevOptions(tmp_path / "shop", "shop"), target, client, cache)
        site = SimpleNamespace(client=client, pipeline=pipeline, log=[], failing=set(), ended={})
        track, get = rollout.Rollout._track, type(client).get

        def log_applied(self, applied):
            site.log += [change.name for change in applied]
            track(self, applied)

        async def get_ended(self, resource, name, *arguments, **options):
            obj = await get(self, resource, name, *arguments, **options)
            if resource == JOBS:
                if obj["metadata"]["uid"] not in site.ended:
                    site.ended[obj["metadata"]["uid"]] = "Failed" if name in site.failing else "Complete"
                    site.log.append(f"{name} ended")
                obj["status"] = {"conditions": [{"type": site.ended[obj["metadata"]["uid"]], "status": "True"}]}
            return obj

        async def no_diagnosis(*_, **_options):
            return []

        async def deploy(render):
            async def helm(*_):
                return [Manifest("chart", copy.deepcopy(obj)) for obj in render()]

            monkeypatch.setattr(manifests, "_render", helm)
            site.log.clear()
            await pipeline.run()
            return ", ".join(site.log)

        monkeypatch.setattr(rollout.Rollout, "_track", log_applied)
        monkeypatch.setattr(type(client), "get", get_ended)
        monkeypatch.setattr(failures, "diagnosis_lines", no_diagnosis)
        site.deploy = deploy
        yield site


def plain(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def job(name):
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "task"}]}
    return plain("Job", name, apiVersion="batch/v1", spec={"template": {"spec": pod}})


def hook(obj, events, weight=0, policy=""):
    annotations = {"helm.sh/hook": events, "helm.sh/hook-weight": str(weight), "helm.sh/hook-delete-policy": policy}
    obj["metadata"]["annotations"] = annotations
    return obj


async def test_random_values_last_as_long_as_the_volumes_and_the_text_around_them_is_edited(site):
    async def deploy(database):
        def render():
            password, name = uuid.uuid4().hex, f"once-{uuid.uuid4()}"
            data = {"url": f"pg://app:{password}@db/{database}", "key": f"k{uuid.uuid4()}", "reference": f"//{name}"}
            secret = plain("Secret", "db", stringData={"password": password})
            return [secret, plain("ConfigMap", "app", data=data), plain("ConfigMap", name)]

        applied = await site.deploy(render)
        password = base64.b64decode((await site.client.get(SECRETS, "db", "default"))["data"]["password"]).decode()
        data = (await site.client.get(CONFIGMAPS, "app", "default"))["data"]
        assert data["url"] == f"pg://app:{password}@db/{database}"
        assert data["reference"].lstrip("/") in applied
        return {password, data["key"]}

    first = await deploy("one")
    await site.client.delete(SECRETS, "sextant-dev.shop", "default")  # as 0.2.0 leaves a project
    assert await deploy("two?ssl=off") == first
    assert list(await site.pipeline.delete()) == ["secret/sextant-dev.shop"]
    assert await deploy("three") == first
    assert list(await site.pipeline.delete(volumes=True)) == []
    assert first.isdisjoint(await deploy("three"))


@pytest.mark.parametrize("alphabet", [string.ascii_letters + "+/", string.ascii_letters + string.punctuation * 2])
def test_the_parts_of_one_rendering_turn_another_into_it(alphabet):
    chance = random.Random(1)
    for template in ["{}", "a: 1\nb: '{}'\nc: {}\n", "x://u:{}@h?{}"] * 20:
        texts = [template.format(*("".join(chance.choices(alphabet, k=16)) for _ in "12")) for _ in "1234"]
        old, new = Difference.between(*texts[:2]), Difference.between(*texts[2:])
        assert new.replaced({value: old.parts[name] for name, value in new.parts.items()}) == texts[0]


@pytest.mark.long
@needs_peer("helm")
async def test_each_of_helms_random_functions_keeps_its_value(site, tmp_path):
    calls = ["randAlphaNum 12", "randAscii 24", "randNumeric 12", "uuidv4", "randBytes 32", "randBytes 32 | b64dec"]
    calls += ['genPrivateKey "ecdsa"', '(genCA "ca" 9).Cert', 'htpasswd "me" (randAlpha 9)']
    data = "".join(f"\n  k{number}: {{{{ {call} | b64enc | quote }}}}" for number, call in enumerate(calls))
    (tmp_path / "shop/templates/a.yaml").write_text(f"apiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\ndata:{data}")
    first = (await site.pipeline.run()).applied[0].obj["data"]
    assert (await site.pipeline.run()).applied[0].obj["data"] == first
    await site.pipeline.delete()
    assert (await site.pipeline.run()).applied[0].obj["data"] == first


async def test_hooks_run_in_helms_order_and_are_deleted_by_their_policy(site):
    chart = [
        plain("ConfigMap", "app"),
        hook(job("seed"), "post-install", 10, "hook-succeeded"),
        hook(job("migrate"), "post-install, Pre-Upgrade", 9),
        hook(job("check"), "pre-install,post-install", 0, "hook-succeeded"),
        hook(plain("ConfigMap", "app"), "pre-install", -1, "hook-succeeded"),
        hook(volumes.claim("rows"), "pre-install", -2, "hook-succeeded"),
        hook(job("undo"), "pre-rollback"),
    ]
    installation = "rows, app, check, check ended, app, check, check ended, migrate, migrate ended, seed, seed ended"
    assert await site.deploy(lambda: chart) == installation
    assert [obj["metadata"]["name"] for obj in (await site.client.list(JOBS))["items"]] == ["migrate"]
    assert await find(site.client, CONFIGMAPS, "app", "default")
    assert await find(site.client, PERSISTENTVOLUMECLAIMS, "rows", "default")
    assert await site.deploy(lambda: chart) == "rows, app, migrate, migrate ended, app"


@pytest.mark.long
async def test_a_failed_hook_holds_back_the_rest_and_a_completed_one_is_not_repeated(site):
    chart = [
        plain("ConfigMap", "app"),
        hook(job("first"), "pre-install", policy="hook-succeeded,hook-failed"),
        hook(job("second"), "pre-install,pre-upgrade", policy="hook-succeeded,hook-failed"),
    ]
    site.failing = {"second"}
    with pytest.raises(DevError, match="job/second failed"):
        await site.deploy(lambda: chart)
    assert "app" not in site.log
    assert not await find(site.client, JOBS, "second", "default")
    site.failing = set()
    assert await site.deploy(lambda: chart) == "first, second, second ended, app"
    site.failing = {"second"}
    with pytest.raises(DevError, match="job/second failed"):
        await site.deploy(lambda: chart)
    site.failing = set()
    assert await site.deploy(lambda: chart) == "second, second ended, app", "a failed upgrade is no first start"


async def test_an_upgrade_hook_runs_at_each_deployment_but_the_first(site):
    chart = [plain("ConfigMap", "app"), hook(job("migrate"), "pre-upgrade"), hook(job("tell"), "post-upgrade")]
    assert await site.deploy(lambda: chart) == "app"
    for _ in range(2):
        assert await site.deploy(lambda: chart) == "migrate, migrate ended, app, tell, tell ended"
    project = await read_project(site.pipeline.options, "default", is_local=False)
    assert [obj["kind"] for obj in export_manifests(project, site.pipeline.options)[0]] == ["ConfigMap"]


async def test_a_chart_with_a_delete_hook_is_refused_and_can_still_be_deleted(site):
    await site.deploy(lambda: [plain("ConfigMap", "old")])
    with pytest.raises(DevError, match=r"delete hook job/backup, .*values-local\.yaml"):
        await site.deploy(lambda: [plain("ConfigMap", "app"), hook(job("backup"), "pre-delete")])
    assert not await find(site.client, CONFIGMAPS, "app", "default")
    assert await site.pipeline.delete(volumes=True) == {}
    assert not await find(site.client, CONFIGMAPS, "old", "default")


async def test_an_object_with_the_policy_keep_outlasts_its_chart(site):
    key = plain("Secret", "key")
    key["metadata"]["annotations"] = {"helm.sh/resource-policy": "keep"}
    await site.deploy(lambda: [key, plain("ConfigMap", "app")])
    await site.deploy(lambda: [plain("ConfigMap", "app")])
    assert await site.pipeline.clean_up(await site.pipeline.run()) == ["secret/key"]
    for with_volumes in (False, True):
        assert list(await site.pipeline.delete(volumes=with_volumes)) == ["secret/key"]
    assert await find(site.client, SECRETS, "key", "default")


def test_a_pod_that_is_a_hook_has_to_end():
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    pod = hook(plain(PODS.kind, "task", spec={"restartPolicy": "Never"}, status=status), "pre-install")
    assert not rollout._is_done(pod)
    assert rollout._is_done(pod | {"status": {"phase": "Succeeded"}})


@pytest.mark.long
async def test_an_operators_database_hibernates_while_its_project_is_deleted(site):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    required = schema["openAPIV3Schema"] | {"required": ["instances"]}
    schema["openAPIV3Schema"]["properties"] = {"spec": required}
    spec = {"group": "postgresql.cnpg.io", "scope": "Namespaced", "names": {"kind": "Cluster", "plural": "clusters"}}
    spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    name = "clusters.postgresql.cnpg.io"
    definition = plain("CustomResourceDefinition", name, apiVersion="apiextensions.k8s.io/v1", spec=spec)
    database = plain("Cluster", "db", apiVersion="postgresql.cnpg.io/v1", spec={"instances": 2})
    await site.deploy(lambda: [definition, database])
    resource = (await Discovery(site.client).resource_of(database)).type
    uid, claim = (await site.client.get(resource, "db", "default"))["metadata"]["uid"], volumes.claim("db-1")
    owner = {"apiVersion": database["apiVersion"], "kind": "Cluster", "name": "db", "uid": uid}
    claim["metadata"]["ownerReferences"] = [owner]
    await site.client.create(PERSISTENTVOLUMECLAIMS, claim, "default")

    async def annotations():
        live = await site.client.get(resource, "db", "default")
        assert (live["metadata"]["uid"], live["spec"]) == (uid, database["spec"])
        return live["metadata"].get("annotations")

    assert list(await site.pipeline.delete()) == ["cluster/db"]
    assert await annotations() == {"cnpg.io/hibernation": "on"}
    await site.deploy(lambda: [definition, database])
    assert not await annotations()

    async def live_spec():
        return (await site.client.get(resource, "db", "default"))["spec"]

    for switch, stopped in (("spec.instances=0", {"instances": 0}), ('spec.stop="yes"', {"stop": "yes"})):
        database["metadata"]["annotations"] = {"sextant.dev/stop-with": switch}
        await site.deploy(lambda: [definition, database])
        await site.pipeline.delete()
        assert await live_spec() == database["spec"] | stopped
        await site.deploy(lambda: [definition, database])
        assert await live_spec() == database["spec"]
    database["metadata"]["annotations"] = {"sextant.dev/stop-with": "pause"}
    with pytest.raises(DevError, match="stop-with is 'pause', not spec"):
        await site.deploy(lambda: [definition, database])
