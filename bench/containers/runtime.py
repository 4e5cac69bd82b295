"""The runtime beside containerd, through the CRI, with the same runc and images. Needs root and a static busybox.

The peer is ``$SEXTANT_CONTAINERD`` or ``containerd`` on the path; ``$SEXTANT_BENCH_PODS`` changes the 50 pods.
"""

import asyncio
import os
import subprocess
import sys
import sysconfig
from collections.abc import Awaitable, Iterable
from pathlib import Path

import orjson

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK
from bench._peers import program
from bench.containers._runtimes import APART, OURS, PEER, Images, Machine, machine
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.images.oci.layout import FileEntry
from sextant._systems.kubernetes.node.cri import CRIClient, channel_to

PODS = int(os.environ.get("SEXTANT_BENCH_PODS", "50"))
GROUP = f"/sextant-bench-{os.getpid()}"
SMALL, LARGE = "registry.k8s.io/sandbox:1", "registry.k8s.io/large:1"
FIGURES = {
    "idle memory": ("Memory of the idle runtime", "MiB", "proportional set size after the start"),
    "pull and unpack": (
        "Pulling and unpacking an image of Python's library",
        "images/s",
        "Python's library in two layers, from loopback into memory",
    ),
    "pod start": ("Pods started in turn", "pods/s", "sandbox and one container, ten in turn"),
    "pods at once": (f"{PODS} pods started at once", "pods/s", "sandbox and one container"),
    "memory with pods": (
        f"Memory with {PODS + 11} pods, theirs included",
        "MiB",
        "everything, with all those pods running",
    ),
}
_HELLO = CHECKOUT / "examples/01-hello/build"
# Prints the node's memory when idle and after each round of the pods on standard input.
_CHURN = """export SEXTANT_DATA_DIR=/run/data KUBECONFIG=/run/data/kubeconfig KUBECACHEDIR=/run/cache
exec 3>&1 >/dev/null
cat >/run/pods.json
memory() { sleep 2; awk '/^Rss:/ { print $2 / 1024 }' /proc/$(pgrep -f 'sextant ru[n] node ')/smaps_rollup >&3; }
"$0" -m sextant up --detach --only node
trap '"$0" -m sextant down' EXIT
"$0" "$1" /run/hello.tar
"$0" -m sextant image load /run/hello.tar
memory
for round in $(seq 11); do
    kubectl create --validate=false -f /run/pods.json
    kubectl wait --for=condition=Ready --timeout=5m pod --all
    kubectl delete pod --all
    memory
done
"""


async def start_pods(cri: CRIClient, *names: str) -> None:
    linux = {"securityContext": {"namespaceOptions": {"pid": "CONTAINER"}}}
    for name in names:
        pod = {"metadata": {"name": name, "namespace": "bench", "uid": name}, "linux": {**linux, "cgroupParent": GROUP}}
        container = {"metadata": {"name": "main"}, "image": {"image": SMALL}, "linux": linux}
        await cri.start_container(await cri.create_container(await cri.run_sandbox(pod), container, pod))


async def figures(where: Machine) -> list[tuple[float, float | None]]:
    """Each of ``FIGURES`` with its processor seconds."""

    async def timed(count: int, *works: Awaitable[object]) -> tuple[float, float]:
        cpu, start = where.cpu_seconds(), CLOCK.monotonic()
        await asyncio.gather(*works)
        return count / (CLOCK.monotonic() - start), where.cpu_seconds() - cpu

    channel = channel_to(where.socket)
    cri, idle = CRIClient(channel), where.megabytes()
    try:
        await cri.pull(SMALL)
        await start_pods(cri, "warm")
        return [
            (idle, None),
            await timed(1, cri.pull(LARGE)),
            await timed(10, start_pods(cri, *(f"turn-{number}" for number in range(10)))),
            await timed(PODS, *(start_pods(cri, f"crowd-{number}") for number in range(PODS))),
            (where.megabytes(), None),
        ]
    finally:
        for sandbox in await cri.sandboxes():
            await cri.remove_sandbox(sandbox["id"])
        await channel.close()
        CgroupTree().remove(GROUP)


def measure() -> Iterable[Result]:
    images = Images()
    tops = [top for top in Path(sysconfig.get_path("stdlib")).iterdir() if top.name != "site-packages"]
    files = sorted(path for top in tops for path in top.rglob("*") if path.is_file())
    images.add("large:1", *({str(path): FileEntry(path.read_bytes()) for path in files[half::2]} for half in (0, 1)))
    runs = []
    for command in (OURS, *([[PEER]] if PEER else [])):
        with machine(command, images) as where:
            runs.append(asyncio.run(figures(where)))
    for (name, (label, unit, how)), (ours, cpu), *peers in zip(FIGURES.items(), *runs, strict=True):
        peer, peer_cpu = peers[0] if peers else (None, None)
        yield Result(name, ours, unit, how, peer, cpu, peer_cpu, label=label)


def measure_node() -> Iterable[Result]:
    container = {"name": "main", "image": "sextant.local/hello:1", "command": ["sleep", "inf"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    pod = orjson.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "churn-"}, "spec": spec})
    printed = subprocess.check_output([*APART, "bash", "-ec", _CHURN, sys.executable, _HELLO], input=pod * 20)
    idle, warm, *later = map(float, printed.split())
    how = "resident set of runtime and agent, which are one process"
    yield Result("idle node", idle, "MiB", how, label="Memory of runtime and agent, idle")
    for pods, memory in ((20, warm), (120, later[4]), (220, later[9])):
        yield Result(f"after {pods} pods", memory, "MiB", "20 at a time", label=f"After {pods} pods have come and gone")


def scenarios() -> Iterable[Scenario]:
    yield Scenario("cri", "pulling, starting pods, and memory", measure, (program("containerd", PEER),))
    yield Scenario("node", "memory of runtime and agent while pods come and go; needs kubectl", measure_node)
