"""An unattended node: after each fault everything serves again by itself, and no acknowledged write is missing.

By default a few faults hit a cluster of control plane and node. ``SEXTANT_FAULTS=200`` draws that many at random, with
all systems running; ``SEXTANT_SEED`` chooses the order, and ``SEXTANT_FAULT_NAMES`` the faults to draw from.
``SEXTANT_FAULT_SYSTEMS`` is another flag of ``up``, such as ``--only=node``. On a busy host, raise
``SEXTANT_MACHINE_CPU_SHARES``, or ``SEXTANT_RECOVERY_SECONDS`` above 120.
"""

# ruff: noqa: T201 - a long run shows its progress with pytest -s

import contextlib
import hashlib
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import urllib.parse
from collections.abc import Iterator

import pytest

from sextant._cluster.defaults.config_files import METRICS
from sextant._cluster.supervision.supervisor import WATCHDOG_SECONDS
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.processes import is_stopped
from tests.support.clusters import CHECKOUT, IMAGE, KUBECTL, Result, needs_kubectl, needs_node, until
from tests.support.machines import Machine, why_no_machine

COUNT, SEED = int(os.environ.get("SEXTANT_FAULTS", "0")), int(os.environ.get("SEXTANT_SEED", "1"))
RECOVERY_SECONDS = int(os.environ.get("SEXTANT_RECOVERY_SECONDS", "120"))
HOUR, DAY = 3600, 86400
SHORT_WATCHDOG_SECONDS = 20
"""Saves waiting. What the real watchdog would take longer counts as recovery time."""

pytestmark = [
    *needs_node,
    *needs_kubectl,
    pytest.mark.skipif(bool(why_no_machine()), reason=why_no_machine()),
    pytest.mark.timeout(600 + 300 * COUNT),
]

KUBELET = """
cgroupRoot: {cgroup}
kubeReserved: {{memory: 1Gi, pid: 500}}
podPidsLimit: 200
evictionPressureTransitionPeriod: 1s
"""
QUICK_METRICS = METRICS.replace("interval: 15s", "interval: 5s")
# Acknowledges a key once its file is synced; answers "?" with all keys.
DATABASE = """
cat >/tmp/serve <<'END'
read key
if [ "$key" = "?" ]; then ls /data; else echo "$key" | busybox dd "of=/data/$key" conv=fsync 2>/dev/null && echo ok; fi
END
exec busybox nc -ll -p 7000 -e /bin/sh /tmp/serve
"""
WEB = "exec busybox nc -ll -p 7000 -e /bin/busybox echo hello"
ADDRESSES = {"db": "10.96.0.71", "web": "10.96.0.72"}


def pod_spec(script: str, **more) -> dict:
    container = {"name": "main", "image": IMAGE, "command": ["/bin/sh", "-c", script], **more.pop("container", {})}
    return {"containers": [container], "terminationGracePeriodSeconds": 1, **more}


def workloads() -> Iterator[dict]:
    served = {
        "readinessProbe": {"tcpSocket": {"port": 7000}, "periodSeconds": 2},
        "resources": {"requests": {"memory": "32Mi"}},
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    database = pod_spec(DATABASE, container={**served, "volumeMounts": [{"name": "data", "mountPath": "/data"}]})
    for kind, name, spec, more in (
        ("StatefulSet", "db", database, {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}),
        ("Deployment", "web", pod_spec(WEB, container=served), {"replicas": 2}),
    ):
        labels = {"app": name}
        template = {"metadata": {"labels": labels}, "spec": spec}
        workload = {"selector": {"matchLabels": labels}, "template": template, **more}
        yield {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": workload}
        service = {"selector": labels, "clusterIP": ADDRESSES[name], "ports": [{"port": 7000}]}
        yield {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service}


class Site:
    """The machine with its workloads, and the writes that have been acknowledged."""

    def __init__(self, machine: Machine, has_all_systems: bool) -> None:
        self.machine, self.random, self.has_all_systems = machine, random.Random(SEED), has_all_systems
        self._fault_ended: float | None = None
        self.in_api: set[str] = set()
        self.in_database: set[str] = set()
        self.in_registry: dict[str, str] = {}
        self._numbers = itertools.count()

    def run(self, *command: str, stdin: str = "") -> Result:
        try:
            return self.machine.cluster.run(list(command), stdin=stdin, env={"KUBECACHEDIR": "/dev/shm/kubectl"})
        except subprocess.TimeoutExpired:
            return Result(1, "", "timed out")

    def kubectl(self, words: str, *objects: dict) -> Result:
        stdin = "".join(map(json.dumps, objects))
        return self.run(KUBECTL, "--request-timeout=10s", *words.split(), stdin=stdin)

    def ask(self, service: str, line: str = "") -> list[str]:
        return self.run("/bin/busybox", "timeout", "5", "nc", ADDRESSES[service], "7000", stdin=f"{line}\n").lines

    def status(self) -> str:
        return self.machine.cluster.sextant("status", timeout=100).out

    def write(self) -> bool:
        key = f"key-{next(self._numbers)}"
        if (
            self.kubectl("create --raw /api/v1/namespaces/default/configmaps -f -", {"metadata": {"name": key}}).code
            == 0
        ):
            self.in_api.add(key)
        if self.ask("db", key) == ["ok"]:
            self.in_database.add(key)
        return key in self.in_api and key in self.in_database

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        def keep_writing() -> None:
            while not done.wait(1):
                self.write()

        done, thread = threading.Event(), threading.Thread(target=keep_writing)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def start_pod(self, script: str, **spec) -> str:
        name = f"guest-{next(self._numbers)}"
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod_spec(script, **spec)}
        self.wait(lambda: self.kubectl("apply --validate=false -f -", pod).code == 0, f"{name} is created")
        return name

    def wait_for_pod(self, name: str, path: str, wanted: str) -> None:
        self.wait(lambda: wanted in self.kubectl(f"get pod {name} -o jsonpath={{{path}}}").out, f"{name}: {wanted}")

    def delete_pod(self, name: str) -> None:
        self.wait(lambda: self.kubectl(f"delete pod {name} --ignore-not-found").code == 0, f"{name} is deleted")

    def end_fault(self, seconds_ago: float = 0) -> None:
        """Start the one deadline for everything that is waited for until the next fault."""
        if self._fault_ended is None:
            self._fault_ended = SystemClock().monotonic() - seconds_ago

    def recovery_seconds(self) -> float:
        return 0 if self._fault_ended is None else SystemClock().monotonic() - self._fault_ended

    def wait(self, condition, what: str) -> None:
        try:
            until(lambda: condition() or time.sleep(0.4), RECOVERY_SECONDS - self.recovery_seconds(), what)
            assert self.recovery_seconds() <= RECOVERY_SECONDS, f"too late: {what}"
        except AssertionError:
            pods, events = self.kubectl("get pods -o wide"), self.kubectl("get events --sort-by=.lastTimestamp")
            print(self.status(), pods.out, pods.err, *events.lines[-30:], self.machine.logs(), sep="\n")
            raise

    def http(self, address: str, body: dict | bytes | None = None) -> str:
        """Return the body of a successful answer from a loopback port of the machine, or ""."""
        sent = [] if body is None else ["--data-binary", "@-", "-H", "content-type: application/json"]
        stdin = json.dumps(body) if isinstance(body, dict) else (body or b"").decode()
        return self.run("curl", "-gfs", "--noproxy", "*", "-m", "10", *sent, f"127.0.0.1:{address}", stdin=stdin).out

    def check_other_systems(self) -> None:
        """Each must take new data and return it, or show the cluster's present state."""
        mark, now = f"{next(self._numbers) + 1:032x}", self._now_ns()
        span = {"traceId": mark, "spanId": mark[16:], "name": "check", "startTimeUnixNano": now, "endTimeUnixNano": now}
        spans = {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}
        self.wait(lambda: self.http("4318/v1/traces", spans), "telemetry takes a span")
        self.wait(lambda: "check" in self.http(f"16686/api/v1/trace?trace_id={mark}"), "telemetry returns the span")
        digest = f"sha256:{hashlib.sha256(mark.encode()).hexdigest()}"

        def stores_a_blob() -> bool:
            self.http(f"5000/v2/check/blobs/uploads/?digest={digest}", mark.encode())
            return self.http(f"5000/v2/check/blobs/{digest}") == mark

        self.wait(stores_a_blob, "the registry takes a blob and returns it")
        self.in_registry[digest] = mark
        self.wait(self._mesh_knows_web, "the mesh knows the present endpoints")
        scraped = f"min(up) == 1 and count(timestamp(up) > {int(now) / 1e9 - 5}) >= 3"
        self.wait(lambda: self._has_result(scraped), "metrics scrapes every target")
        self.wait(lambda: self._passes_a_sample(int(mark, 16)), "a sample passes through telemetry to metrics")

    def _now_ns(self) -> str:
        return str(int((SystemClock().now() + self.machine.clock_offset) * 1e9))

    def _has_result(self, query: str) -> bool:
        return '"value"' in self.http(f"9090/api/v1/query?query={urllib.parse.quote(query)}")

    def _passes_a_sample(self, value: int) -> bool:
        metric = {"name": "check", "gauge": {"dataPoints": [{"asDouble": value, "timeUnixNano": self._now_ns()}]}}
        self.http("4318/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
        return self._has_result(f"max_over_time(check[1m]) == {value}")

    def _mesh_knows_web(self) -> bool:
        addresses = self.kubectl("get pods -l app=web -o jsonpath={.items[*].status.podIP}").out.split()
        known = self.http("15014/debug/endpointz")
        return bool(addresses) and any(f'"{address}"' in known for address in addresses)

    def check_recovery(self) -> float:
        """Return how long after the fault's end everything had served again."""

        def serves() -> bool:
            return self.ask("web") == ["hello"] and self.write() and self.status().startswith("ready")

        self.end_fault()
        self.wait(serves, "everything serves")
        guest = self.start_pod("true", restartPolicy="Never")
        self.wait_for_pod(guest, ".status.phase", "Succeeded")
        self.delete_pod(guest)
        # Waiting cannot bring back a lost write; it only bridges a restart that is still under way.
        self.wait(lambda: self.in_database <= set(self.ask("db", "?")), "the database has every acknowledged write")
        names = "get configmaps -o jsonpath={.items[*].metadata.name}"
        self.wait(lambda: self.in_api <= set(self.kubectl(names).out.split()), "the API has every acknowledged write")
        if self.has_all_systems:
            self.check_other_systems()
        seconds, self._fault_ended = self.recovery_seconds(), None
        return seconds


def power_cut(site: Site) -> None:
    """Just after a container's start, when the most files are unflushed."""
    guest = site.start_pod("exec busybox sleep 9999")
    site.wait_for_pod(guest, ".status.phase", "Running")
    site.write()
    site.machine.cut_power()
    site.end_fault()
    site.machine.boot()
    site.wait_for_pod(guest, ".status.containerStatuses[0].restartCount", "1")
    site.delete_pod(guest)


def reboot(site: Site) -> None:
    stopped = site.machine.cluster.sextant("down", timeout=200)
    assert stopped.code == 0, stopped.err
    site.machine.switch_off()
    site.machine.boot()


def evicted(site: Site, script: str, resource: str, **spec) -> None:
    guest = site.start_pod(f"{script}; exec busybox sleep 9999", **spec)
    site.wait_for_pod(guest, ".status.message", f"The node was low on resource: {resource}")
    site.delete_pod(guest)


def pod_fills_disk(site: Site) -> None:
    evicted(site, "busybox dd if=/dev/zero of=/tmp/big bs=1M", "ephemeral-storage")


def pod_takes_inodes(site: Site) -> None:
    evicted(site, "i=0; while true >/tmp/$i; do i=$((i+1)); done", "inodes")


def pod_takes_memory(site: Site) -> None:
    volumes, mounts = [{"name": "ram", "emptyDir": {"medium": "Memory"}}], [{"name": "ram", "mountPath": "/ram"}]
    evicted(
        site, "busybox dd if=/dev/zero of=/ram/big bs=1M", "memory", volumes=volumes, container={"volumeMounts": mounts}
    )


def fork_bomb(site: Site) -> None:
    guest = site.start_pod("while true; do busybox sleep 9999 & done", restartPolicy="Never")
    site.wait_for_pod(guest, ".status.phase", "Failed")
    site.delete_pod(guest)


def reboot_with_full_disk(site: Site) -> None:
    """No pod is to blame, so no eviction helps; reads and the start must work all the same."""
    site.machine.fill_disk()
    site.wait(lambda: "DiskPressure" in (said := site.status()) or "is full" in said, "status names the disk")
    site.wait(lambda: site.kubectl("get pods").code == 0, "reads go on")
    reboot(site)
    site.wait(lambda: site.kubectl("get pods").code == 0, "the API starts on a full disk")
    parts = site.machine.path(site.machine.cluster.data_dir / "run/parts.json")
    site.wait(lambda: json.loads(parts.read_text())[2]["phase"] == "ready", "the node starts on a full disk")
    site.machine.path(site.machine.cluster.root / "filler").unlink()


def store_runs_out_of_space(site: Site) -> None:
    """Something takes the reserve too, as fast as it is given up, and the store needs to grow."""

    def is_refused() -> bool:
        site.machine.fill_disk()
        large = {"metadata": {"generateName": "large-", "labels": {"large": "yes"}}, "data": {"text": "x" * 900_000}}
        return site.kubectl("create --raw /api/v1/namespaces/default/configmaps -f -", large).code != 0

    site.wait(is_refused, "a write is refused")
    site.wait(lambda: site.kubectl("get pods").code == 0, "reads go on")
    site.machine.path(site.machine.cluster.root / "filler").unlink()
    site.end_fault()
    site.wait(lambda: site.kubectl("delete configmaps -l large").code == 0, "deletions work")


def clock_forward(site: Site) -> None:
    site.machine.set_clock(site.machine.clock_offset + 3 * HOUR)


def clock_back(site: Site) -> None:
    site.machine.set_clock(site.machine.clock_offset - 3 * HOUR)


def certificates_expire(site: Site) -> None:
    machine = site.machine
    served = machine.path(machine.cluster.data_dir / "pki/apiserver.crt")
    before = served.read_bytes()
    machine.set_clock(machine.clock_offset + 400 * DAY)
    site.end_fault()
    site.wait(lambda: served.read_bytes() != before, "certificates are renewed")


def boot_with_clock_behind(site: Site) -> None:
    def certificates() -> list[bytes]:
        return [file.read_bytes() for file in sorted(machine.path(machine.cluster.data_dir / "pki").iterdir())]

    machine = site.machine
    right, before = machine.clock_offset, certificates()
    machine.switch_off()
    machine.set_clock(-700 * DAY)
    machine.boot()
    log = machine.cluster.data_dir / "run/parts.json"
    site.wait(lambda: "the clock is behind" in machine.path(log).read_text(), "the control plane refuses the clock")
    assert "the clock is behind" in site.status()
    assert certificates() == before
    machine.set_clock(right)


def signal_a_process(site: Site, number: signal.Signals) -> None:
    pid, words = site.random.choice(sorted(site.machine.processes().items()))
    print(f"  {words[:100]}")
    site.machine.send(pid, number)


def kill_a_process(site: Site) -> None:
    signal_a_process(site, signal.SIGKILL)


def stop_a_process(site: Site) -> None:
    def stopped() -> list[int]:
        return [pid for pid, words in site.machine.processes().items() if is_stopped(pid) and "--launcher" not in words]

    signal_a_process(site, signal.SIGSTOP)
    site.end_fault(seconds_ago=WATCHDOG_SECONDS - site.machine.watchdog_seconds)
    time.sleep(1)
    site.wait(lambda: not stopped(), "the stopped process is replaced")


FAULTS = (
    power_cut,
    reboot,
    pod_fills_disk,
    pod_takes_inodes,
    pod_takes_memory,
    fork_bomb,
    reboot_with_full_disk,
    store_runs_out_of_space,
    clock_forward,
    clock_back,
    certificates_expire,
    boot_with_clock_behind,
    kill_a_process,
    stop_a_process,
)


def schedule() -> list:
    """Every fault comes once, in random order, before any comes again."""
    if not COUNT:
        return [power_cut, pod_fills_disk, certificates_expire]
    names, draw = os.environ.get("SEXTANT_FAULT_NAMES", "").split(), random.Random(SEED)
    chosen = [fault for fault in FAULTS if not names or fault.__name__ in names]
    return [fault for _ in range(COUNT) for fault in draw.sample(chosen, len(chosen))][:COUNT]


@pytest.fixture
def site(tmp_path) -> Iterator[Site]:
    systems = os.environ.get("SEXTANT_FAULT_SYSTEMS") or (
        "--with=registry,pipelines,policies,inference" if COUNT else "--only=node"
    )
    machine = Machine(
        tmp_path, ["--node-name=node-1", systems], watchdog_seconds=SHORT_WATCHDOG_SECONDS if COUNT else 60
    )
    try:
        machine.build({"kubelet.yaml": KUBELET.format(cgroup=machine.cgroup), "metrics.yaml": QUICK_METRICS})
        machine.set_clock(-30 * DAY)  # the cluster is a month old, so the clock can go back
        machine.boot()
        site = Site(machine, has_all_systems=systems.startswith("--with=registry"))
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
        until(lambda: "is ready at" in (tmp_path / "console.log").read_text(), 300, "the first start")
        assert machine.cluster.sextant("image load", str(tmp_path / "hello.tar"), timeout=100).code == 0
        site.wait(lambda: site.kubectl("apply --validate=false -f -", *workloads()).code == 0, "workloads are made")
        machine.set_clock(0)
        site.check_recovery()
        yield site
    finally:
        machine.destroy()


@pytest.mark.long
def test_the_node_recovers_from_every_fault_by_itself(site: Site) -> None:
    for number, fault in enumerate(schedule(), 1):
        print(f"{time.strftime('%X')} seed {SEED}, fault {number}: {fault.__name__}")
        with site.writing():
            fault(site)
        print(f"  recovered in {site.check_recovery():.0f} s")
    for digest, content in site.in_registry.items():
        assert site.http(f"5000/v2/check/blobs/{digest}") == content
    print(f"acknowledged and kept: {len(site.in_api)} writes to the API, {len(site.in_database)} to the database")
