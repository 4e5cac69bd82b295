"""From a task to the containers of its pod."""

import os
import subprocess

import pytest

from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.model.runs import RunError
from sextant._cluster.addons.pipelines.taskrun.pod import PodBuilder
from sextant._cluster.addons.pipelines.taskrun.progress import Progress
from sextant._cluster.addons.pipelines.taskrun.results import SIDECAR
from sextant._cluster.addons.pipelines.taskrun.steps import Attempt, with_action


def attempt(task, **spec):
    metadata = {"name": "r", "namespace": "n", "uid": "u"}
    return Attempt({"kind": "TaskRun", "metadata": metadata, "spec": spec, "status": {"taskSpec": task}})


def test_an_action_gets_arrays_and_objects_and_keeps_its_defaults():
    declared = [{"name": "o", "default": {"a": "1", "b": "2"}}, {"name": "l", "type": "array"}]
    action = {"params": declared, "args": ["$(params.o.a)$(params.o.b)", "$(params.l[*])", "$(params.l[0])"]}
    passed, given = {"o": "$(params.l[*])", "l": "$(params.o[*])"}, {"l": {"a": "$(params.o[0])"}, "o": ["x", "y"]}
    step = with_action({"params": as_pairs(passed)}, action, {f"params.{name}": value for name, value in given.items()})
    assert attempt({"steps": [step]}, params=as_pairs(given)).steps[0]["args"] == ["$(params.o[0])2", "x", "y", "x"]


def test_sidecars_come_first_and_an_isolated_workspace_reaches_only_its_step():
    task = {
        "workspaces": [{"name": "key"}],
        "stepTemplate": {"image": "i", "env": as_pairs({"A": "template", "B": "template"})},
        "sidecars": [{"name": "db", "image": "i", "readinessProbe": {"tcpSocket": {"port": 1}}}],
        "steps": [
            {"env": as_pairs({"B": "$(workspaces.key.path)"}), "workspaces": [{"name": "key", "mountPath": "/k"}]},
            {},
        ],
    }
    spec = PodBuilder(attempt(task, workspaces=[{"name": "key", "secret": {"secretName": "s"}}]), {}).pod()["spec"]
    sidecar, first, _ = containers = spec["initContainers"] + spec["containers"]
    assert (sidecar["restartPolicy"], sidecar["startupProbe"]["tcpSocket"]) == ("Always", {"port": 1})
    assert first["env"] == as_pairs({"A": "template", "B": "/k"})
    assert [[m["mountPath"] for m in one["volumeMounts"] if m["name"].startswith("ws-")] for one in containers] == [
        [],
        ["/k"],
        [],
    ]


def test_a_step_that_could_not_start_says_why():
    status = {
        "name": "step-a",
        "state": {"waiting": {}},
        "lastState": {"terminated": {"exitCode": 128, "message": "no such file"}},
    }
    progress = Progress(attempt({"steps": [{"name": "a"}]}), {"status": {"containerStatuses": [status]}})
    assert (progress.is_over, str(progress.failure())) == (True, '"step-a" exited with code 128: no such file')


def test_git_finds_its_login_in_a_step_that_runs_in_no_shell(tmp_path):
    files = {".git-credentials": "https://me:token@git.example\n", ".gitconfig": ""}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    (step,) = PodBuilder(attempt({"steps": [{"image": "i", "command": ["git"]}]}), files).pod()["spec"]["containers"]
    env = {one["name"]: one["value"].replace("/tekton/creds", str(tmp_path)) for one in step["env"]}
    env |= {"PATH": os.environ["PATH"], "GIT_TERMINAL_PROMPT": "0", "GIT_CONFIG_NOSYSTEM": "1"}
    answer = subprocess.check_output(
        ["git", "credential", "fill"], input=b"url=https://git.example/a\n", env=env, cwd=tmp_path
    )
    assert b"password=token" in answer


def test_git_finds_its_ssh_key_in_a_step_that_runs_in_no_shell(tmp_path):
    files = {".ssh/config": "", ".ssh/id_a": "key"}
    (tmp_path / "creds/.ssh").mkdir(parents=True)
    (tmp_path / "creds/.ssh/id_a").write_text("key")
    (tmp_path / "ssh").write_text("#!/bin/sh\nstat -c 'mode %a' ~/.ssh/id_a >&2\n")
    (tmp_path / "ssh").chmod(0o755)
    (step,) = PodBuilder(attempt({"steps": [{"image": "i", "command": ["git"]}]}), files).pod()["spec"]["containers"]
    env = {one["name"]: one["value"].replace("/tekton", str(tmp_path)) for one in step["env"]}
    env |= {"PATH": os.environ["PATH"], "GIT_SSH": str(tmp_path / "ssh"), "HOME": str(tmp_path)}
    done = subprocess.run(["git", "ls-remote", "ssh://git.invalid:2222/a"], env=env, capture_output=True, check=False)
    assert b"mode 600" in done.stderr


def test_a_task_whose_results_no_shell_can_read_fails_at_once():
    waiting = {"reason": "RunContainerError", "message": "no /bin/sh"}
    pod = {"status": {"initContainerStatuses": [{"name": SIDECAR, "state": {"waiting": waiting}}]}}
    task = {"steps": [{"image": "i", "command": ["a"]}], "results": [{"name": "r"}]}
    with pytest.raises(RunError, match="--shell-image: no /bin/sh"):
        Progress(attempt(task), pod).activity()
