"""The processor time of the default cluster while the pods of public Helm charts do nothing.

Each ``charts/NAME.yaml`` in the peers' folder is the output of ``helm template NAME CHART --namespace NAME --no-hooks
--include-crds``. Needs root, and the ports and pod bridge of a default cluster. SEXTANT_SCALE=0.25 takes a quarter.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, scratch
from bench.cluster._chart_stand_ins import objects_of, scale_up
from bench.cluster.idle import Processes
from bench.kubernetes.scale import SCALE, sextant
from bench.prometheus._servers import PEERS
from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import PODS

POD_COUNT = 45
START_SECONDS, SETTLING_SECONDS, IDLE_SECONDS = 600.0, 30.0, 120.0
RUNC = "runc exec"
_BUILD = CHECKOUT / "examples/01-hello/build"


def scenarios() -> list[Scenario]:
    return [Scenario("cpu", "processor time with 16 charts and 45 idle pods", idle)]


def idle() -> Iterator[Result]:
    charts = sorted(PEERS.glob("charts/*.yaml"))
    if not charts:
        sys.exit(f"error: no rendered charts in {PEERS / 'charts'}; bench/README.md lists them")
    with scratch() as directory:
        try:
            sextant(directory, "up", "--detach")
            install(Layout(directory), charts[: max(1, round(len(charts) * SCALE))])
            time.sleep(SETTLING_SECONDS)
            yield from measure(Layout(directory), IDLE_SECONDS)
        finally:
            sextant(directory, "down")


def install(layout: Layout, charts: Sequence[Path]) -> None:
    """Create the charts' objects and wait until all pods are ready."""
    subprocess.run([sys.executable, _BUILD, layout.root / "hello.tar"], check=True, stdout=subprocess.DEVNULL)
    sextant(layout.root, "image", "load", os.fspath(layout.root / "hello.tar"))
    objects = [obj for chart in charts for obj in objects_of(chart)]
    count = scale_up(objects, round(POD_COUNT * SCALE))
    asyncio.run(_apply(layout, objects))
    deadline = CLOCK.monotonic() + START_SECONDS
    while (ready := len(asyncio.run(_ready_pods(layout)))) < count:
        if CLOCK.monotonic() > deadline:
            raise RuntimeError(f"only {ready} of {count} pods are ready")
        time.sleep(3)


async def _apply(layout: Layout, objects: Sequence[JSONObject]) -> None:
    client = connect(load_file(layout.kubeconfig).client_config())
    discovery = Discovery(client)
    try:
        for obj in objects:
            resource = (await discovery.resource_of(obj)).type
            if not resource.namespaced:
                obj["metadata"].pop("namespace", None)
            await client.apply(resource, obj, field_manager="bench", force=True)
    finally:
        await client.close()


async def _ready_pods(layout: Layout) -> list[JSONObject]:
    client = connect(load_file(layout.kubeconfig).client_config())
    try:
        pods = (await client.list(PODS))["items"]
    finally:
        await client.close()
    ready = {"type": "Ready", "status": "True"}.items()
    return [pod for pod in pods if any(ready <= each.items() for each in pod["status"].get("conditions", ()))]


def measure(layout: Layout, seconds: float) -> Iterator[Result]:
    pods, before = asyncio.run(_ready_pods(layout)), cpu_seconds(layout)
    time.sleep(seconds)
    shares = {name: 100 * (used - before.get(name, 0)) / seconds for name, used in cpu_seconds(layout).items()}
    if asyncio.run(_ready_pods(layout)) != pods:
        raise RuntimeError("the pods changed during the measurement")
    if failed := [part["name"] for part in json.loads(layout.parts_file.read_text()) if part["restarts"]]:
        raise RuntimeError(f"restarted: {', '.join(failed)}")
    rates, charts = _probes_per_minute(pods), len({pod["metadata"]["namespace"] for pod in pods})
    probes = ", ".join(f"{rate} {kind}" for kind, rate in rates.items())
    how = f"over {seconds:g} s; probes a minute: {probes}"
    label = f"CPU time with {charts} charts and {len(pods)} pods"
    yield Result("idle_charts.cpu", sum(shares.values()), "% of a core", how, label=label)
    runc, execs = shares.pop(RUNC), rates["exec"]
    each = ", ".join(f"{name} {share:.2f}" for name, share in shares.items())
    yield Result("idle_charts.cpu.own", sum(shares.values()), "% of a core", f"all but {RUNC}: {each}")
    if execs:
        how, label = (
            f"{runc * 600 / execs:.0f} ms for each",
            f"Of that, the OCI runtime for {execs} exec probes a minute",
        )
        yield Result("idle_charts.cpu.runc", runc, "% of a core", how, label=label)


def cpu_seconds(layout: Layout) -> dict[str, float]:
    """Return the processor time of each system with its children, living or reaped, but without the containers."""
    owners = dict.fromkeys(Processes.of(layout).pids, "supervisor")
    owners |= {part["pid"]: part["name"] for part in json.loads(layout.parts_file.read_text()) if part.get("pid")}
    monitors = {int(file.read_text()) for file in layout.runtime.glob("*/*/monitor.pid")}
    owners |= dict.fromkeys(monitors, "pod monitors")
    used = dict.fromkeys([*owners.values(), RUNC], 0.0)
    for pid, name in owners.items():
        with contextlib.suppress(OSError):  # it has just ended, and its parent gets its time
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            if Path(f"/proc/{pid}/ns/pid").samefile("/proc/self/ns/pid"):
                used[name] += time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3) numbers the clock
                used[RUNC if pid in monitors else name] += sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")
    return used


def _probes_per_minute(pods: Sequence[JSONObject]) -> Counter[str]:
    rates = Counter[str]()
    for container in (container for pod in pods for container in pod["spec"]["containers"]):
        for probe in filter(None, map(container.get, ("livenessProbe", "readinessProbe"))):
            (kind,) = probe.keys() & {"exec", "httpGet", "tcpSocket"}
            rates[kind] += round(60 / probe["periodSeconds"])
    return rates
