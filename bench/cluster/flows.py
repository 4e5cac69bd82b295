"""What the recording of flows costs: two clusters side by side, of which the peer has ``--disable flows``.

Needs root and kubectl. Each cluster has its own network namespace. SEXTANT_SCALE=0.1 takes fewer pods and less time.
"""

import asyncio
import contextlib
import json
import socket
import statistics
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, scratch
from bench.cluster.idle import Processes
from bench.kubernetes.scale import SCALE
from sextant._cluster.layout import Layout
from sextant._shared.foundation.linux.netns import run_inside
from sextant._shared.kube.kinds.flows import PATH
from tests.support.clusters import IMAGE, Cluster, Kubectl, network_namespace

PODS = max(2, int(45 * SCALE))
IDLE_SECONDS = 120 * SCALE
ROUNDS, CONNECTIONS = 100, 100
PORT = 8080


def scenarios() -> list[Scenario]:
    return [Scenario("cost", "new connections a second and idle CPU time, with and without recording", cost)]


def cost() -> Iterator[Result]:
    with cluster_with_pods() as on, cluster_with_pods("--disable", "flows") as off:
        recorded = [len(one.ok_json(f"get --raw {PATH}")["recorded"]) for one in (on, off)]
        assert recorded == [PODS, 0], recorded
        for name, what, path in (("service", "service/p0", "{.spec.clusterIP}"), ("pod", "pod/p0", "{.status.podIP}")):
            ours, peer = connection_rates([(one, one.path(what, path)) for one in (on, off)])
            how = f"one thread connects, accepts and closes; median of {ROUNDS} alternating rounds"
            label = f"New connections to a {name}, beside recording turned off"
            yield Result(f"flows.connections.{name}", ours, "connections/s", how, peer, label=label)
        asyncio.run(CLOCK.sleep(IDLE_SECONDS / 4))
        both = [Processes.of(Layout(one.cluster.data_dir)) for one in (on, off)]
        before = [processes.cpu_seconds() for processes in both]
        asyncio.run(CLOCK.sleep(IDLE_SECONDS))
        ours, peer = (100 * (one.cpu_seconds() - start) / IDLE_SECONDS for one, start in zip(both, before, strict=True))
        label = f"CPU time with {PODS} idle pods, beside recording turned off"
        yield Result("flows.idle", ours, "% of a core", f"its processes, over {IDLE_SECONDS:g} s", peer, label=label)


@contextlib.contextmanager
def cluster_with_pods(*flags: str) -> Iterator[Kubectl]:
    container = {"name": "main", "image": IMAGE, "command": ["sleep", "9999"]}
    pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]}}
    pods = [pod | {"metadata": {"name": f"p{number}", "labels": {"app": f"p{number}"}}} for number in range(PODS)]
    with scratch() as directory, network_namespace() as prefix:
        cluster = Cluster(directory, prefix)
        try:
            cluster.start("--only", "node", *flags)
            archive = directory / "hello.tar"
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
            assert cluster.sextant("image load", str(archive)).code == 0
            kubectl = Kubectl(cluster, "default")
            kubectl.ok(f"create service clusterip p0 --tcp={PORT}")
            kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}))
            kubectl.ok("wait pods --all --for=condition=Ready --timeout=300s", timeout=310)
            asyncio.run(CLOCK.sleep(3))  # for the Service's rules
            yield kubectl
        finally:
            cluster.stop()


def network_of(kubectl: Kubectl, pod: str) -> Path:
    names = kubectl.cluster.data_dir.glob("runtime/sandboxes/*/hostname")
    return next(path.parent / "ns/net" for path in names if path.read_text().strip() == pod)


def connection_rates(targets: list[tuple[Kubectl, str]]) -> list[float]:
    """Return, for each cluster, the rate of connections from the pod p1 to an address that leads to p0."""
    with contextlib.ExitStack() as stack:
        runs = []
        for kubectl, address in targets:
            listener = run_inside(network_of(kubectl, "p0"), partial(socket.create_server, ("", PORT)))
            stack.enter_context(listener)
            runs.append(partial(run_inside, network_of(kubectl, "p1"), partial(one_round, listener, address)))
        rounds = [[run() for run in runs] for _ in range(ROUNDS)]
    return [statistics.median(rates) for rates in zip(*rounds, strict=True)]


def one_round(listener: socket.socket, address: str) -> float:
    began = CLOCK.monotonic()
    for _ in range(CONNECTIONS):
        with socket.socket() as client:
            client.connect((address, PORT))
            listener.accept()[0].close()
    return CONNECTIONS / (CLOCK.monotonic() - began)
