"""Where definitions come from: objects in ``v1beta1``, and the git resolver. And where finished runs go."""

import asyncio

import pytest

from sextant._cluster.addons.pipelines import pruner
from sextant._cluster.addons.pipelines.chains.provenance import builder_id
from sextant._cluster.addons.pipelines.cluster import ResolverNamespaces
from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES, TASKRUNS, TASKS
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.model.runs import definition_name
from sextant._cluster.addons.pipelines.triggers.kinds import GITPOLLERS
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS, SECRETS, SERVICEACCOUNTS, ResourceType
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.git_servers import git, serving_git
from tests.support.pipelines import TASK, controller, create, reaches
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

LIMITS = {"limits": {"memory": "1Gi"}}
OLD_STEP = TASK["steps"][0] | {"resources": LIMITS, "tty": True}


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions((), scheduler=False)) as started, controller(started):
        yield started


def old(resource):
    return ResourceType(resource.group, "v1beta1", resource.plural, resource.kind)


async def test_v1beta1_is_stored_under_the_names_of_v1(cluster):
    client, new_step = cluster.client(), TASK["steps"][0] | {"computeResources": LIMITS}
    document = {"apiVersion": "tekton.dev/v1beta1", "kind": "Task", "metadata": {"name": "t", "namespace": "default"}}
    for _ in range(2):
        await client.apply(old(TASKS), document | {"spec": {"steps": [OLD_STEP]}}, field_manager="test")
        assert (await client.get(TASKS, "t", "default"))["spec"] == {"steps": [new_step]}
    tasks = [{"name": "a", "taskSpec": {"steps": [OLD_STEP]}}, {"name": "b", "taskRef": {"name": "b", "bundle": "x/y"}}]
    override = {
        "pipelineTaskName": "a",
        "taskServiceAccountName": "b",
        "stepOverrides": [{"name": "s", "resources": LIMITS}],
    }
    spec = {"pipelineSpec": {"tasks": tasks}, "serviceAccountName": "a", "timeout": "5m", "taskRunSpecs": [override]}
    await create(cluster, old(PIPELINERUNS), "r", spec=spec | {"status": "PipelineRunPending"})
    bundled = {"resolver": "bundles", "params": as_pairs({"bundle": "x/y", "name": "b", "kind": "task"})}
    assert (await client.get(PIPELINERUNS, "r", "default"))["spec"] == {
        "pipelineSpec": {
            "tasks": [{"name": "a", "taskSpec": {"steps": [new_step]}}, {"name": "b", "taskRef": bundled}]
        },
        "taskRunTemplate": {"serviceAccountName": "a"},
        "timeouts": {"pipeline": "5m"},
        "taskRunSpecs": [
            {
                "pipelineTaskName": "a",
                "serviceAccountName": "b",
                "stepSpecs": [{"name": "s", "computeResources": LIMITS}],
            }
        ],
        "status": "PipelineRunPending",
    }
    with pytest.raises(StatusError, match="Tekton has removed PipelineResources"):
        await create(cluster, old(TASKS), "u", spec=TASK | {"resources": {"inputs": [{"name": "source"}]}})
    with pytest.raises(StatusError, match=r"spec\.timeouts"):
        await create(cluster, old(PIPELINERUNS), "u", spec=spec | {"timeouts": "1h"})
    with pytest.raises(StatusError, match=r"spec\.steps"):
        await create(cluster, old(TASKS), "u", spec={"steps": [7]})


async def test_v1beta1_is_read_under_its_own_names_and_can_be_written_back(cluster):
    client = cluster.client()
    task = {"steps": [TASK["steps"][0] | {"name": "s", "resources": LIMITS}]}
    override = {
        "pipelineTaskName": "a",
        "taskServiceAccountName": "b",
        "stepOverrides": [{"name": "s", "resources": LIMITS}],
    }
    spec = {
        "pipelineSpec": {"tasks": [{"name": "a", "taskSpec": task}]},
        "serviceAccountName": "a",
        "taskRunSpecs": [override],
    }
    await create(cluster, SERVICEACCOUNTS, "b")
    await create(cluster, old(PIPELINERUNS), "r", spec=spec)
    await reaches(cluster, PIPELINERUNS, "r", "Running")
    await reaches(cluster, TASKRUNS, "r-a", "Pending: Pending")
    run = await client.patch(old(PIPELINERUNS), "r", {"metadata": {"labels": {"a": "b"}}}, "default")
    assert (run["spec"], run["status"]["pipelineSpec"], run["metadata"]["generation"]) == (
        spec,
        spec["pipelineSpec"],
        1,
    )
    with pytest.raises(StatusError, match="once a run has started"):
        await client.patch(old(PIPELINERUNS), "r", {"spec": {"serviceAccountName": "c"}}, "default")
    await client.patch(old(PIPELINERUNS), "r", {"spec": {"status": "Cancelled"}}, "default")
    await reaches(cluster, PIPELINERUNS, "r", "Cancelled: ")
    results = as_pairs({"a": "b"})
    await client.patch(PIPELINERUNS, "r", {"status": {"results": results}}, "default", subresource="status")
    (run,) = (await client.list(old(PIPELINERUNS)))["items"]
    assert run["status"]["pipelineResults"] == run["status"]["results"] == results


async def test_an_undeclared_parameter_is_refused_only_where_tekton_refuses_it(cluster):
    step, use = TASK["steps"][0], "$(params.other)"
    secret = {"name": "A", "valueFrom": {"secretKeyRef": {"name": use, "key": "k"}}}
    await create(cluster, TASKS, "a", spec=TASK | {"params": [{"name": "target", "default": use}]})
    await create(cluster, TASKS, "b", spec={"steps": [step | {"env": [secret]}]})
    for field in ({"script": use}, {"args": [use]}, {"env": [{"name": "A", "value": use}]}):
        with pytest.raises(StatusError, match="non-existent variable"):
            await create(cluster, TASKS, "c", spec={"steps": [step | field]})


@pytest.mark.ci
async def test_the_git_resolver(cluster, tmp_path):
    async def run(name, outcome, **params):
        reference = {"resolver": "git", "params": as_pairs({"url": repository.url, "pathInRepo": "ci/t.yaml"} | params)}
        await create(cluster, TASKRUNS, name, spec={"taskRef": reference})
        return await reaches(cluster, TASKRUNS, name, outcome)

    task = {
        "apiVersion": "tekton.dev/v1beta1",
        "kind": "Task",
        "metadata": {"name": "t"},
        "spec": {"steps": [OLD_STEP]},
    }
    resolved = 'serviceaccount "default" not found'
    with serving_git(tmp_path / "repository") as repository:
        commit = repository.commit({"ci/t.yaml": yamlio.dump(task), "p.yaml": "kind: Pipeline", "big": "x" * (2 << 20)})
        await run("denied", "is a loopback address, which the egress policy denies")
        await allow(cluster.client(), repository.address)
        first = await run("first", resolved)
        source = {"uri": f"git+{repository.url}", "entryPoint": "ci/t.yaml", "digest": {"sha1": commit}}
        assert first["status"]["provenance"]["refSource"] == source
        assert first["status"]["taskSpec"]["steps"][0]["computeResources"] == LIMITS
        assert (definition_name(first), builder_id(first)) == ("t", "urn:tekton:taskrun:default/first")
        await run("moved", resolved, url=f"http://{repository.address}/moved")
        await run("absent", "does not exist", pathInRepo="absent")
        await run("big", "larger than", pathInRepo="big")
        await run("kind", "holds no Task", pathInRepo="p.yaml")
        await run("option", "is not a branch", revision="--upload-pack=true")
        git(repository.directory, "rm", "ci/t.yaml")
        repository.commit({})
        repository.password = "sesame"
        await run("anonymous", "could not read Username", revision=commit)
        await create(cluster, SECRETS, "token", stringData={"token": "sesame\n"})
        await run("private", resolved, revision=commit, gitToken="token")


async def test_servers_that_never_answer_hold_up_only_their_own_runs_and_pollers(cluster, tmp_path):
    def from_git(url):
        return {"resolver": "git", "params": as_pairs({"url": url, "pathInRepo": "t.yaml"})}

    async def silent(reader, writer):
        connections.append(writer)
        await reader.read()
        writer.close()

    async def is_polled():
        return "Polled" in str((await client.get(GITPOLLERS, "sound", "default")).get("status"))

    client, connections, triggers = cluster.client(), [], [{"template": {"ref": "t"}}]
    async with await asyncio.start_server(silent, "127.0.0.1", 0) as server:
        dead = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        bundle = {"resolver": "bundles", "params": as_pairs({"bundle": f"{dead}/b:1", "name": "t"})}
        with serving_git(tmp_path / "repository") as repository:
            repository.commit({"t.yaml": yamlio.dump({"metadata": {"name": "t"}, "spec": TASK})})
            await allow(client, dead, repository.address)
            stuck = {
                "git": (TASKRUNS, {"taskRef": from_git(f"http://{dead}/r")}),
                "bundle": (TASKRUNS, {"taskRef": bundle}),
                "image": (TASKRUNS, {"taskSpec": {"steps": [{"image": f"{dead}/i", "args": ["a"]}]}}),
                "pipeline": (PIPELINERUNS, {"pipelineRef": from_git(f"http://{dead}/r")}),
                "poller": (GITPOLLERS, {"url": f"http://{dead}/r", "triggers": triggers}),
            }
            for name, (resource, spec) in stuck.items():
                for number in range(4):
                    await create(cluster, resource, f"{name}-{number}", spec=spec)
            await reaches(cluster, PIPELINERUNS, "pipeline-3", f"ResolvingPipelineRef: waiting for {dead}")
            await becomes(lambda: len(connections), 4)
            tasks = [{"name": name, "taskRef": from_git(repository.url)} for name in "ab"]
            await create(cluster, PIPELINERUNS, "sound", spec={"pipelineSpec": {"tasks": tasks}})
            await create(cluster, GITPOLLERS, "sound", spec={"url": repository.url, "triggers": triggers})
            await reaches(cluster, PIPELINERUNS, "sound", "Running")
            await reaches(cluster, TASKRUNS, "sound-b", 'serviceaccount "default" not found')
            await becomes(is_polled)
        assert len(connections) == 4
        server.close()  # while no client is connecting: asyncio leaks a connection that it accepts as it closes
        await client.patch(TASKRUNS, "git-0", {"spec": {"status": "TaskRunCancelled"}}, "default")
        await reaches(cluster, TASKRUNS, "git-0", "TaskRunCancelled")
        for name, (resource, _) in stuck.items():
            for number in range(4):
                await client.delete(resource, f"{name}-{number}", "default")
        await becomes(lambda: all(writer.is_closing() for writer in connections))


@pytest.mark.parametrize(
    "url", ["/srv/r", "file:///r", "ssh://h/r", "h:r", "https://u:secret@h/r", "http://h\\@i/r", "http://h:99999/r"]
)
def test_only_plain_network_urls_are_read(url):
    with pytest.raises(GitError) as refusal:
        parse_url(url)
    assert "secret" not in str(refusal.value)


async def test_a_pruned_run_takes_its_children_pods_and_claims(monkeypatch):
    async def names(resource):
        return [one["metadata"]["name"] for one in (await client.list(resource, "default"))["items"]]

    monkeypatch.setattr(pruner, "PERIOD_SECONDS", 0.05)
    monkeypatch.setattr(pruner, "PATIENCE_SECONDS", 0)
    claim = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}
    spec = {"pipelineRef": {"name": "p"}, "workspaces": [{"name": "w", "volumeClaimTemplate": claim}]}
    async with Cluster(ClusterOptions(scheduler=False)) as cluster, controller(cluster):
        client = cluster.client()
        await create(cluster, PIPELINES, "p", spec={"tasks": [{"name": "a", "taskSpec": TASK}]})
        for name in ("a", "b"):
            await create(
                cluster, PIPELINERUNS, "", metadata={"name": name, "annotations": {pruner.KEEP: "1"}}, spec=spec
            )
            await becomes(lambda: names(PODS), ["a-a-pod", "b-a-pod"][: 1 + (name == "b")])
        assert len(await names(PERSISTENTVOLUMECLAIMS)) == 2
        for name in ("a", "b"):
            await client.patch(PIPELINERUNS, name, {"spec": {"status": "Cancelled"}}, "default")
        await becomes(lambda: names(PIPELINERUNS), ["b"])
        await becomes(lambda: names(TASKRUNS), ["b-a"])

        async def owners():
            claims = (await client.list(PERSISTENTVOLUMECLAIMS))["items"]
            return [one["metadata"]["ownerReferences"][0]["name"] for one in claims]

        await becomes(owners, ["b"])


def test_blocking_every_namespace_leaves_only_the_allowed_ones():
    assert ResolverNamespaces(blocked=["*"]).refusal("a")
    assert not ResolverNamespaces(allowed=["a"], blocked=["*"]).refusal("a")
