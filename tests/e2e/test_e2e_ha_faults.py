"""Three control planes and a worker under load and faults; tests/support/ha_workload.py has the invariants.

By default the first machine is lost and another is cut off from etcd's quorum. ``SEXTANT_FAULTS=50`` draws
that many faults at random; ``SEXTANT_SEED`` chooses them, and ``SEXTANT_FAULT_NAMES`` the kinds to draw from. Such a
run also requires writes to resume within ``SEXTANT_RESUME_SECONDS``, by default 10. ``pytest -s`` shows each fault.
"""

# ruff: noqa: T201 - a long run shows its progress with pytest -s

import asyncio
import contextlib
import ctypes
import os
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file, write
from tests.support.clusters import CHECKOUT, IMAGE, KUBECTL, needs_kubectl, needs_node, until
from tests.support.effort import long_test
from tests.support.etcd_servers import needs_etcd
from tests.support.ha_cluster import NETWORK, SEXTANT, ha_cluster, has_vxlan
from tests.support.ha_workload import CLOCK, FAILURES, Workload
from tests.support.waits import becomes

COUNT, SEED = int(os.environ.get("SEXTANT_FAULTS", "0")), int(os.environ.get("SEXTANT_SEED", "1"))
RESUME_SECONDS = float(os.environ.get("SEXTANT_RESUME_SECONDS", "10" if COUNT else "inf"))
PATIENCE_SECONDS = 240
REJOINS = b"was not renewed; waiting to lead again"

pytestmark = [*needs_node, *needs_kubectl, needs_etcd, pytest.mark.timeout(900 + 200 * COUNT)]
pytestmark += [] if COUNT else [long_test]


class Faults:
    """Each public method causes a fault, waits until the cluster works despite it, repairs it and says what it was."""

    def __init__(self, cluster, workload, rng):
        self._cluster, self._workload, self._rng = cluster, workload, rng

    def kill_process(self):
        host = self._rng.choice(self._cluster.hosts)
        name, pid = self._rng.choice(sorted(host.pids().items()))
        host.send("KILL", pid)
        self._endure(0)
        if name == "supervisor":  # as its systemd unit would
            host.sextant("up", "--detach")
        _until(lambda: host.pids()[name] != pid, f"{name} is restarted")
        return f"{name} of {host.name}"

    def kill_etcd_leader(self):
        host = self._etcd_leader()
        pid = host.pids()["etcd"]
        host.send("KILL", pid)
        _until(lambda: host.pids()["etcd"] != pid, "etcd is restarted")
        return host.name

    def kill_machine(self):
        host = self._rng.choice(self._cluster.hosts)
        host.power_off()
        self._endure(self._rng.uniform(0, 20))
        check_pods(self._cluster)
        _boot(host)
        return host.name

    def kill_first_machine_and_reboot_worker(self):
        first, worker = self._cluster.control_planes[0], self._cluster.worker
        first.power_off()
        worker.power_off()
        _boot(worker)
        self._endure(0)
        check_pods(self._cluster)
        _boot(first)
        return first.name

    def isolate_machine(self):
        host = self._rng.choice(self._cluster.hosts)
        with _partition([host], [other for other in self._cluster.hosts if other is not host], f"{NETWORK}.100"):
            self._endure(self._rng.uniform(0, 25))
        return host.name

    def cut_off_from_quorum(self):
        """The worker and the other clients still reach this control plane."""
        host = self._etcd_leader() if self._rng.random() < 0.5 else self._rng.choice(self._cluster.control_planes)
        with _partition([host], [other for other in self._cluster.control_planes if other is not host]):
            self._endure(self._rng.uniform(0, 25) if COUNT else 0)
            command = [KUBECTL, "get", "nodes", "--request-timeout=10s"]
            _until(lambda: self._cluster.worker.run(*command).code == 0, "the worker's kubeconfig works")
        return host.name

    def cut_one_link(self):
        one, other = self._rng.sample(self._cluster.control_planes, 2)
        with _partition([one], [other]):
            self._endure(self._rng.uniform(0, 20))
        return f"{one.name} and {other.name}"

    def pause_leader(self):
        """Stop the controllers' process until another has taken its Lease."""
        writes = len(self._workload.lease.events)  # the Lease may still name a process that the last fault killed
        _until(lambda: len(self._workload.lease.events) > writes, "a live process holds the Lease")
        leader = _until(self._workload.leader, "there is a leader")
        host = next(host for host in self._cluster.control_planes if host.name == leader)
        pid, log = host.pids()["control-plane"], host.layout.logs / "control-plane.log"
        host.send("STOP", pid)
        losses = log.read_bytes().count(REJOINS)
        _until(lambda: self._workload.leader() not in ("", leader), "another leads")
        self._endure(0)
        host.send("CONT", pid)
        _until(  # the supervisor restarts a process that was silent for a minute
            lambda: log.read_bytes().count(REJOINS) > losses or host.pids()["control-plane"] != pid,
            "the former leader is a candidate again",
        )
        return host.name

    def pause_etcd_leader(self):
        host = self._etcd_leader()
        pid = host.pids()["etcd"]
        host.send("STOP", pid)
        self._endure(self._rng.uniform(3, 18))
        host.send("CONT", pid)
        return host.name

    def restart_all_in_turn(self):
        hosts = self._rng.sample(self._cluster.hosts, 4)
        for host in hosts:
            host.sextant("down")
            host.sextant("up", "--detach")
        return ", ".join(host.name for host in hosts)

    def _endure(self, seconds):
        """Wait for that long, and until every client has written twice."""
        end = CLOCK.monotonic() + seconds
        for _ in range(2):
            now = CLOCK.monotonic()
            _until(lambda now=now: self._workload.has_written_since(now), "writes resume")
        _until(lambda: CLOCK.monotonic() > end, "the time passes")

    def _etcd_leader(self):
        def leads(host):
            keys = host.layout.pki / "etcd"
            tls = ["--cacert", f"{keys}/ca.crt", "--cert", f"{keys}/client.crt", "--key", f"{keys}/client.key"]
            return "etcd_server_is_leader 1" in host.run("curl", "-sm5", *tls, "https://127.0.0.1:2379/metrics").lines

        return _until(lambda: next(filter(leads, self._cluster.control_planes), None), "etcd has a leader")


def _until(condition, what):
    return until(condition, PATIENCE_SECONDS, what)


def _boot(host):
    host.power_on()
    host.sextant("up", "--detach")


@contextlib.contextmanager
def _partition(side, other_side, *more_addresses):
    for host in side:
        host.drop_from([*(other.address for other in other_side), *more_addresses])
    for host in other_side:
        host.drop_from([other.address for other in side])
    yield
    for host in (*side, *other_side):
        host.drop_from([])


def web_servers():
    """Yield a DaemonSet whose pods answer with their node's name, and a Service for it."""
    labels = {"app": "web"}
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", "cd /tmp; echo $NODE | tee index.html; exec httpd -f"],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}
    yield resources.DAEMONSETS, {"selector": {"matchLabels": labels}, "template": template}
    yield resources.SERVICES, {"selector": labels, "clusterIP": "10.96.0.80", "ports": [{"port": 80}]}


def check_pods(cluster):
    """Check exec and logs through each running server, and from inside: other pods, DNS and the API's Service."""
    running = [host for host in cluster.hosts if host.is_on]
    names = [host.name for host in running]

    def works(server, target):
        def kubectl(*words):
            return server.run(KUBECTL, "--server=https://127.0.0.1:6443", "--request-timeout=20s", *words)

        listed = kubectl("get", "pods", "-l", "app=web", "-o", "json")
        pods = {pod["spec"].get("nodeName"): pod for pod in listed.json["items"]} if listed.code == 0 else {}
        if not all(pods.get(name, {}).get("status", {}).get("podIP") for name in names):
            return False
        script = [f"timeout 3 wget -qO- {pods[name]['status']['podIP']}" for name in names]
        script += ["nslookup web.default.svc.cluster.local | grep -q 10.96.0.80", "nc -w 2 kubernetes 443 -e true"]
        pod = pods[target.name]["metadata"]["name"]
        inside = kubectl("exec", pod, "--", "sh", "-ec", "; ".join(script))
        return (inside.code, inside.lines) == (0, names) and kubectl("logs", pod).lines == [target.name]

    for server, target in zip(running, [*running[1:], running[0]], strict=True):
        if server is not cluster.worker:
            _until(lambda: works(server, target), f"{server.name} reaches pods on {target.name}")  # noqa: B023 - used at once


def plan(rng):
    if not COUNT:
        return ["kill_first_machine_and_reboot_worker", "cut_off_from_quorum"]
    names = os.environ.get("SEXTANT_FAULT_NAMES", "").replace(",", " ").split()
    names = names or ["kill_process"] * 3 + [name for name in vars(Faults) if not name.startswith("_")]
    return [name for _ in range(COUNT) for name in rng.sample(names, len(names))][:COUNT]


def cause_faults(cluster, workload):
    rng = random.Random(SEED)
    faults = Faults(cluster, workload, rng)

    def has_recovered():
        direct = [KUBECTL, "--server=https://127.0.0.1:6443", "--request-timeout=5s", "get", "--raw=/readyz"]
        is_running = all(host.is_ready() for host in cluster.hosts)
        return is_running and all(host.run(*direct).code == 0 for host in cluster.control_planes)

    for number, name in enumerate(plan(rng), 1):
        began = CLOCK.monotonic()
        victim = getattr(faults, name)()
        _until(has_recovered, f"recovery from {name}")
        repaired = CLOCK.monotonic()
        _until(lambda repaired=repaired: workload.has_written_since(repaired), "writes resume")
        pause = workload.longest_pause(began)
        print(
            f"{number:3} {name} ({victim}): writes paused {pause:.1f} s, over in {repaired - began:.0f} s", flush=True
        )
        workload.check_safety()
    check_pods(cluster)
    return workload.longest_pause(0)


@contextlib.asynccontextmanager
async def outside_client(cluster, host, port):
    """Yield a client on another computer, with a copied kubeconfig and a balancer that prefers ``host``."""
    config, path = load_file(host.layout.kubeconfig), host.directory / "outside.conf"
    config.clusters["sextant"]["server"] = f"https://127.0.0.1:{port}"
    write(path, config)
    command = [*cluster.lan, *SEXTANT, "run", "api-balancer", f"--kubeconfig={path}", f"--server={host.address}:6443"]
    with (host.directory / "outside.log").open("w") as log:
        balancer = await asyncio.create_subprocess_exec(*command, stderr=log)
    client = connect(config.client_config())
    try:
        yield client
    finally:
        await client.close()
        balancer.kill()
        await balancer.wait()


async def run(cluster):
    async with contextlib.AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(outside_client(cluster, host, 7001 + number))
            for number, host in enumerate(cluster.control_planes)
        ]
        for host in cluster.control_planes:
            known = ", ".join(f"{server.address}:6443" for server in cluster.control_planes)
            await becomes(lambda: known in (host.directory / "outside.log").read_text(), seconds=PATIENCE_SECONDS)  # noqa: B023 - used at once
        for resource, spec in web_servers():
            await clients[0].create(resource, {"metadata": {"name": "web"}, "spec": spec}, "default")
        workload = Workload(clients, SEED)
        async with asyncio.TaskGroup() as group:
            await workload.start(group)
            pause = await asyncio.to_thread(cause_faults, cluster, workload)
            await finish(workload)
        assert pause <= RESUME_SECONDS


async def finish(workload):
    await workload.stop_writing()
    await becomes(workload.unfinished_jobs, set(), seconds=PATIENCE_SECONDS, pause=0.5)
    for history in workload.histories:

        async def is_current(history=history):
            with contextlib.suppress(*FAILURES):
                return await history.is_current()

        await becomes(is_current, seconds=PATIENCE_SECONDS, pause=0.2)
    for task in workload.watchers:
        task.cancel()
    surplus = workload.check_safety()
    workload.check_nothing_is_lost()
    written = {resource.plural: len(writes) for resource, writes in workload.acknowledged.items()}
    resumed = sum(history.watches - 1 for history in workload.histories)
    print(f"acknowledged: {written}; {workload.refusals.total()} refused; {resumed} watches resumed; {surplus=}")


def enter_network(lan):
    """Move the calling thread into the LAN's network namespace."""
    with Path(lan[1].removeprefix("--net=")).open() as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0


def test_the_cluster_keeps_its_guarantees_through_faults(tmp_path):
    if not has_vxlan():
        pytest.skip("this kernel has no VXLAN")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    print(f"seed {SEED}; the machines' logs are in {tmp_path}/*/disk/logs", flush=True)
    with (
        ThreadPoolExecutor(1) as thread,
        ha_cluster(tmp_path, [tmp_path / "hello.tar"]) as cluster,
    ):
        thread.submit(enter_network, cluster.lan).result()
        thread.submit(asyncio.run, run(cluster)).result()
