"""Pods' output and the history of changes on a real node: under a flood, after kills and on a full disk.

Pods print numbered lines and clients create numbered objects, so losses and repeats can be counted and compared with
the limits in ``docs/how-to/search-logs.md`` and ``docs/reference/history.md``. ``pytest -s`` prints the counts.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(900)]

CLOCK = SystemClock()
MACHINE = (
    'ip link set lo up; mkdir -m 700 -p "$0" "$1"; mount -t tmpfs -o size=1g,mode=700 none "$1"; echo ready; '
    "exec sleep infinity"
)
TEXT = "INFO [shop.cart] request finished for user=ann status=200 duration=12ms upstream cache miss"
PRINTER = (
    "n=0; while [ ! -e /dev/shm/stop ]; do sleep 0.25 & seq $n $((n + {step} - 1)) | sed 's/$/ {text}/'; "
    "n=$((n + {step})); echo $n >/dev/shm/printed; wait; done; touch /dev/shm/stopped; exec sleep 9999"
)


class Site:
    """A cluster with a node, and the view that its administrator has."""

    def __init__(self, cluster):
        self.cluster, self.kubectl = cluster, Kubectl(cluster, "default")
        self.created = {}
        """The time at which each ConfigMap's creation was acknowledged."""
        self._attempts = 0

    def request(self, path, body=None):
        """Return the answer, or None if it is not a success."""
        pki = self.cluster.data_dir / "pki"
        tls = ["--cacert", f"{pki}/ca.crt", "--cert", f"{pki}/admin.crt", "--key", f"{pki}/admin.key"]
        data = ["--json", json.dumps(body)] if body else []
        reply = self.cluster.run(["curl", "-sf", "--noproxy", "*", *tls, *data, f"https://127.0.0.1:6443{path}"])
        return None if reply.code else reply.json

    def start_printer(self, name, rate):
        """Start a pod that prints ``rate`` lines a second. Its priority exempts it from eviction for disk pressure."""
        script = PRINTER.format(step=rate // 4, text=TEXT)
        container = {"name": "app", "image": IMAGE, "command": ["sh", "-c", script]}
        spec = {"containers": [container], "priorityClassName": "system-node-critical"}
        self.kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}))
        until(lambda: self.newest(name), 120, f"{name}'s output is stored")

    def printed(self, pod):
        return int(until(lambda: self.kubectl(f"exec {pod} -- cat /dev/shm/printed").out))

    def newest(self, pod):
        """Return the number of lines up to the last stored one."""
        answer = self.request(f"/telemetry/v1/logs?pods={pod}&query=level:info&limit=1")
        return int(answer["logs"][0]["body"].split()[0]) + 1 if answer and answer["logs"] else 0

    def has_first_line(self, pod):
        [stream] = self.request(f"/telemetry/v1/streams?pods={pod}")["streams"]
        [(_, body), *_] = self.request(f"/telemetry/v1/output?stream={stream['id']}&limit=1&after=0-0")["lines"]
        return body == f"0 {TEXT}"

    def await_more(self, pod, count):
        goal = self.printed(pod) + count
        until(lambda: self.newest(pod) >= goal, 180, f"{pod}'s line {goal} is stored")

    def finish(self, pod):
        """End the printing; return the number of printed lines, how often each is stored, and the other records."""
        self.kubectl.ok(f"exec {pod} -- sh -c", "cd /dev/shm; touch stop; until [ -e stopped ]; do sleep 0.1; done")
        printed = self.printed(pod)
        until(lambda: self.newest(pod) == printed, 120, f"{pod}'s last line is stored")
        [status] = self.kubectl.get(f"pod {pod}")["status"]["containerStatuses"]
        assert (status["restartCount"], list(status["state"])) == (0, ["running"])
        [stream] = self.request(f"/telemetry/v1/streams?pods={pod}")["streams"]
        numbers, others, after = Counter(), [], "0-0"
        while after:
            page = self.request(f"/telemetry/v1/output?stream={stream['id']}&limit=1000&after={after}")
            for _, body in page["lines"]:
                number, _, text = body.partition(" ")
                numbers.update([int(number)]) if text == TEXT else others.append(body)
            after = page["next"]
        missing = sorted(set(range(printed)) - set(numbers))
        repeated = numbers.total() - len(numbers)
        report(f"{pod}: {printed} printed, {repeated} repeated, missing {spans(missing)}, other records {others[:9]}")
        return missing, repeated, others

    def create(self):
        """Create a ConfigMap; return its name if that was acknowledged."""
        self._attempts += 1
        name = f"map-{self._attempts}"
        if not self.request("/api/v1/namespaces/default/configmaps", {"metadata": {"name": name}}):
            return None
        self.created[name] = CLOCK.now()
        return name

    @contextlib.contextmanager
    def creating(self):
        def keep_creating():
            while not is_over.wait(0.05):
                self.create()

        is_over, thread = threading.Event(), threading.Thread(target=keep_creating)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def history(self):
        return self.request("/apis/history.sextant.dev/v1/changes?namespace=default&kind=ConfigMap&limit=5000")

    def unrecorded(self):
        """Wait until a new write is in the history; return the times of the acknowledged ones that are not."""
        last = until(self.create, 120, "a write is taken")
        until(lambda: last in {item["name"] for item in self.history()["items"]}, 60, "the history goes on")
        recorded = Counter(item["name"] for item in self.history()["items"])
        assert set(recorded.values()) == {1}
        times = [time for name, time in self.created.items() if name not in recorded]
        report(f"history: {len(self.created)} writes, {len(times)} missing, gaps {self.history()['gaps']}")
        return times

    def fill(self, directory):
        """Take all room, also that which is given up meanwhile."""
        assert self.cluster.run(["stat", "-f", "-c", "%T", str(directory)]).out == "tmpfs\n"
        self.cluster.run(["sh", "-c", 'head -c 1G /dev/zero >>"$0"/filler', str(directory)])

    def pid_of(self, program):
        """Return the process of one of this cluster's systems, among the children of its supervisor."""
        supervisor = status_of(self.cluster.pid_of("node"), "PPid")
        return int(until(lambda: self.cluster.run(["pgrep", f"-P{supervisor}", "-of", f"run {program} "]).out))

    def log(self, system):
        return self.cluster.run(["cat", f"{self.cluster.data_dir}/logs/{system}.log"]).out


def report(text):
    sys.stdout.write(f"\n{text}\n")


def spans(numbers):
    """Return sorted numbers as pairs of the first and the last of each run."""
    members = set(numbers)
    firsts, lasts = ([n for n in numbers if n + step not in members] for step in (-1, 1))
    return list(zip(firsts, lasts, strict=True))


def status_of(pid, field):
    return int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1])


def memory_mib(pid, field):
    return status_of(pid, field) >> 10


@contextlib.contextmanager
def running(root, small_folder=""):
    """Yield a site whose data directory, or that folder of it, is a file system of 1 GiB."""
    cluster = Cluster(root)
    folders = [str(cluster.data_dir), str(cluster.data_dir / small_folder)]
    with cluster.running(["unshare", "--net", "--mount", "sh", "-ec", MACHINE, *folders]) as holder:
        assert holder.stdout.readline() == "ready\n", holder.stderr.read()
        cluster.prefix = ["nsenter", f"--target={holder.pid}", "--net", "--mount"]
        site = Site(cluster)
        try:
            cluster.start("--only", "node,telemetry", "--port", "6443")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(root / "hello.tar"), timeout=100).code == 0
            site.kubectl.ok("wait --for=create serviceaccount/default --timeout=30s")
            site.start_printer("quiet", 20)
            yield site
        finally:
            for system in ("telemetry", "control-plane", "node"):
                (root / f"{system}.log").write_text(site.log(system))
            cluster.sextant("down", timeout=90)


def test_a_flood_of_twenty_thousand_lines_a_second(tmp_path):
    with running(tmp_path, "telemetry") as site:
        collector = site.pid_of("otelcol")
        before, began = memory_mib(collector, "VmRSS"), CLOCK.monotonic()
        site.start_printer("noisy", 20_000)
        # On a busy machine the collector skips lines, and the store takes longer to fill.
        while site.printed("noisy") < 1_200_000 or site.has_first_line("noisy"):
            site.await_more("noisy", 200_000)
            assert site.create()
            report(f"{CLOCK.monotonic() - began:.0f} s: {site.printed('noisy')} printed, {site.newest('noisy')} stored")
        missing, repeated, warnings = site.finish("noisy")
        report(f"collector: {before} MiB before, at most {memory_mib(collector, 'VmHWM')} MiB")
        assert memory_mib(collector, "VmHWM") < before + 100
        assert not repeated
        assert all("were not stored" in warning for warning in warnings)
        assert missing[0] == 0  # the store is full
        assert len(spans(missing)) <= 1 + len(warnings)
        assert site.finish("quiet") == ([], 0, [])
        assert not site.unrecorded()
        assert site.cluster.run(["stat", "-c%s", f"{tmp_path}/data/telemetry/pod-output.db"]).json < 260 << 20


def test_kills_of_the_collector_and_of_the_api_server(tmp_path):
    kills, killed = 3, []
    with running(tmp_path) as site:
        site.start_printer("busy", 2000)
        with site.creating():
            for system in ("otelcol", "control-plane") * kills:
                os.kill(site.pid_of(system), signal.SIGKILL)
                killed += [CLOCK.now()] if system == "control-plane" else []
                site.await_more("busy", 4000)
        for pod, rate in (("busy", 2000), ("quiet", 20)):
            missing, repeated, others = site.finish(pod)
            assert len(missing) <= kills
            assert repeated <= kills * rate * 5  # a poll, which is longer than a second on a busy machine
            assert not others
        ages = [min((kill - time for kill in killed), key=abs) for time in site.unrecorded()]
        report(f"the oldest missing write was {max(ages, default=0):.2f} s before a kill")
        assert all(abs(age) < 5 for age in ages)


def test_a_full_disk_below_the_telemetry_folder(tmp_path):
    with running(tmp_path, "telemetry") as site:
        site.start_printer("noisy", 8000)
        site.fill(folder := site.cluster.data_dir / "telemetry")
        until(lambda: "output is not being stored" in site.log("telemetry"), 60)
        stored, printed = site.newest("quiet"), site.printed("noisy")
        assert stored  # searches go on
        os.kill(site.pid_of("otelcol"), signal.SIGKILL)
        until(lambda: site.create() and site.printed("noisy") > printed + 200_000, 120)  # through two rotations
        assert site.newest("quiet") >= stored  # also after a start on the full disk
        site.cluster.run(["rm", f"{folder}/filler"])
        site.await_more("quiet", 20)
        missing, _, warnings = site.finish("noisy")
        assert missing
        assert all("were not stored" in warning for warning in warnings)
        assert len(spans(missing)) <= 1 + len(warnings)
        assert len(site.finish("quiet")[0]) <= 1  # the kill's
        assert not site.unrecorded()


def test_a_full_disk_below_the_data_directory(tmp_path):
    def is_refused():
        site.fill(site.cluster.data_dir)
        large = {"metadata": {"generateName": "large-"}, "stringData": {"a": "x" * 100_000}}
        site.create()
        return not all(site.request("/api/v1/namespaces/default/secrets", large) for _ in range(20))

    with running(tmp_path) as site:
        site.start_printer("busy", 2000)
        site.await_more("busy", 30_000)  # old lines, which those stored on the nearly full disk replace
        assert not site.unrecorded()
        first = {pod: site.printed(pod) for pod in ("busy", "quiet")}
        site.await_more("quiet", 1)
        until(is_refused, 180, "writes are refused")
        printed = site.printed("busy")
        until(lambda: site.fill(site.cluster.data_dir) or site.printed("busy") > printed + 20_000, 120)
        report(f"while full: {site.cluster.sextant('status').out} newest {site.newest('quiet')}")
        assert site.newest("quiet")
        assert site.request("/api/v1/namespaces/default/pods")
        assert site.history()["items"]
        site.cluster.run(["rm", f"{site.cluster.data_dir}/filler"])
        last = {pod: site.printed(pod) for pod in first}
        site.await_more("busy", 4000)
        if site.unrecorded():
            assert site.history()["gaps"]
        results = {pod: site.finish(pod) for pod in first}
        for pod, (missing, repeated, others) in results.items():
            replaced = [number for index, number in enumerate(missing) if number == index]
            lost = missing[len(replaced) :]
            stored_meanwhile = last[pod] - first[pod] - len(lost)
            assert len(replaced) <= (stored_meanwhile + 1000 if pod == "busy" else 0)  # with quiet's, and one eviction
            assert all(first[pod] <= number <= last[pod] for number in lost)
            assert not repeated
            assert sum(int(re.match(r"sextant: warning: (\d+) line", other)[1]) for other in others) == len(lost)
