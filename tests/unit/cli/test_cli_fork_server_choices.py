"""What the fork server's client decides by itself, and what the server notes about its imports."""

import os
import subprocess
import sys
from importlib.util import find_spec

import pytest

from sextant._cluster.layout import Layout, default_data_dir
from sextant._tools.cli.fork_server import client, commands, fitness, protocol, server


@pytest.mark.parametrize(
    "line",
    [
        "/bin/sextant get pods",
        "sextant -n shop --context=a logs web",
        "sextant compose -f a.yaml -p up ps",
        "sextant compose up -d web",
        "sextant compose -y up -d",
        "sextant compose up -d --build",
        "sextant compose exec web ps",
        "docker compose logs -f",
        "docker-compose ps",
    ],
)
def test_short_commands_are_served(line):
    assert commands.is_served(line.split())


@pytest.mark.parametrize(
    "line",
    [
        "sextant",
        "sextant -n",
        "sextant -n get exec web",
        "sextant up -d",
        "sextant compose up",
        "sextant compose up --build",
        "sextant compose -p ps down",
        "sextant compose run web ps",
        "docker logs web",
        "etcdctl get key",
    ],
)
def test_others_are_not(line):
    assert not commands.is_served(line.split())


@pytest.mark.parametrize("uid", [0, 1000])
@pytest.mark.parametrize("variables", [{}, {"XDG_STATE_HOME": "/state"}, {"SEXTANT_DATA_DIR": "/data"}])
def test_the_client_finds_the_sockets_of_the_default_data_directory(monkeypatch, uid, variables):
    monkeypatch.setattr(os, "environ", {"HOME": "/home/ada"} | variables)
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    layout = Layout(default_data_dir())
    assert f"{client.run_directory()}/{protocol.SOCKET_NAME}" == str(layout.fork_server_socket)
    assert f"{client.run_directory()}/{protocol.WAKE_SOCKET_NAME}" == str(layout.fork_server_wake_socket)


def test_a_variable_that_an_import_has_read_must_be_the_same():
    imports = fitness.Imports()
    with imports.recording():
        os.environ.get("READ_AT_IMPORT")
    assert imports.hold_for(dict(os.environb) | {b"OTHER": b"1"})
    assert not imports.hold_for(dict(os.environb) | {b"READ_AT_IMPORT": b"1"})


@pytest.mark.slow
def test_the_client_imports_no_slow_module():
    script = (
        "import sys; before = set(sys.modules); import sextant._tools.cli.fork_server.client;"
        "print(*sorted({'typing', 'functools', 'collections', 'enum', 're', 'socket'} & (set(sys.modules) - before)))"
    )
    assert subprocess.run([sys.executable, "-c", script], capture_output=True, check=True).stdout == b"\n"


def test_the_preloaded_modules_exist():
    assert [name for name in server.MODULES if not find_spec(f"sextant._tools.{name}")] == []
