"""``docker-host``, the variables of ``test --docker``, and what the link hands to Docker's client."""

import json
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._systems.containers.docker import access
from sextant._tools.cli.compose.link import docker
from sextant._tools.cli.main import cli
from sextant._tools.compose.docker_host import context_file
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.link import containers, engine, real_client, starting, volumes
from sextant._tools.testkit.containers import _docker_environment
from tests.support.cli_runner import CliRunner
from tests.unit.cli.test_cli_compose_command import folder  # noqa: F401 - a fixture


@pytest.fixture
def client(monkeypatch):
    calls = Mock()
    calls.find_program.return_value = "/real/docker"
    for name in ("find_program", "start_engine", "replace_process"):
        monkeypatch.setattr(real_client, name, getattr(calls, name))
    return calls


def link(line):
    return CliRunner().invoke(docker, line.split(), obj=line.split())


@pytest.mark.parametrize(
    ("line", "starts", "has_note"),
    [
        ("run --rm tool --help", True, False),
        ("image ls", True, False),
        ("version --format x", True, False),
        ("ps -f label=a", True, True),
        ("container ls --format {{.Labels}}", True, True),
        ("volume prune --filter label=a", True, True),
        ("run --help", False, False),
        ("login", False, False),
    ],
)
def test_what_the_link_lacks_goes_to_the_client(client, monkeypatch, tmp_path, line, starts, has_note):
    own = f"unix://{tmp_path}/data/run/docker.sock"
    monkeypatch.setenv("DOCKER_HOST", own)
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    result = link(line)
    argv, environment = client.replace_process.call_args.args
    assert argv == ["/real/docker", *line.split()]
    assert environment["DOCKER_HOST"] == own
    assert "DOCKER_TLS_VERIFY" not in environment
    assert (client.start_engine.called, "left out" in result.stderr, result.stdout) == (starts, has_note, "")


@pytest.mark.parametrize("has_buildkit", [False, True])
@pytest.mark.parametrize(("line", "is_probe"), [("build .", False), ("image build .", False), ("builder du", True)])
def test_the_classic_builder_is_selected_only_without_buildkit(client, monkeypatch, line, is_probe, has_buildkit):
    find_builder = AsyncMock(return_value=access.Builder(has_buildkit))
    monkeypatch.setattr(real_client, "find_builder", find_builder)
    monkeypatch.delenv("DOCKER_BUILDKIT", raising=False)
    link(line)
    _, environment = client.replace_process.call_args.args
    assert environment.get("DOCKER_BUILDKIT") == (None if has_buildkit else "0")
    assert find_builder.call_args.kwargs == {"is_probe": is_probe}


def test_without_a_client_its_package_is_named(client):
    client.find_program.return_value = ""
    result = link("build .")
    assert (result.exit_code, client.start_engine.called) == (1, False)
    assert "sextant image build" in result.stderr
    assert "docker-cli" in result.stderr


def test_a_script_that_calls_the_link_is_run_only_once(client, monkeypatch):
    link("run x")
    for name, value in client.replace_process.call_args.args[1].items():
        monkeypatch.setenv(name, value)
    assert "leads back to Sextant" in link("run x").stderr
    assert client.replace_process.call_count == 1


def test_a_command_for_another_machine_does_not_run_on_this_one(client, monkeypatch):
    assert "unknown flag: --context" in link("--context prod system prune").stderr
    monkeypatch.setenv("DOCKER_HOST", "ssh://prod.invalid")
    assert "names another machine" in link("system prune").stderr
    assert not client.replace_process.called


def test_ps_works_beside_a_dead_socket(tmp_path):
    Layout(tmp_path / "data").create().docker_socket.touch()
    result = link("ps")
    assert (result.exit_code, "only what Compose has made" in result.stderr) == (0, True)


@pytest.mark.parametrize(
    ("name", "message"), [("cafe", "of the Docker engine"), ("caf", "multiple IDs"), ("ca", "No such container")]
)
async def test_a_name_comes_before_an_id_of_either_kind(monkeypatch, name, message):
    of_compose = containers._Found(None, SimpleNamespace(name="web", id="cafe00"))
    monkeypatch.setattr(containers, "_all_containers", AsyncMock(return_value=[of_compose]))
    monkeypatch.setattr(engine, "list_containers", AsyncMock(return_value=[{"Id": "caf111", "Names": ["/cafe"]}]))
    with pytest.raises(RefusalError, match=message):
        await containers.open_container(Mock(), name)


async def test_of_two_volumes_with_one_name_none_is_removed(monkeypatch, capsys):
    monkeypatch.setattr(volumes, "_all_volumes", AsyncMock(return_value=[SimpleNamespace(name="db")]))
    monkeypatch.setattr(engine, "list_volumes", AsyncMock(return_value={"db": False}))
    assert await volumes.remove(Mock(), volumes.RemoveOptions(names=("db",), force=True)) == 1
    assert "each have a volume db" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("joined", "limit", "message"),
    [("", 999, "no Docker engine answers"), ("https://a.invalid", 999, "has joined"), ("", 9, "too long")],
)
def test_docker_host_prints_no_address_that_does_not_answer(monkeypatch, tmp_path, joined, limit, message):
    save_settings(Layout(tmp_path / "data").create(), ClusterSettings(joined=joined))
    monkeypatch.setattr("sextant._tools.project.deploying.target.start_cluster", Mock())
    monkeypatch.setattr(access, "_LISTEN_SECONDS", 0)
    monkeypatch.setattr(starting, "_SOCKET_PATH_BYTES", limit)
    result = CliRunner().invoke(cli, ["docker-host"])
    assert (result.exit_code, result.stdout) == (1, "")
    assert message in str(result.exception)


@pytest.fixture
def docker_host(monkeypatch):
    monkeypatch.setattr(starting, "start_engine", Mock())
    return lambda *flags: CliRunner().invoke(cli, ["docker-host", *flags])


def test_a_context_is_selected_only_on_request_and_keeps_the_other_settings(docker_host, tmp_path, monkeypatch):
    settings = {"auths": {"example.invalid": {"auth": "YTpi"}}, "currentContext": "desktop"}
    (kept := tmp_path / "dotfiles.json").write_text(json.dumps(settings))
    kept.chmod(0o640)
    (tmp_path / "config.json").symlink_to(kept)
    host = docker_host().stdout
    assert (json.loads(kept.read_text()), (tmp_path / "contexts").exists()) == (settings, False)
    result = docker_host("--use-context")
    assert (result.stdout, "'docker context use desktop' goes back" in result.stderr) == (host, True)
    assert json.loads(kept.read_text()) == settings | {"currentContext": "sextant"}
    assert ((tmp_path / "config.json").is_symlink(), kept.stat().st_mode & 0o777) == (True, 0o640)
    monkeypatch.setenv("DOCKER_HOST", "unix:///another.sock")
    assert "DOCKER_HOST overrides the context" in docker_host("--use-context").stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can replace another user's file")
def test_root_leaves_the_clients_settings_with_their_owner(docker_host, tmp_path):
    (file := tmp_path / "config.json").write_text("{}")
    os.chown(file, 1234, 5678)
    docker_host("--use-context")
    assert ("sextant" in file.read_text(), file.stat().st_uid, file.stat().st_gid) == (True, 1234, 5678)


@pytest.mark.parametrize(("is_context", "text"), [(False, '{"auths": '), (False, "[]"), (True, '{"Name": "sextant"}')])
def test_a_damaged_file_and_anothers_context_are_left_alone(docker_host, tmp_path, is_context, text):
    file = context_file(tmp_path, "sextant") if is_context else tmp_path / "config.json"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    result = docker_host("--use-context")
    assert (type(result.exception), result.stdout, file.read_text()) == (RefusalError, "", text)


def test_docker_host_needs_linux(monkeypatch):
    for module in ("main", "linux_only"):
        monkeypatch.setattr(f"sextant._tools.cli.{module}.is_linux", lambda: False)
    assert "needs Linux" in CliRunner().invoke(cli, ["docker-host"]).stderr


def test_a_private_engine_refuses_the_flags_of_simulation():
    result = CliRunner().invoke(cli, ["test", "--docker", "--envtest", "--", "true"])
    assert "--envtest does not work with --docker" in result.stderr


def test_no_variable_leads_a_test_to_another_engine(monkeypatch, tmp_path):
    monkeypatch.setattr("sextant._tools.testkit.containers.report_warning", warn := Mock())
    (tmp_path / ".testcontainers.properties").write_text("tc.host = other\n")
    others = dict.fromkeys(["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CERT_PATH", "TC_HOST"], "other")
    kept = {"HOME": str(tmp_path), "DOCKER_CONFIG": "logins", "TESTCONTAINERS_RYUK_DISABLED": "false"}
    environment = _docker_environment(tmp_path / "docker.sock", others | kept, is_classic=True)
    assert "other" not in environment.values()
    assert kept.items() <= environment.items()
    assert "tc.host" in warn.call_args.args[0]
    plain = _docker_environment(tmp_path / "docker.sock", {"HOME": str(tmp_path)}, is_classic=False)
    assert plain.keys().isdisjoint(("TESTCONTAINERS_RYUK_DISABLED", "DOCKER_BUILDKIT"))
