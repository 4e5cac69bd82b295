"""up, status and down without a node: real processes, real ports."""

import asyncio
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._cluster import layout as layout_module
from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.supervision.ports import PortInUseError, require_free
from sextant._cluster.supervision.process_status import Phase, ProcessState, last_lines, load_states, save_states
from sextant._cluster.supervision.supervisor import ProcessSpec, Supervisor
from sextant._shared.foundation.clock import SystemClock
from sextant._tools.testkit.ports import free_port


@contextmanager
def listening():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        server.listen()
        yield server.getsockname()[1]


@pytest.fixture
def cli():
    """Run the command in a process of its own: what it starts outlives it."""

    def run(*arguments):
        result = subprocess.run(
            [sys.executable, "-m", "sextant", *arguments],
            capture_output=True,
            text=True,
            timeout=55,
            check=False,
            cwd="/",
        )
        return SimpleNamespace(code=result.returncode, out=result.stdout, err=result.stderr)

    return run


def test_a_taken_port_is_named_with_its_holder():
    with listening() as port:
        with pytest.raises(PortInUseError) as error:
            require_free("127.0.0.1", port, "--port")
        assert str(error.value).startswith(
            f"port {port} on 127.0.0.1 cannot be used: address already in use by process "
        )
        assert str(os.getpid()) in str(error.value)
        assert str(error.value).endswith("choose another port with --port")
    require_free("127.0.0.1", port, "--port")


@pytest.mark.slow
def test_up_says_at_once_that_a_port_is_taken(cli, tmp_path):
    with listening() as port:
        result = cli("up", "--without=node", "--detach", "--data-dir", str(tmp_path), "--port", str(port))
    assert result.code == 1
    assert f"port {port} on 127.0.0.1 cannot be used" in result.err
    assert supervisor_pid(Layout(tmp_path)) is None


@pytest.mark.ci
@pytest.mark.timeout(180)
def test_a_cluster_starts_survives_a_crash_and_stops(cli, tmp_path):
    data = ["--data-dir", str(tmp_path)]
    layout = Layout(tmp_path)
    assert cli("status", *data).out.startswith("not ready: there is no cluster in ")
    up = ["up", "--only", "control-plane", "--detach", *data, "--port", str(free_port())]
    try:
        result = cli(*up)
        assert (result.code, result.out) == (0, f"{tmp_path}/kubeconfig\n"), result.err
        again = cli(*up)
        assert again.code == 0
        assert "is running already" in again.err
        status = cli("status", *data, "-o", "wide")
        assert status.code == 0
        assert [line.split()[:3:2] for line in status.out.splitlines()[1:3]] == [
            ["supervisor", "running"],
            ["control-plane", "ready"],
        ]
        assert "no node runs in" in cli("image", "ls", *data).err
        kill_and_wait(layout)
        assert cli(*up).code == 0
        assert load_states(layout.parts_file)[0].restarts == 1
    finally:
        assert cli("down", *data).code == 0
    stopped = cli("status", *data)
    assert stopped.code == 1
    assert stopped.out.startswith("not ready: the cluster is stopped: start it with '")
    assert stopped.out.endswith(f"sextant up --data-dir {tmp_path}'\n")


@pytest.mark.timeout(180)
@pytest.mark.long
def test_what_outlives_its_supervisor_is_found(cli, tmp_path):
    data, port = ["--data-dir", str(tmp_path)], free_port()
    layout = Layout(tmp_path)
    try:
        assert cli("up", "--only", "control-plane", "--detach", *data, "--port", str(port)).code == 0
        os.kill(supervisor_pid(layout), signal.SIGKILL)
        orphan = cli("status", *data)
        assert orphan.code == 1
        assert f"nobody looks after control-plane (process {load_states(layout.parts_file)[0].pid})" in orphan.out
        taken_over = cli("up", "--detach", *data)
        assert (taken_over.code, taken_over.out) == (0, f"{tmp_path}/kubeconfig\n"), taken_over.err
        assert "control-plane had lost its supervisor" in taken_over.err
        assert f"the cluster is ready at https://127.0.0.1:{port}" in taken_over.err
        last = load_states(layout.parts_file)[0].pid
        os.kill(supervisor_pid(layout), signal.SIGKILL)
    finally:
        assert cli("down", *data).code == 0
    process = Path(f"/proc/{last}/cmdline")
    assert not process.exists() or process.read_bytes() == b"", "it runs on"  # its parent may not have asked yet


def kill_and_wait(layout):
    """Kill the control plane and return when the supervisor has started another one."""
    old = load_states(layout.parts_file)[0]
    os.kill(old.pid, signal.SIGKILL)
    for _ in range(300):
        state = load_states(layout.parts_file)[0]
        if state.phase is Phase.READY and state.pid != old.pid:
            return
        time.sleep(0.1)
    pytest.fail("the control plane was not started again")


@pytest.mark.long
def test_what_cannot_start_is_shown_with_its_log(cli, tmp_path):
    (tmp_path / "pki").write_text("a file in place of a directory")
    try:
        result = cli("up", "--without=node", "--detach", "--data-dir", str(tmp_path), "--port", str(free_port()))
        assert result.code == 1
        # up polls, so on a busy machine the third back-off can pass unseen
        assert re.search(r"error: the cluster is not ready: control-plane ended [3-9] times", result.err)
        assert "control-plane.log" in result.err
        assert "error: " in result.err.splitlines()[-1]
        assert "ended with code 1" in cli("status", "--data-dir", str(tmp_path), "-o", "wide").out
    finally:
        cli("down", "--data-dir", str(tmp_path))


@pytest.mark.slow
async def test_the_supervisor_tells_why_a_part_ended(tmp_path):
    async def never(_since):
        await SystemClock().sleep(3600)

    part = ProcessSpec("door", ["unknown-verb"], tmp_path / "door.log", never)
    supervisor = Supervisor([part], SystemClock(), tmp_path / "parts.json")

    async def stop_when_told():
        while not (states := load_states(tmp_path / "parts.json")) or states[0].phase is not Phase.BACK_OFF:
            await SystemClock().sleep(0.02)
        supervisor.request_stop()
        return states[0]

    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        seen = group.create_task(stop_when_told())
        group.create_task(supervisor.run(lambda: None))
    assert seen.result().reason == "ended with code 2: See 'sextant --help' for usage."
    assert seen.result().failures == 1
    assert load_states(tmp_path / "parts.json")[0].phase is Phase.STOPPED


def test_states_survive_the_file(tmp_path):
    states = [ProcessState("a", Phase.READY, 12, 1, 0, "", "/x"), ProcessState("b")]
    save_states(tmp_path / "parts.json", states)
    assert load_states(tmp_path / "parts.json") == states
    assert load_states(tmp_path / "none.json") == []


def test_last_lines_of_one_run_only(tmp_path):
    log = tmp_path / "log"
    log.write_text("old\n")
    offset = log.stat().st_size
    assert last_lines(log, 1, offset) == []
    log.write_text("old\nnew 1\n\nnew 2\n")
    assert last_lines(log, 1, offset) == ["new 2"]
    assert last_lines(log, 9, offset) == ["new 1", "new 2"]


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to give a directory to another user")
def test_another_users_data_directory_is_refused(cli, tmp_path):
    os.chown(tmp_path, 65534, 65534)
    for command in ("status", "down", "up"):
        result = cli(command, "--data-dir", str(tmp_path))
        assert result.code == 1
        assert result.err.startswith(
            f"error: the data directory {tmp_path} belongs to nobody (uid 65534), and this is "
        )


def test_default_data_directory(monkeypatch, tmp_path):
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path))
    assert layout_module.default_data_dir() == tmp_path
    monkeypatch.delenv("SEXTANT_DATA_DIR")
    assert layout_module.default_data_dir().name == "sextant"


@pytest.mark.slow
async def test_the_api_server_serves_other_machines_when_told(tmp_path):
    port = free_port()
    options = ["--listen", f"127.0.0.2:{port}", "--tls-san", "api.example", "--data-dir", str(tmp_path)]
    process = subprocess.Popen(
        [sys.executable, "-m", "sextant", "run", "apiserver", *options], stderr=subprocess.DEVNULL
    )
    try:
        for host, name in (("127.0.0.2", "127.0.0.2"), ("127.0.0.2", "api.example"), ("127.0.0.1", "localhost")):
            assert await served(tmp_path, host, port, name) == 200
        with pytest.raises(ssl.SSLCertVerificationError):
            await served(tmp_path, "127.0.0.2", port, "other.example")
    finally:
        process.terminate()
        assert process.wait(10) == 0


async def served(data_dir, host, port, name):
    """The status of /readyz from a server whose certificate must name ``name``."""
    async with asyncio.timeout(20):
        while True:
            try:
                context = ssl.create_default_context(cafile=data_dir / "pki" / "ca.crt")
                reader, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=name)
            except FileNotFoundError, ConnectionRefusedError:
                await SystemClock().sleep(0.05)
                continue
            writer.write(b"GET /readyz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            line = await reader.readline()
            writer.close()
            return int(line.split()[1])
