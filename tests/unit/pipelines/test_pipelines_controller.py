"""The controller on an API server without a node: references, credentials, hindrances and restarts."""

import asyncio
import base64
import gzip
import json
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.addons.pipelines.chains.signer import SIGNED, Signer
from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES, TASKRUNS, TASKS
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.model.runs import condition_of, is_done
from sextant._cluster.addons.pipelines.taskrun.reconciler import TaskRunReconciler
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.manifest import OCI_LAYER, Descriptor
from sextant._shared.images.signing.attach import append_layer
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CLUSTERROLES, LEASES, PODS, SECRETS, SERVICEACCOUNTS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.pipelines import TASK, controller, create, reaches
from tests.support.registries import BY_KEY, KEY, policy, serving, sextant
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[3] / "examples/supply-chain/pipeline.yaml"


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions((), scheduler=False)) as started:
        yield started


async def test_a_bundled_task_with_an_entrypoint_and_credentials(cluster, tmp_path):
    hosts = {"tekton.dev/git-0": "https://git.example", "tekton.dev/docker-0": "registry.example"}
    login = {"type": "kubernetes.io/basic-auth", "stringData": {"username": "ci", "password": "p@ss/"}}
    await create(cluster, SECRETS, "", metadata={"name": "login", "annotations": hosts}, **login)
    await create(cluster, SERVICEACCOUNTS, "default", secrets=[{"name": "login"}])
    write_archive(tmp_path / "tool.tar", [write_layer({})], name="tool", config={"Cmd": ["/tool"]})
    async with serving(tmp_path) as served, controller(cluster), served.open("bundle:1") as repository:
        await allow(cluster.client(), served.address)
        image = await sextant("image", "push", tmp_path / "tool.tar", f"{served.address}/tool")
        task = {"spec": {"steps": [{"image": image, "args": ["work"], "onError": "continue"}]}}
        layer = gzip.compress(write_layer({"t": FileEntry(json.dumps(task).encode())}))
        names = {"dev.tekton.image.kind": "task", "dev.tekton.image.name": "t"}
        await append_layer(repository, "1", Descriptor.of(f"{OCI_LAYER}+gzip", layer, names), layer)
        params = as_pairs({"bundle": str(repository.reference), "name": "t", "kind": "task"})
        await create(cluster, TASKRUNS, "r", spec={"taskRef": {"resolver": "bundles", "params": params}})
        run = await reaches(cluster, TASKRUNS, "r", "Pending: Pending")
    assert run["status"]["provenance"]["refSource"]["uri"].startswith(f"oci://{served.address}/bundle@sha256:")
    (step,) = (await cluster.client().get(PODS, "r-pod", "default"))["spec"]["containers"]
    assert step["command"][2:] + step["args"] == ["/tool", "work"]
    files = {
        name: base64.b64decode(text)
        for name, text in (await cluster.client().get(SECRETS, "r-pod", "default"))["data"].items()
    }
    assert files[".git-credentials"] == b"https://ci:p%40ss%2F@git.example\n"
    assert json.loads(files[".docker_config.json"]) == {"auths": {"registry.example": {"auth": "Y2k6cEBzcy8="}}}


async def test_a_run_waits_survives_a_restart_and_is_cancelled(cluster):
    client, reference = (
        cluster.client(),
        {"resolver": "cluster", "params": as_pairs({"name": "t", "namespace": "default"})},
    )
    pipeline = {"tasks": [{"name": "a", "taskRef": reference}], "finally": [{"name": "z", "taskSpec": TASK}]}
    async with controller(cluster):
        await create(cluster, PIPELINERUNS, "r", spec={"pipelineSpec": pipeline, "status": "PipelineRunPending"})
        assert "startTime" not in (await reaches(cluster, PIPELINERUNS, "r", "PipelineRunPending"))["status"]
        await create(cluster, TASKS, "t", spec=TASK)
        await client.patch(PIPELINERUNS, "r", {"spec": {"status": None}}, "default")
        await reaches(cluster, PIPELINERUNS, "r", "Running")
        await reaches(cluster, TASKRUNS, "r-a", 'serviceaccount "default" not found')
    await create(cluster, SERVICEACCOUNTS, "default")
    async with controller(cluster):
        await reaches(cluster, TASKRUNS, "r-a", "Pending: Pending")
        await client.patch(PIPELINERUNS, "r", {"spec": {"status": "CancelledRunFinally"}}, "default")
        await reaches(cluster, PIPELINERUNS, "r", "Cancelled 1), Incomplete: 1")
        await reaches(cluster, TASKRUNS, "r-z", "Pending: Pending")
        assert [one["metadata"]["name"] for one in (await client.list(PODS))["items"]] == ["r-z-pod"]
        await client.delete(PODS, "r-z-pod", "default")
        await reaches(cluster, PIPELINERUNS, "r", "Failed: Tasks Completed: 2 (Failed: 1, Cancelled 1)")


async def test_a_run_that_is_cancelled_before_its_start_may_ask_for_its_final_tasks(cluster):
    pipeline = {"tasks": [{"name": "a", "taskSpec": TASK}], "finally": [{"name": "z", "taskSpec": TASK}]}
    metadata = {"name": "r", "annotations": {"sextant.dev/finally-on-cancel": "true"}}
    await create(cluster, SERVICEACCOUNTS, "default")
    async with controller(cluster):
        run = {"metadata": metadata, "spec": {"pipelineSpec": pipeline, "status": "Cancelled"}}
        await cluster.client().create(PIPELINERUNS, run, "default")
        await reaches(cluster, PIPELINERUNS, "r", "CancelledRunningFinally")
        await reaches(cluster, TASKRUNS, "r-z", "Pending: Pending")
        assert [one["metadata"]["name"] for one in (await cluster.client().list(TASKRUNS))["items"]] == ["r-z"]


async def test_a_standby_controller_takes_over_when_the_leader_stops(cluster):
    def candidate():
        return running({"pipelines": Pipelines(cluster.client(), PipelinesConfig(leader_elect=True))})

    async def holder():
        return (await cluster.client().get(LEASES, "sextant-pipelines", "kube-system"))["spec"]["holderIdentity"]

    await create(cluster, SERVICEACCOUNTS, "default")
    async with AsyncExitStack() as stack:
        leading = await stack.enter_async_context(AsyncExitStack())
        await leading.enter_async_context(candidate())
        await create(cluster, TASKRUNS, "a", spec={"taskSpec": TASK})
        await reaches(cluster, TASKRUNS, "a", "Pending: Pending")
        first = await holder()
        await stack.enter_async_context(candidate())
        await leading.aclose()
        await create(cluster, TASKRUNS, "b", spec={"taskSpec": TASK})
        await reaches(cluster, TASKRUNS, "b", "Pending: Pending")
        assert await holder() not in {"", first}


async def test_the_catalogue_is_valid_and_a_broken_task_is_not(cluster):
    async with controller(cluster):
        for task in yamlio.load_all(await sextant("pipeline", "catalogue", "--image=localhost:5000/tools")):
            assert (await create(cluster, TASKS, "", **task))["spec"] == task["spec"]
        with pytest.raises(StatusError, match=r"steps\[0\]: missing field image"):
            await create(cluster, TASKS, "t", spec={"steps": [{"script": "true"}]})


async def play_node(cluster, resource, name, last_code=0):
    """End every pod until the run has ended."""
    client = cluster.client()
    while not is_done(run := await client.get(resource, name, "default")):
        for pod in (await client.list(PODS))["items"]:
            status = {
                f"{group}Statuses": [
                    {"name": one["name"], "state": {"terminated": {"exitCode": code}}}
                    for one in pod["spec"].get(f"{group}s", ())
                ]
                for group, code in (("initContainer", 0), ("container", last_code))
            }
            if "containerStatuses" not in pod["status"]:
                await client.update_status(PODS, pod | {"status": pod["status"] | status})
        await client.clock.sleep(0.05)
    return condition_of(run)["reason"]


def log_result(monkeypatch, name, text):
    log = f"@/tekton/results/{name}\n{base64.b64encode(text.encode()).decode()}\n@end\n"
    monkeypatch.setattr(TaskRunReconciler, "_results_log", AsyncMock(return_value=log.encode()))


async def test_a_lost_failure_a_huge_result_and_an_early_cancellation(cluster, monkeypatch):
    await create(cluster, SERVICEACCOUNTS, "default")
    async with controller(cluster):
        for text, code, reason in [("x", 1, "StepFailed"), ("\1" * 300_000, 0, "TaskRunResultLargerThanAllowedLimit")]:
            log_result(monkeypatch, "x", text)
            await create(cluster, TASKRUNS, f"r{code}", spec={"taskSpec": TASK | {"results": [{"name": "x"}]}})
            assert await play_node(cluster, TASKRUNS, f"r{code}", code) == reason
        await create(cluster, PIPELINERUNS, "r", spec={"pipelineRef": {"name": "absent"}, "status": "Cancelled"})
        await reaches(cluster, PIPELINERUNS, "r", "Cancelled: ")


async def test_provenance_has_the_tasks_of_nested_pipelines(cluster, tmp_path, monkeypatch):
    async def signed():
        return (
            (await cluster.client().get(TASKRUNS, "r-build", "default"))["metadata"].get("annotations", {}).get(SIGNED)
        )

    monkeypatch.setattr(Signer, "_key", AsyncMock(return_value=KEY))
    await create(cluster, SERVICEACCOUNTS, "default")
    async with serving(tmp_path) as served, controller(cluster):
        await allow(cluster.client(), served.address)
        log_result(monkeypatch, "IMAGES", str(image := await served.push()))
        await create(cluster, TASKS, "deep", spec=TASK)
        nested = {"name": "nested", "pipelineSpec": {"tasks": [{"name": "t", "taskRef": {"name": "deep"}}]}}
        build = {"name": "build", "runAfter": ["nested"], "taskSpec": TASK | {"results": [{"name": "IMAGES"}]}}
        await create(cluster, PIPELINERUNS, "r", spec={"pipelineSpec": {"tasks": [nested, build]}})
        assert await play_node(cluster, PIPELINERUNS, "r") == "Succeeded"
        await becomes(signed, "true")
        used = {"buildDefinition": {"resolvedDependencies": [{"uri": TASKS.path("default", "deep")}]}}
        wanted = {"predicateType": "slsaprovenance1", "require": used}
        assert await served.verify(image, policy(BY_KEY | {"attestations": [wanted]}))


@pytest.mark.parametrize(("role", "verb"), [("view", "list"), ("edit", "create")])
async def test_the_users_roles_cover_runs_and_models_but_not_their_status(cluster, role, verb):
    async def covered():
        rules = (await cluster.client().get(CLUSTERROLES, role)).get("rules") or ()
        names = {name for rule in rules if verb in rule["verbs"] for name in rule["resources"]}
        return names & {"pipelineruns", "taskruns/status", "inferenceservices"}

    editor = await cluster.client().get(CLUSTERROLES, "sextant:add-ons-editor")
    label = "rbac.authorization.k8s.io/aggregate-to-edit"
    assert label not in editor["metadata"]["labels"]
    await cluster.client().patch(CLUSTERROLES, "sextant:add-ons-editor", {"metadata": {"labels": {label: "true"}}})
    await becomes(covered, {"pipelineruns", "inferenceservices"})


async def test_provenance_tells_only_what_the_pipeline_did(cluster, tmp_path, monkeypatch):
    async def signed(name, resource=TASKRUNS):
        while SIGNED not in (run := await client.get(resource, name, "default"))["metadata"].get("annotations", {}):
            await client.clock.sleep(0.05)
        return run["metadata"]["annotations"][SIGNED]

    client = cluster.client()
    monkeypatch.setattr(Signer, "_key", AsyncMock(return_value=KEY))
    await create(cluster, SERVICEACCOUNTS, "default")
    async with serving(tmp_path) as served, controller(cluster):
        await allow(cluster.client(), served.address)
        log_result(monkeypatch, "IMAGES", str(image := await served.push()))
        for task in yamlio.load_all(await sextant("pipeline", "catalogue", f"--image={served.address}/tools")):
            await create(cluster, TASKS, "", **task)
        pipeline = yamlio.load(EXAMPLE.read_text())["spec"]
        pipeline["results"] = as_pairs({"IMAGES": "$(tasks.camera.results.IMAGES)"})
        await create(cluster, PIPELINES, "release", spec=pipeline)
        claim = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}
        spec = {
            "pipelineRef": {"name": "release"},
            "params": as_pairs({"url": "fetched", "CHAINS-GIT_URL": "claimed", "CHAINS-GIT_COMMIT": "0" * 40}),
            "workspaces": [{"name": "source", "volumeClaimTemplate": claim}, {"name": "key", "emptyDir": {}}],
        }
        await create(cluster, PIPELINERUNS, "r", spec=spec)
        assert await play_node(cluster, PIPELINERUNS, "r") == "Succeeded"
        assert (await signed("r-camera"), await signed("r", PIPELINERUNS)) == ("true", "true")
        wanted = {"predicateType": "slsaprovenance1", "builder": "urn:tekton:pipeline:default/release"}
        assert "git+claimed" not in str(await served.verify(image, policy(BY_KEY | {"attestations": [wanted]})))

        genuine = (await client.get(TASKRUNS, "r-camera", "default"))["metadata"]
        await client.delete(TASKRUNS, "r-camera", "default")
        await client.delete(PODS, "r-camera-pod", "default")
        metadata = {key: genuine[key] for key in ("name", "labels", "ownerReferences")}
        await create(
            cluster, TASKRUNS, "", metadata=metadata, spec={"taskSpec": TASK | {"results": [{"name": "IMAGES"}]}}
        )
        assert (await play_node(cluster, TASKRUNS, "r-camera"), await signed("r-camera")) == ("Succeeded", "failed")


@pytest.mark.quick
async def test_a_registry_that_hangs_does_not_delay_the_provenance_of_other_runs(cluster, tmp_path, monkeypatch):
    async def finish(name, image):
        log_result(monkeypatch, "IMAGES", image)
        await create(cluster, TASKRUNS, name, spec={"taskSpec": TASK | {"results": [{"name": "IMAGES"}]}})
        assert await play_node(cluster, TASKRUNS, name) == "Succeeded"

    async def signed():
        return (await cluster.client().get(TASKRUNS, "r", "default"))["metadata"].get("annotations", {}).get(SIGNED)

    monkeypatch.setattr(Signer, "_key", AsyncMock(return_value=KEY))
    await create(cluster, SERVICEACCOUNTS, "default")
    connections = []
    silent = await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1", 0)
    address = f"127.0.0.1:{silent.sockets[0].getsockname()[1]}"
    try:
        async with serving(tmp_path) as served, controller(cluster):
            await allow(cluster.client(), served.address, address)
            for number in range(5):  # more than there are workers
                await finish(f"stuck-{number}", f"{address}/app@sha256:{number:064}")
            await finish("r", str(await served.push()))
            await becomes(signed, "true")
            assert connections
    finally:
        silent.close()
        for writer in connections:
            writer.close()


async def test_a_controller_that_stands_by_signs_the_images_of_its_own_registry(cluster, tmp_path, monkeypatch):
    async def signed():
        return (await cluster.client().get(TASKRUNS, "r", "default"))["metadata"].get("annotations", {}).get(SIGNED)

    monkeypatch.setattr(Signer, "_key", AsyncMock(return_value=KEY))
    monkeypatch.setattr(Signer, "reconcile", AsyncMock(return_value=None))  # the leader cannot reach the registry
    standby = Pipelines(cluster.client(), PipelinesConfig(leader_elect=True), registry_route=AsyncMock())
    standby._candidacy = AsyncMock()
    await create(cluster, SERVICEACCOUNTS, "default")
    async with serving(tmp_path) as served, controller(cluster), running({"standby": standby}):
        await allow(cluster.client(), served.address)
        log_result(monkeypatch, "IMAGES", str(image := await served.push()))
        await create(cluster, TASKRUNS, "r", spec={"taskSpec": TASK | {"results": [{"name": "IMAGES"}]}})
        assert await play_node(cluster, TASKRUNS, "r") == "Succeeded"
        await becomes(signed, "true")
        assert await served.verify(image, policy(BY_KEY | {"attestations": [{"predicateType": "slsaprovenance1"}]}))
