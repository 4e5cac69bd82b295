"""Only the command line decides what a local container runs."""

import asyncio
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._systems.kubernetes.node.lifecycle.handlers import InconclusiveError
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError
from sextant._tools.simulation.local import policy
from sextant._tools.simulation.local.network import PodNetwork
from sextant._tools.simulation.local.probes import HandlerRunner, delegated_handlers
from sextant._tools.simulation.local.programs import LocalProgram, parse_program
from sextant._tools.simulation.local.volumes import container_mounts


@pytest.fixture
def program(tmp_path, monkeypatch):
    (path := tmp_path / "my manager").touch(0o700)
    monkeypatch.chdir(tmp_path)
    return LocalProgram("a", (str(path),))


def test_a_program_is_a_path_or_words(program):
    assert parse_program("a=./my manager") == program
    assert parse_program("a='./my manager' --v=2").argv == (*program.argv, "--v=2")
    assert parse_program(f"a={sys.executable} -m shop").argv == (sys.executable, "-m", "shop")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        *((text, "is not IMAGE=PROGRAM") for text in ("a", "a=", "=true")),
        ("a='b", "No closing quotation"),
        ("a=./absent", "not an executable"),
        *((f"a={words}", "would run whatever") for words in ("sh", "sh -c", f"env A=b {sys.executable} -u")),
    ],
)
def test_a_bad_program_is_refused(text, message):
    with pytest.raises(ConfigError, match=message):
        parse_program(text)


@pytest.mark.parametrize(
    ("command", "args", "passed", "warnings"),
    [
        ("", "--a", "--a", 0),
        ("/manager serve", "--a", "serve --a", 0),
        ("python3 -m shop", "--a", "--a", 1),
        ("/bin/sh -ec", "script", "", 1),
        ("bash", "-c script", "", 1),
        ("/sbin/tini -g -- /manager serve", "--a", "serve --a", 0),
        ("/usr/bin/dumb-init --", "/manager --a", "--a", 0),
        ("tini -p SIGTERM -- /manager", "--a", "--a", 0),
        ("dumb-init /manager", "--a -- b", "--a -- b", 0),
        ("tini --", "sh -c script", "", 1),
    ],
)
def test_a_container_gives_arguments_but_no_executable(command, args, passed, warnings):
    told = []
    assert policy.arguments(command.split(), args.split(), told.append) == passed.split()
    assert len(told) == warnings


@pytest.mark.parametrize(
    ("own", "command", "runs"),
    [
        ("/operator serve", "/operator check", "/my/manager -v check"),
        ("", "/manager check", "/my/manager -v check"),
        ("python -m shop", "python -m shop check", "/my/manager -v check"),
        ("/operator", "/bin/probe -addr=:80", "/my/probe -addr=:80"),
        ("/operator", "cat /ready", None),
        ("python -m shop", "python -m other", None),
        ("python", "python other.py", None),
        ("sh -c", "sh -c script", None),
    ],
)
def test_a_handler_runs_only_what_the_command_line_names(own, command, runs):
    program = LocalProgram("a", ("/my/manager", "-v"), {"probe": ("/my/probe",)})
    assert policy.handler_command(command.split(), {"command": own.split()}, program) == (runs and runs.split())


def test_a_working_directory_does_not_choose_the_code(program, monkeypatch):
    assert policy.may_change_directory([*program.argv, "--v=2"])
    assert not policy.may_change_directory([*program.argv, "run", "."])
    assert not policy.may_change_directory([*program.argv, "--plugin=my manager"])
    assert not policy.may_change_directory([sys.executable, "-mshop"])
    Path(program.argv[0]).write_text("#!/bin/sh\nexec bin/manager")
    assert not policy.may_change_directory(program.argv)
    monkeypatch.setenv("LD_LIBRARY_PATH", "lib:")
    assert policy.variables({}, pytest.fail)["LD_LIBRARY_PATH"] == f"{Path.cwd()}/lib:{Path.cwd()}"


async def test_handlers_that_dial_nothing_end_as_under_a_kubelet(program):
    hooks = {"postStart": {"tcpSocket": {"port": 80}}, "preStop": {"sleep": {"seconds": 3600}}}
    container = {"name": "a", "lifecycle": hooks, "livenessProbe": {"httpGet": {"port": "unnamed"}}}
    container |= delegated_handlers(container, program, pytest.fail)
    runner = HandlerRunner(container, program, PodNetwork(make_socket=pytest.fail), pytest.fail)
    assert "invalid handler" in await runner.run("postStart", pytest.fail)
    with pytest.raises(InconclusiveError, match="couldn't find port"):
        await runner.run("livenessProbe", pytest.fail)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(runner.run("preStop", pytest.fail), 0.01)


@pytest.mark.parametrize("name", ["PATH", "LD_PRELOAD", "PYTHONPATH", "NODE_OPTIONS", "BASH_ENV", "KUBECONFIG", "HOME"])
def test_variables_that_load_code_are_dropped_and_named(name, monkeypatch):
    monkeypatch.setenv("USERS_TOKEN", "private")
    told = []
    env = policy.variables({name: "from-pod", "NODE_NAME": "n", "GOMEMLIMIT": "1GiB"}, told.append)
    assert not {"from-pod", "private"} & set(env.values())
    assert (env["NODE_NAME"], env["GOMEMLIMIT"]) == ("n", "1GiB")
    assert told[0].endswith(f": {name}")


def test_ordinary_settings_with_the_prefix_of_a_runtime_are_passed():
    ordinary = ["JAVA_AGENT_IMAGE", "PYTHON_IMAGE", "DOTNET_ENVIRONMENT", "CARGO_SERVICE_HOST", "UV_PORT_80_TCP_ADDR"]
    loading = ["JAVA_TOOL_OPTIONS", "PYTHON_PRESITE", "DOTNET_STARTUP_HOOKS", "UV_PROJECT_ENVIRONMENT", "PATH=_IMAGE"]
    env = policy.variables(dict.fromkeys(ordinary + loading, "from-pod"), lambda _: None)
    assert [name for name, value in env.items() if value == "from-pod"] == ordinary


@pytest.mark.parametrize(
    "target",
    [
        "/controller_manager_config.yaml",
        "/tmp/k8s-webhook-server/serving-certs",
        "/var/cert-manager/config",
        "/var/run/secrets/kubernetes.io/serviceaccount",
        "/etc/greeter/certs",
    ],
)
def test_the_mounts_of_usual_charts_are_allowed(target, program):
    assert not policy.mount_refusal(Path(target).resolve(), program)


@pytest.mark.parametrize(
    "target",
    ["/", "/etc", "/etc/passwd", "/etc/ld.so.preload", "/lib/new.so", "/node_modules/a", "my manager", "json", "/on/a"],
)
def test_no_volume_goes_where_code_is_loaded_from(target, program, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", "/on")
    assert policy.mount_refusal(Path(target).resolve(), program)


def test_a_sub_path_stays_in_its_volume(tmp_path):
    pod = {"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}}
    container = {"volumeMounts": [{"name": "a", "mountPath": "/a", "subPathExpr": "$(UP)"}]}
    with pytest.raises(VolumeSourceError, match="leads out"):
        list(container_mounts(pod, container, {"UP": "../.."}, tmp_path / "c", pytest.fail))
