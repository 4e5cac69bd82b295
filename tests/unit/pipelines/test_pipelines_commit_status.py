"""Commit statuses, sent to a mock that records what GitHub, GitLab or Gitea would get."""

import asyncio
import contextlib
import json
import subprocess

import pytest

from sextant._cluster.addons.pipelines.catalogue import catalogue_text
from sextant._cluster.addons.pipelines.commit_status import CommitStatus, CommitStatusError
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.taskrun.steps import Attempt
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.cli.commands.supply.pipeline import pipeline
from sextant._tools.dev.delivery.initialization import Options, initialize
from tests.support.cli_runner import CliRunner
from tests.unit.pipelines.test_pipelines_init import GO, project
from tests.unit.pipelines.test_pipelines_plan import Simulation, task

COMMIT = "ab" * 20


@contextlib.asynccontextmanager
async def git_host(status=201, body=b"{}", headers=()):
    requests = []

    async def handle(request):
        requests.append((request, json.loads(await request.body(1000))))
        return Response(status, list(headers), body)

    async with running({"host": (server := HttpServer(handle, [TCPListener()]))}):
        yield f"http://127.0.0.1:{server.addresses[0][1]}", requests


@pytest.mark.parametrize(
    ("forge", "path", "header", "state"),
    [
        ("github", "/api/v3/repos/team/app", ("authorization", "Bearer sesame"), "failure"),
        ("gitlab", "/api/v4/projects/top%2Fteam%2Fapp", ("private-token", "sesame"), "failed"),
        ("gitea", "/top/api/v1/repos/team/app", ("authorization", "token sesame"), "failure"),
    ],
)
async def test_the_catalogues_task_speaks_each_hosts_api(forge, path, header, state):
    reporting = next(
        one for one in yamlio.load_all(catalogue_text("tools")) if one["metadata"]["name"] == "commit-status"
    )
    async with git_host() as (server, requests):
        params = {"forge": forge, "url": f"{server}/top/team/app.git", "commit": COMMIT, "state": "Failed"}
        spec = {"params": as_pairs(params | {"secret": "s", "run": "r" * 200})}
        metadata = {"name": "r", "namespace": "n", "uid": "u"}
        (step,) = Attempt({"metadata": metadata, "spec": spec, "status": {"taskSpec": reporting["spec"]}}).steps
        assert step["env"][0]["valueFrom"]["secretKeyRef"]["name"] == "s"
        words, env = [*step["command"][2:], *step["args"]], {step["env"][0]["name"]: "sesame\n"}
        assert (await asyncio.to_thread(CliRunner().invoke, pipeline, words, env=env)).exit_code == 0
    ((request, fields),) = requests
    assert (request.method, request.path) == ("POST", f"{path}/statuses/{COMMIT}")
    assert request.headers.get(header[0]) == header[1]
    assert fields == {"state": state, "context": "sextant", "description": "r" * 133 + " failed"}


@pytest.mark.parametrize(
    ("forge", "url", "api", "resource"),
    [
        ("github", "https://github.com/o/r/", "", "https://api.github.com/repos/o/r"),
        ("github", "https://a.ghe.com/o/r.git", "", "https://api.a.ghe.com/repos/o/r"),
        ("gitlab", "https://h/lab/g/r.git", "https://h/lab/api/v4/", "https://h/lab/api/v4/projects/g%2Fr"),
    ],
)
def test_the_endpoint_follows_from_the_url(forge, url, api, resource):
    status = CommitStatus(forge=forge, url=url, commit=COMMIT, state="Running", api=api)
    assert status._endpoint() == f"{resource}/statuses/{COMMIT}"


async def test_refusals_name_their_reason():
    async def report(server, token="sesame", **fields):
        given = {"forge": "gitlab", "url": f"{server}/g/r", "commit": COMMIT, "state": "Running"}
        await CommitStatus(**given | fields).report(token)

    async with git_host(400, b'{"message":"Cannot transition status via :run from :running"}') as (server, requests):
        await report(server)
        for text, fields in {
            "answered 400: .*Cannot transition": {"state": "Succeeded"},
            "not a state": {"state": "ok"},
            "not the full id": {"commit": "../../user"},
            "token is empty": {"token": "a\r\nb"},
            "give the API's URL": {"url": "git://127.0.0.1/g/r"},
        }.items():
            with pytest.raises(CommitStatusError, match=text):
                await report(server, **fields)
        assert len(requests) == 2
    async with git_host(307, headers=[("location", "/renamed")]) as (server, requests):
        with pytest.raises(CommitStatusError, match="307: '/renamed'"):
            await report(server)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("revision", "is_fetched", "stop", "states"),
    [
        (COMMIT, True, "", ["success"]),
        (COMMIT, True, "StoppedRunFinally", ["error"]),
        (COMMIT, False, "", ["failure"]),
        ("main", False, "", []),
    ],
    ids=["deployed", "stopped", "not fetched", "unknown commit"],
)
async def test_a_projects_pipeline_reports_success_only_if_it_deployed(tmp_path, revision, is_fetched, stop, states):
    await initialize(Options(directory=project(tmp_path, GO), commit_status="github"), "default", None, [].append)
    closing = yamlio.load((tmp_path / ".tekton/pipeline.yaml").read_text())["spec"]["finally"]
    run = Simulation(task("fetch"), task("deploy", "fetch"), closing=closing, params=as_pairs({"revision": revision}))
    run.settle(status=stop).end("fetch", is_fetched, **({"CHAINS-GIT_COMMIT": COMMIT} if is_fetched else {}))
    if "deploy" in run.children:
        run.end("deploy")
    async with git_host() as (server, requests):
        for name in run.children.keys() - {"fetch", "deploy"}:
            fields = run.given_to(name) | {"api": server}
            del fields["secret"]
            await CommitStatus(**fields).report("sesame")
    assert [(request.path[-40:], sent["state"]) for request, sent in requests] == [(COMMIT, one) for one in states]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failing", "state"), [({"format"}, "success"), ({"format", "deploy"}, "failure"), ({"smoke"}, "failure")]
)
async def test_a_check_that_only_reports_does_not_fail_the_commit(tmp_path, failing, state):
    directory = project(tmp_path, {"requirements.txt": "", "app.py": "x=1\n"})
    await initialize(Options(directory=directory, commit_status="github"), "default", None, [].append)
    closing = yamlio.load((tmp_path / ".tekton/pipeline.yaml").read_text())["spec"]["finally"]
    tasks = (
        task("fetch"),
        task("format", "fetch", onError="continue"),
        task("deploy", "format"),
        task("smoke", "deploy"),
    )
    run = Simulation(*tasks, closing=closing, params=as_pairs({"revision": COMMIT}))
    run.end("fetch", **{"CHAINS-GIT_COMMIT": COMMIT})
    for name in ("format", "deploy", "smoke"):
        if name in run.children:
            run.end(name, name not in failing)
    async with git_host() as (server, requests):
        fields = run.given_to("report") | {"api": server}
        del fields["secret"]
        await CommitStatus(**fields).report("sesame")
    assert [sent["state"] for _, sent in requests] == [state]


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "reason"), [("timeout", "PipelineRunTimeout"), ("cancellation", "Cancelled")])
async def test_a_run_that_is_cut_short_fails_its_commit(tmp_path, ending, reason):
    await initialize(Options(directory=project(tmp_path, GO), commit_status="github"), "default", None, [].append)
    closing = yamlio.load((tmp_path / ".tekton/pipeline.yaml").read_text())["spec"]["finally"]
    triggers = yamlio.load_all((tmp_path / ".tekton/triggers.yaml").read_text())
    (template,) = next(one for one in triggers if one["kind"] == "TriggerTemplate")["spec"]["resourcetemplates"]
    spec = {"timeouts": template["spec"].get("timeouts", {}), "params": as_pairs({"revision": COMMIT})}
    run = Simulation(task("fetch"), task("deploy", "fetch"), closing=closing, **spec)
    run.run["metadata"]["annotations"] = template["metadata"]["annotations"]
    run.end("fetch", **{"CHAINS-GIT_COMMIT": COMMIT})
    if ending == "timeout":
        assert run.expire().now == pytest.approx(3600, abs=1)
    else:
        run.settle(status="Cancelled")
    async with git_host() as (server, requests):
        fields = run.given_to("report") | {"api": server}
        del fields["secret"]
        await CommitStatus(**fields).report("sesame")
    assert [sent["state"] for _, sent in requests] == ["failure"]
    assert run.end("report").state == (reason,)


async def test_a_run_without_its_token_does_not_deploy(tmp_path):
    await initialize(Options(directory=project(tmp_path, GO), commit_status="github"), "default", None, [].append)
    *_, check, deploy = yamlio.load((tmp_path / ".tekton/pipeline.yaml").read_text())["spec"]["tasks"]
    assert (check["taskRef"], deploy["runAfter"]) == ({"name": "status-token"}, ["verify", check["name"]])


@pytest.mark.parametrize(("env", "code"), [({}, 1), ({"FORGE_TOKEN": " \n"}, 1), ({"FORGE_TOKEN": "sesame\n"}, 0)])
def test_a_missing_or_blank_token_fails_its_check(env, code):
    (check,) = (one for one in yamlio.load_all(catalogue_text("tools")) if one["metadata"]["name"] == "status-token")
    assert subprocess.call(["/bin/sh", "-ec", check["spec"]["steps"][0]["script"]], env=env) == code
