"""Containers under systemd, cgroup v2 and AppArmor: with crun, with runc, and without root in a delegated cgroup."""

import json
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.vm.guests import Guest
from tests.vm.profiles import RUNTIME_SUITES, RUNTIMES
from tests.vm.test_vm_machines import GREEDY_POD, WAIT, assert_clean_stop, eventually, on

pytestmark = [pytest.mark.root, pytest.mark.timeout(0), on(RUNTIMES)]

HARDENED_POD = """
apiVersion: v1
kind: Pod
metadata: {name: hardened}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: sextant.local/hello:1
      imagePullPolicy: Never
      command: [sh, -c, 'sleep 99 & kill $! && touch /tmp/signalled; exec sleep infinity']
      securityContext: {allowPrivilegeEscalation: false}
      resources: {limits: {memory: 64Mi, cpu: 500m}}
"""
RESOURCES = dict.fromkeys(("limits", "requests"), {"memory": "96Mi", "cpu": "700m"})  # noqa: RUF024 - never changed
RESIZE = {"spec": {"containers": [{"name": "main", "resources": RESOURCES}]}}
LIMITED_SERVICES = """
x-limited: &limited
  image: sextant.local/hello:1
  pull_policy: never
  entrypoint: [sleep, infinity]
  stop_grace_period: 1s
  mem_limit: 32m
  cpus: 0.5
  pids_limit: 20
services:
  plain: *limited
  writer: {<<: *limited, user: "1234", volumes: [".:/data"]}
  outside: {<<: *limited, network_mode: host}
"""
"""Without root, the writer has a nested user namespace, and the last one has the node's ``/sys``."""
WATCHED_PROJECT = """
touch requirements.txt
echo 'web: python main.py' >Procfile
cat >main.py <<END
import pathlib, time
print("first run has", pathlib.Path("/sys/fs/cgroup/memory.max").read_text(), flush=True)
time.sleep(9999)
END
cat >app.yaml <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: watched}
spec:
  selector: {matchLabels: {app: watched}}
  template:
    metadata: {labels: {app: watched}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: watched
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources: {limits: {memory: 48Mi}}
END
"""
LIMITS = "cd /sys/fs/cgroup; cat memory.max cpu.max"
OPEN_DEVICES = (
    "for id in '5 1' '1 11'; do (mknod /dev/a c $id && dd if=/dev/a count=0) 2>&1 | head -1; rm -f /dev/a; done"
)
"""Tries the console and the kernel's log."""
OOM_KILLED = f"{WAIT} --for=jsonpath='{{.status.containerStatuses[0].state.terminated.reason}}'=OOMKilled pod/greedy"


@dataclass(frozen=True)
class Node:
    """A running cluster of one user."""

    guest: Guest
    user: str
    runtime: str

    @property
    def data(self) -> str:
        return "/var/lib/sextant" if self.user == "root" else "/home/user/.local/state/sextant"

    def ok(self, script: str, stdin: str = "") -> str:
        return self.guest.ok(script, stdin=stdin, user=self.user)

    def in_pod(self, script: str, pod: str = "hardened") -> str:
        return self.ok(f"sextant exec {pod} -- sh -ec {shlex.quote(script)}")

    def docker(self, path: str, body: object = None) -> dict:
        """Call the Docker API, with POST if there is a body."""
        posting = "" if body is None else f"--json {shlex.quote(json.dumps(body))}"
        answer = self.ok(
            f"curl -sS --fail-with-body --unix-socket {self.data}/run/docker.sock {posting} 'http://d{path}'"
        )
        return json.loads(answer or "{}")


def install_only(guest: Guest, runtime: str) -> None:
    """Install or hide crun, so that a node chooses this runtime."""
    guest.ok(f"dpkg-divert --rename {'--remove' if runtime == 'crun' else '--add'} /usr/bin/crun")


@pytest.fixture(scope="module", params=["crun", "runc", "rootless"])
def node(guest: Guest, request: pytest.FixtureRequest) -> Iterator[Node]:
    """A cluster with the pod ``hardened``. The rootless node finds crun, and uses runc."""
    install_only(guest, "runc" if request.param == "runc" else "crun")
    node = Node(guest, "user", "runc") if request.param == "rootless" else Node(guest, "root", request.param)
    node.ok("sextant up --detach --only node; sextant image load /opt/hello.tar")
    node.ok(f"sextant apply -f -; {WAIT} --for=condition=Ready pod/hardened", HARDENED_POD)
    yield node
    try:
        assert_clean_stop(guest, f"{node.data}/logs", node.user)
    finally:
        guest.ok(f"rm -rf {node.data} ~{node.user}/limited ~{node.user}/watched")
    guest.ok(eventually("! find /sys/fs/cgroup -name 'sextant-node-*' -o -name 'pod*' | grep ."))


@pytest.mark.parametrize("runtime", ["crun", "runc"])
def test_the_runtimes_integration_tests_pass(guest: Guest, runtime: str) -> None:
    install_only(guest, runtime)
    for suite in RUNTIME_SUITES:
        guest.ok(f"cd /srv/checkout; /opt/sextant/bin/pytest -q --timeout 900 {suite}")


def test_doctor_finds_that_limits_hold_without_root(guest: Guest) -> None:
    assert re.search(r"^cgroups +ok +delegated by systemd", guest.ok("sextant doctor", user="user"), re.MULTILINE)


def test_the_cluster_of_a_rootless_test_has_limits(guest: Guest) -> None:
    script = shlex.quote(f"sextant apply -f greedy.yaml && {OOM_KILLED}")
    command = f"sextant test --containers --image /opt/hello.tar -- sh -c {script}"
    guest.ok(f"cat >greedy.yaml; {command}", stdin=GREEDY_POD, user="user")
    guest.ok(eventually("! find /sys/fs/cgroup -name 'sextant-node-*' | grep ."))


def test_the_node_has_chosen_its_runtime(node: Node) -> None:
    assert node.docker("/info")["DefaultRuntime"] == node.runtime


def test_the_processes_of_a_hardened_pod_signal_and_inspect_each_other(node: Node) -> None:
    label = node.in_pod(
        "ls /tmp/signalled; sleep 9 & kill $!; kill -CONT 1; ls /proc/1/root/; cat /proc/1/attr/current"
    )
    assert ("sextant-default" in label) == (node.user == "root")


def test_a_pod_is_resized(node: Node) -> None:
    assert node.in_pod(LIMITS) == f"{64 << 20}\n50000 100000\n"
    patch = shlex.quote(json.dumps(RESIZE))
    node.ok(f"PATH=$PATH:/opt/kubectl/usr/bin sextant patch pod hardened --subresource resize -p {patch}")
    node.ok(f"{WAIT} --for=jsonpath='{{.status.containerStatuses[0].resources.limits.memory}}'=96Mi pod/hardened")
    assert node.in_pod(LIMITS) == f"{96 << 20}\n70000 100000\n"


def test_limits_and_device_rules_survive_a_reload_of_systemd(node: Node) -> None:
    script = f"{LIMITS}; echo >/dev/null; {OPEN_DEVICES}"
    before = node.in_pod(script)
    assert before.count("Operation not permitted") == 2
    node.guest.ok("systemctl daemon-reload; systemd-run --wait --property CPUQuota=50% true")
    node.guest.ok("systemctl --user daemon-reload", user="user")
    assert node.in_pod(script) == before


def test_a_container_over_its_memory_limit_is_killed_and_why_says_so(node: Node) -> None:
    node.ok(f"sextant apply -f -; {OOM_KILLED}", GREEDY_POD)
    assert "ran out of memory (OOMKilled) at its limit of 32Mi" in node.guest.run("sextant why", user=node.user).out


def test_the_services_of_compose_have_their_limits(node: Node) -> None:
    started = node.ok(
        "mkdir limited; cd limited; cat >compose.yaml; sextant compose --yes up -d 2>&1", LIMITED_SERVICES
    )
    assert "discarded" not in started
    for service in ("plain", "writer", "outside"):
        limits = node.ok(f"cd limited; sextant compose exec -T {service} sh -c '{LIMITS} pids.max'")
        assert limits == f"{32 << 20}\n50000 100000\n20\n"


def test_a_container_of_docker_is_updated_and_paused(node: Node) -> None:
    config = {"Image": "sextant.local/hello:1", "Cmd": ["sleep", "infinity"], "StopTimeout": 1}
    assert not node.docker("/containers/create?name=box", config | {"HostConfig": {"Memory": 32 << 20}})["Warnings"]
    node.docker("/containers/box/start", {})
    node.docker("/containers/box/update", {"Memory": 40 << 20, "NanoCpus": 250_000_000, "PidsLimit": 7})
    group = node.guest.ok(f"dirname $(grep -rlx {40 << 20} --include memory.max /sys/fs/cgroup)").strip()
    assert node.guest.ok(f"cd {group}; cat cpu.max pids.max") == "25000 100000\n7\n"
    node.docker("/containers/box/pause", {})
    assert "frozen 1" in node.guest.ok(f"cat {group}/cgroup.events")
    node.docker("/containers/box/unpause", {})
    assert "frozen 0" in node.guest.ok(f"cat {group}/cgroup.events")
    assert node.docker("/containers/box/stats?stream=0&one-shot=1")["memory_stats"]["limit"] == 40 << 20


def test_dev_restarts_a_hardened_program(node: Node) -> None:
    script = f"""
        mkdir watched; cd watched; bash
        sextant dev --yes </dev/null >../dev.log 2>&1 &
        trap 'kill $!; wait $! || true; cat ../dev.log' EXIT
        {eventually("grep -q 'watching for changes' ../dev.log")}
        sed -i s/first/second/ main.py
        {eventually("grep -q 'synced and restarted' ../dev.log && grep -q 'second run' ../dev.log", attempts=20)}
    """
    assert f"second run has {48 << 20}" in node.ok(script, WATCHED_PROJECT)
