"""Attach, logs, exec, statistics and process lists through the Engine API."""

import random
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.clusters import needs_node, until
from tests.support.docker.client import demultiplex

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]
PAYLOAD = random.Random(1).randbytes(6 << 20)
ATTACHED = {"AttachStdin": True, "AttachStdout": True, "AttachStderr": True}


@pytest.fixture
def create(docker):
    created = []

    def create(script, **config):
        created.append(docker.create(script, **config))
        return created[-1]

    yield create
    for container in created:
        docker.request("DELETE", f"/containers/{container}", force=1)


@pytest.fixture(scope="module")
def running(docker):
    container = docker.start("exec sleep 600", Env=["KEPT=1", "DROPPED=1"])
    yield container
    docker.ok("DELETE", f"/containers/{container}", force=1)


def start(docker, container):
    docker.ok("POST", f"/containers/{container}/start")
    return container


def attach(docker, container, **query):
    return docker.hijack(f"/containers/{container}/attach", stream=1, stdout=1, stderr=1, **query)


def logs(docker, container, **query):
    return docker.request("GET", f"/containers/{container}/logs", stdout=1, stderr=1, **query).streams


def receive_all(connection):
    with connection.makefile("rb") as file:
        return file.read()


def receive_until(connection, wanted):
    received = b""
    while wanted not in received:
        piece = connection.recv(4096)
        assert piece, received
        received += piece


def echo_to_late_reader(connection):
    def send():
        connection.sendall(PAYLOAD)
        connection.shutdown(socket.SHUT_WR)

    with ThreadPoolExecutor() as threads:
        sent = threads.submit(send)
        time.sleep(1)  # the buffers fill
        received = receive_all(connection)
        sent.result()
    return demultiplex(received)


def test_a_slow_client_and_the_log_get_every_byte(docker, create):
    container = create("cat; echo end >&2", OpenStdin=True, StdinOnce=True)
    with attach(docker, container, stdin=1) as connection:
        start(docker, container)
        assert echo_to_late_reader(connection) == (PAYLOAD, b"end\n")
    assert logs(docker, container) == (PAYLOAD, b"end\n")


def test_clients_get_the_output_of_a_container_that_is_gone(docker, create):
    container = create("head -c 400000 /dev/zero", HostConfig={"AutoRemove": True})
    with attach(docker, container) as first, attach(docker, container) as second:
        start(docker, container)
        until(lambda: docker.request("GET", f"/containers/{container}/json").status == 404)
        assert [demultiplex(receive_all(one))[0] for one in (first, second)] == [bytes(400000)] * 2


def test_a_stalled_client_that_leaves_frees_the_container(docker, create):
    container = create("head -c 8000000 /dev/zero")
    with attach(docker, container):
        start(docker, container)
        time.sleep(1)
        assert docker.inspect(container)["State"]["Running"]
    assert docker.wait(container) == 0


def test_a_failed_start_ends_the_attachment(docker, create):
    container = create("", Cmd=["absent"])
    with attach(docker, container) as connection:
        assert docker.request("POST", f"/containers/{container}/start").status == 400
        assert receive_all(connection) == b""


def test_a_terminal_is_resized_and_outlasts_a_detach(docker, create):
    container = start(docker, create("exec sh", OpenStdin=True, StdinOnce=True, Tty=True))
    docker.ok("POST", f"/containers/{container}/resize", h=33, w=101)
    with attach(docker, container, stdin=1, detachKeys="ctrl-x,x") as connection:
        connection.sendall(b"stty size\n")
        receive_until(connection, b"33 101\r\n")
        connection.sendall(b"\x18x")
        receive_all(connection)
    with attach(docker, container, stdin=1) as connection:
        connection.sendall(b"exit 7\n")
        assert docker.wait(container) == 7


def test_the_log_has_all_runs(docker, create):
    container = create("echo one; sleep 0.3; echo two")
    for runs in (1, 2):
        start(docker, container)
        assert logs(docker, container, follow=1)[0] == b"one\ntwo\n" * runs
        docker.wait(container)
    assert logs(docker, container, tail=3)[0] == b"two\none\ntwo\n"


def test_only_the_log_config_drops_lines(docker, create):
    whole = start(docker, create("echo first; head -c 70000000 /dev/zero | tr '\\0' x"))
    options = {"Type": "json-file", "Config": {"max-size": "10k", "max-file": "2", "env": "A"}}
    limited = start(docker, create("seq 50000", Env=["A=b c"], HostConfig={"LogConfig": options}))
    assert docker.wait(whole) == docker.wait(limited) == 0
    assert len(logs(docker, whole)[0]) == 70000006
    assert not logs(docker, limited)[0].startswith(b"1\n")
    assert logs(docker, limited, tail=1, details=1)[0] == b"A=b+c 50000\n"


def test_exec_copies_every_byte_and_then_has_its_exit_code(docker, running):
    process = docker.ok("POST", f"/containers/{running}/exec", {"Cmd": ["sh", "-c", "cat; exit 3"], **ATTACHED})["Id"]
    with docker.hijack(f"/exec/{process}/start", {}) as connection:
        assert echo_to_late_reader(connection) == (PAYLOAD, b"")
    assert docker.ok("GET", f"/exec/{process}/json")["ExitCode"] == 3
    assert docker.request("POST", f"/exec/{process}/start", {"Detach": True}).status == 409


def test_exec_settings(docker, running):
    script = "echo $(id -u):$(id -g) $PWD $KEPT $DROPPED $NEW"
    assert docker.exec(running, script, User="5:6", WorkingDir="/bin", Env=["DROPPED", "NEW=2"]).out == "5:6 /bin 1 2\n"
    assert docker.exec(running, "stty size; echo $TERM", Tty=True, ConsoleSize=[9, 70]).out == "9 70\r\nxterm\r\n"
    capabilities = "grep CapEff /proc/self/status"
    assert docker.exec(running, capabilities, Privileged=True).out > docker.exec(running, capabilities).out


def test_exec_of_a_missing_program(docker, running):
    result = docker.exec(running, "", Cmd=["absent"])
    assert result.code == 126
    assert result.out.startswith("OCI runtime exec failed: ")


def test_exec_does_not_wait_for_a_background_process(docker, running):
    assert docker.exec(running, "sleep 500 & echo started").out == "started\n"


def test_top_and_stats(docker, running):
    assert "sleep 600" in [row[-1] for row in docker.ok("GET", f"/containers/{running}/top")["Processes"]]
    sample = docker.ok("GET", f"/containers/{running}/stats", stream=0)
    assert sample["cpu_stats"]["system_cpu_usage"] > sample["precpu_stats"]["system_cpu_usage"]
    assert sample["cpu_stats"]["cpu_usage"]["total_usage"] > 0
    assert 0 < sample["memory_stats"]["usage"] < sample["memory_stats"]["limit"]
    assert "eth0" in sample["networks"]


def test_attach_through_a_websocket(docker, create):
    container = create("echo hello")
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(60)
        connection.connect(str(docker.socket))
        connection.sendall(
            f"GET /containers/{container}/attach/ws?stream=1&stdout=1 HTTP/1.1\r\nHost: docker\r\n"
            "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
            f"Sec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode()
        )
        receive_until(connection, b"\r\n\r\n")
        start(docker, container)
        receive_until(connection, b"\x82\x06hello\n")


def test_stdio_and_both_logs_outlast_the_engine(docker, create):
    container = start(docker, create("echo before; head -n 1", name="outlasting", OpenStdin=True))
    until(lambda: logs(docker, container)[0])
    docker.restart_node()
    with attach(docker, container, stdin=1, logs=1) as connection:
        connection.sendall(b"after\n")
        assert demultiplex(receive_all(connection))[0] == b"before\nafter\n"
    assert logs(docker, container)[0] == b"before\nafter\n"
    sextant, namespace = [sys.executable, "-m", "sextant"], "--namespace=sextant-docker"
    pods = docker.cluster.run([*sextant, "get", "pods", "-o", "name", namespace]).out.split()
    [pod] = [name for name in pods if "outlasting" in name]
    until(lambda: docker.cluster.run([*sextant, "logs", pod, namespace]).out == "before\nafter\n")
