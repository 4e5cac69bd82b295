"""What must go on while a node's agent is away: cluster DNS, published ports and pods' access to the API."""

import contextlib
import json
import os
import signal
import socket
from pathlib import Path

import dns.message
import dns.query

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, lock_holder, supervisor_pid
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.foundation.linux.processes import is_stopped
from tests.support.clusters import Kubectl, until


def check_service_outlasts_the_agent(kubectl: Kubectl, number: signal.Signals, port: int) -> None:
    """End the agent with the signal ``number``, and keep the supervisor from starting another during the checks.

    The first example must run in ``kubectl``'s namespace. It is published at ``port``.
    """
    layout = Layout(kubectl.cluster.data_dir)
    settings, supervisor = load_settings(layout), supervisor_pid(layout)
    host = Path(f"/proc/{supervisor}/ns/net")
    node = Path(f"/proc/{lock_holder(layout.keeper_lock) or supervisor}/ns/net")
    kubectl.ok(f"expose deployment hello --name lb-{port} --type LoadBalancer --port {port} --target-port 8080")
    until(lambda: _is_served(host, port), what="the published port")
    agent = _agent(layout)
    with connect(host, ("127.0.0.1", port)) as kept, _stopped(supervisor):
        os.kill(agent, number)
        until(lambda: not Path(f"/proc/{agent}/cmdline").read_bytes(), what="the end of the agent")
        assert b"Hello" in _get(kept)
        assert _is_served(host, port)
        connect(node, (settings.gateway, settings.port)).close()
        cluster_ip = kubectl.ok_json(f"create service clusterip new-{port} --tcp 80 -o json")["spec"]["clusterIP"]
        name = f"new-{port}.{kubectl.namespace}.svc.cluster.local"
        until(lambda: resolve(node, settings.dns_address, name) == [cluster_ip], what="the new Service's name")
        rule = f"rewrite name a.{name} {name}"
        kubectl.ok("create configmap coredns-custom -n kube-system", f"--from-literal=a.override={rule}")
        until(lambda: resolve(node, settings.dns_address, f"a.{name}") == [cluster_ip], what="the rewritten name")
        kubectl.ok("delete configmap coredns-custom -n kube-system")
    until(lambda: kubectl.cluster.sextant("status").code == 0, 120, "the next agent")
    kubectl.ok(f"delete service lb-{port} new-{port}")


def _agent(layout: Layout) -> int:
    return next(part["pid"] for part in json.loads(layout.parts_file.read_text()) if part["name"] == "node")


@contextlib.contextmanager
def _stopped(pid: int):
    os.kill(pid, signal.SIGSTOP)
    try:
        until(lambda: is_stopped(pid))
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def connect(netns: Path, address: tuple[str, int]) -> socket.socket:
    with contextlib.ExitStack() as unused:
        connection = unused.enter_context(open_socket(netns, socket.AF_INET, socket.SOCK_STREAM))
        connection.settimeout(30)
        connection.connect(address)
        unused.pop_all()
    return connection


def _get(connection: socket.socket) -> bytes:
    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
    return b"".join(iter(lambda: connection.recv(4096), b""))


def _is_served(netns: Path, port: int) -> bool:
    with contextlib.suppress(ConnectionError), connect(netns, ("127.0.0.1", port)) as connection:
        return b"Hello" in _get(connection)
    return False


def resolve(netns: Path, server: str, name: str) -> list[str]:
    with open_socket(netns, socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        reply = dns.query.udp(dns.message.make_query(name, "A"), server, timeout=30, sock=sock)
    return [record.address for records in reply.answer for record in records]
