"""Workloads start in the order of their dependencies, and a failed first start stays while a later one is undone."""

import json

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client.resources import DEPLOYMENTS, SERVICES
from sextant._tools.dev.pipeline.failures import FailedStartError
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.ordering import Stage, StartQueue
from sextant._tools.project.workloads.lifecycle import DEPENDS_ON_ANNOTATION
from sextant._tools.simulation.cluster import Cluster, ClusterOptions


def server(name, depends_on="", image="good"):
    obj = workloads.generate_workload(name, None)[0]
    obj["metadata"]["annotations"] = {DEPENDS_ON_ANNOTATION: depends_on}
    workloads.containers_of(obj)[0]["image"] = image
    return obj


def job(name, depends_on=""):
    obj = server(name, depends_on)
    obj["spec"]["template"]["spec"]["restartPolicy"] = "Never"
    spec = {"backoffLimit": 0, "template": obj["spec"]["template"]}
    return obj | {"apiVersion": "batch/v1", "kind": "Job", "spec": spec}


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions(fake_node=True)) as cluster:
        cluster.runtime.pullable = lambda image: "missing" not in image
        yield cluster


@pytest.fixture
def deploy(cluster, tmp_path):
    async def run(*objects):
        if objects:
            (tmp_path / "all.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        client, layout = cluster.client(), Layout(tmp_path / ".data")
        config = type("Config", (), {"server": "in-process"})
        target = Target(layout, config, "default", is_local=False)
        cache = BuildCache(layout.build_cache, layout.runtime, Access(), print)
        return await Pipeline(
            DevOptions(tmp_path, "shop", may_sync=False, timeout_seconds=60), target, client, cache
        ).run()

    return run


async def images(cluster):
    deployments = (await cluster.client().list(DEPLOYMENTS, "default"))["items"]
    return {obj["metadata"]["name"]: workloads.containers_of(obj)[0]["image"] for obj in deployments}


@pytest.mark.ci
async def test_only_a_version_that_has_worked_is_rolled_back_to(cluster, deploy):
    for image in ("missing:1", "missing:2"):
        with pytest.raises(FailedStartError) as failure:
            await deploy(server("db"), server("web", image=image))
        assert await images(cluster) == {"db": "good", "web": image}
    lines = str(failure.value).splitlines()
    assert {"diagnosis:", "working: deployment/db", "not working: deployment/web"} <= set(lines)
    assert lines[-2].startswith("deployment/web failed: ")
    assert lines[-1].startswith("the manifests are from ")

    cluster.runtime.pullable = lambda image: "missing:3" not in image
    await deploy(server("db"), server("web", image="missing:2"))
    with pytest.raises(DevError, match="deployment/web failed") as failure:
        await deploy(server("db"), server("web", image="missing:3"))
    assert not isinstance(failure.value, FailedStartError)
    assert await images(cluster) == {"db": "good", "web": "missing:2"}


@pytest.mark.ci
async def test_a_failed_one_off_service_holds_back_only_its_dependents_and_runs_again(cluster, deploy):
    objects = [server("web", "migrate=service_completed_successfully"), job("migrate", "db=service_healthy")]
    objects += [server("admin", "db=service_started"), server("db")]
    cluster.runtime.outcomes["migrate"] = [1, 0]
    with pytest.raises(FailedStartError, match="deployment/web was not started, as it depends on job/migrate"):
        await deploy(*objects)
    assert set(await images(cluster)) == {"admin", "db"}
    await deploy(*objects)
    db, migrate, web = (cluster.runtime.named(name)[-1] for name in ("db", "migrate", "web"))
    assert db.started < migrate.started < web.started


@pytest.mark.ci
async def test_the_service_of_a_held_back_workload_is_not_blamed(deploy, tmp_path):
    web = "{image: good, depends_on: {api: {condition: service_healthy}}}"
    api = "{image: 'missing:1', healthcheck: {test: 'true'}}"
    (tmp_path / "compose.yaml").write_text(f"services: {{web: {web}, api: {api}}}")
    with pytest.raises(FailedStartError, match="deployment/web was not started") as failure:
        await deploy()
    assert "diagnosis:" in str(failure.value)
    assert "matches no pod" not in str(failure.value)


@pytest.mark.ci
async def test_a_compose_service_selects_only_the_projects_pods(cluster, deploy, tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {redis: {image: redis}}")
    await deploy()
    service, deployment = [await cluster.client().get(kind, "redis", "default") for kind in (SERVICES, DEPLOYMENTS)]
    assert deployment["spec"]["selector"]["matchLabels"] == service["spec"]["selector"]
    assert service["spec"]["selector"] == {"app.kubernetes.io/name": "redis", workloads.PROJECT_LABEL: "shop"}
    assert service["spec"]["selector"] == deployment["spec"]["template"]["metadata"]["labels"]


@pytest.mark.ci
async def test_a_deployment_keeps_a_selector_without_the_projects_label(cluster, deploy, tmp_path):
    await deploy(server("redis"))
    (tmp_path / "all.json").unlink()
    (tmp_path / "compose.yaml").write_text("services: {redis: {image: redis}}")
    await deploy()
    deployment = await cluster.client().get(DEPLOYMENTS, "redis", "default")
    assert deployment["spec"]["selector"]["matchLabels"] == {"app.kubernetes.io/name": "redis"}
    assert await images(cluster) == {"redis": "redis"}


def test_a_workload_is_due_when_all_its_conditions_hold():
    web = server("web", "db=service_healthy, cache=service_started,absent=service_started")
    queue = StartQueue([web, server("db"), server("cache")])
    assert queue.release({"deployment/db": Stage.STARTED, "deployment/cache": Stage.DONE}) == []
    assert queue.release({"deployment/db": Stage.DONE, "deployment/cache": Stage.STARTED}) == [web]
    assert not queue


@pytest.mark.parametrize(("depends_on", "message"), [("b=service_started", "form a cycle"), ("b", "not NAME=")])
def test_an_order_that_cannot_be_kept_is_refused(depends_on, message):
    with pytest.raises(DevError, match=message):
        StartQueue([server("a", depends_on), server("b", "a=service_started")])


def test_a_dependency_that_is_no_workload_is_warned_of():
    queue = StartQueue([server("web", "db=service_healthy,dbb=service_healthy"), server("db")])
    (warning,) = queue.warnings({"deployment/web", "deployment/db"})
    assert warning.startswith("deployment/web does not wait for dbb (sextant.dev/depends-on): ")
    assert queue.warnings({"deployment/db"}) == []
