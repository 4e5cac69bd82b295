"""The shell around a step, run by real shells with its paths moved into the test's directory."""

import json
import shutil
import subprocess

import pytest

from sextant._cluster.addons.pipelines.taskrun.wrapper import LIBRARY, wrapper

AWKWARD = ["a b", "", 'it\'s "$(echo x)" `echo y` \\ *', "line\nü€😀\n"]


@pytest.fixture(params=["sh", "bash", "busybox sh"])
def run(request, tmp_path):
    def moved(text):
        return text.replace("/tekton/", f"{tmp_path}/").replace("/dev/termination-log", f"{tmp_path}/message")

    def run_step(*words, defers=False, **step):
        script = moved(wrapper({"name": "b", "when": [], **step}, list(words), defers=defers, has_credentials=False))
        done = subprocess.run([*shell, "-c", script, "sh", *words], capture_output=True, text=True, check=False)
        return done.returncode, (tmp_path / "message").read_text(), done.stdout

    if not shutil.which((shell := request.param.split())[0]):
        pytest.skip(f"{shell[0]} is not installed")
    for folder in ("scripts", "steps/step-a/results", "steps/step-b"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "scripts/step.sh").write_text(moved(LIBRARY))
    for name, text in {"text": "".join(AWKWARD), "list": json.dumps(AWKWARD), "map": '{"j": "k",\n "k": "v"}'}.items():
        (tmp_path / "steps/step-a/results" / name).write_text(text)
    return run_step


def test_results_of_steps_arrive_unchanged(run):
    uses = ["$(steps.a.results.list[*])", "'$(steps.a.results.list[2])$x", "$(steps.a.results.map.k)"]
    env = [{"name": "T", "value": "$(steps.a.results.text)"}]
    *_, out = run("sh", "-c", 'printf "%s|" "$@" "$T"', "sh", *uses, *AWKWARD, env=env)
    assert out.split("|")[:-1] == [*AWKWARD, f"'{AWKWARD[2]}$x", "v", *AWKWARD, "".join(AWKWARD)]
    assert run("echo", "$(steps.a.results.list[9])") == (1, "tekton 1 Error", "")


def test_each_ending(run, tmp_path):
    failing, when = (
        ("sh", "-c", "echo out; echo err >&2; exit 7"),
        {"input": "$(steps.a.results.map.k)", "values": ["v"]},
    )
    copies = {"stdoutConfig": {"path": f"{tmp_path}/new dir/out"}, "stderrConfig": {"path": f"{tmp_path}/err"}}
    assert run(*failing, when=[when | {"operator": "notin"}]) == (0, "tekton 0 Skipped", "")
    assert run(*failing, when=[when | {"operator": "in"}], onError="continue", **copies) == (
        0,
        "tekton 7 Continued",
        "out\n",
    )
    assert [(tmp_path / name).read_text() for name in ("new dir/out", "err", "steps/step-b/exitCode")] == [
        "out\n",
        "err\n",
        "7",
    ]
    assert run(*failing, defers=True) == (0, "tekton 7 Error", "out\n")
    assert run(*failing) == (0, "tekton 1 Skipped", "")
