"""A whole cluster of an ordinary user, whose containers run in a user namespace.

The user is the system's ``daemon``; it has a range of ids, and a Python that it may read, in a mount namespace of the
test.
"""

import base64
import contextlib
import json
import os
import pwd
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from pyrage import x25519

from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import DUMP_SIGNAL
from sextant._cluster.settings import lock_holder
from sextant._cluster.supervision.process_status import load_states
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.selfsigned import self_signed
from tests.support.agent_restart import check_service_outlasts_the_agent
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, Kubectl, needs_kubectl, needs_node, until
from tests.support.effort import long_test
from tests.support.rootless import BECOME, OUTSIDE, USER, preparation, why_not_rootless

pytestmark = [
    *needs_kubectl,
    *needs_node,
    pytest.mark.xdist_group("rootless-cluster"),
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless()),
]


@pytest.fixture(scope="module")
def machine() -> Iterator[tuple[Path, list[str]]]:
    """A directory of the user's own, and what runs a command as that user."""
    user = pwd.getpwnam(USER)
    with tempfile.TemporaryDirectory() as name, tempfile.TemporaryDirectory() as home:
        Path(name).chmod(0o755)
        os.chown(home, user.pw_uid, user.pw_gid)
        command = ["unshare", "--net", "--mount", "sh", "-c", preparation(Path(name))]
        holder = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        try:
            assert holder.stdout is not None
            assert holder.stdout.readline() == "ready\n"
            enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount"]
            yield Path(home), [*enter, *BECOME, "env", f"HOME={home}", "PYTHONDONTWRITEBYTECODE=1"]
        finally:
            holder.kill()
            holder.communicate()


@pytest.fixture(scope="module")
def web(machine: tuple[Path, list[str]]) -> Iterator[Kubectl]:
    """The first example, started as its README says."""
    cluster = Cluster(*machine)
    # as 'make up' does; the user may not write byte code here
    subprocess.run([sys.executable, "-m", "compileall", "-q", CHECKOUT / "src"], check=True)
    try:
        cluster.start("--node-name", "node-1")
        archive = cluster.root / "hello.tar"
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
        assert cluster.sextant("image load", str(archive)).code == 0
        kubectl = Kubectl(cluster, "default")
        kubectl.ok(f"apply -f {CHECKOUT / 'examples/01-hello/hello.yaml'}")
        kubectl.ok("rollout status deployment/hello --timeout=90s")
        yield kubectl
    finally:
        cluster.stop()


def processes_in(namespace: str) -> list[str]:
    """The command lines of the processes in a user namespace."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if str((process / "ns/user").readlink()) == namespace:
                found.append((process / "cmdline").read_text())
    return [line for line in found if line]  # one that has ended and waits to be reaped has none


def test_the_node_says_that_it_is_rootless(web: Kubectl) -> None:
    assert web.path("node node-1", r"{.metadata.labels.sextant\.dev/isolation}") == "rootless"
    assert "control groups" in web.path("node node-1", "{.status.conditions[?(@.type=='FeaturesClamped')].message}")
    assert "rootless" in web.cluster.sextant("status").out


def test_the_token_is_in_memory(web: Kubectl) -> None:
    token = "/var/run/secrets/kubernetes.io/serviceaccount/token"
    overrides = '{"spec": {"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}}'
    web.ok(f"run holder --image {IMAGE} --overrides '{overrides}' --command -- busybox sleep 999")
    web.ok("wait --for=condition=Ready pod/holder")
    assert web.ok(f"exec holder -- busybox stat -f -c %T {token}") == "tmpfs\n"
    assert not list(web.cluster.data_dir.glob("node/pods/*/volumes/*/*/token"))
    web.ok("delete pod holder --grace-period 1")


def test_logs_exec_services_and_port_forward(web: Kubectl) -> None:
    until(lambda: "response:200" in web.ok("logs deployment/hello"), what="a probe in the log")
    assert web.ok("exec deployment/hello -- id -u").strip() == "65534"
    until(lambda: "Hello from hello-" in web("exec deployment/hello -- wget -q -O - http://hello").out)
    with web.running("port-forward service/hello 18080:80") as forwarding:
        assert forwarding.stdout is not None
        assert "Forwarding from" in forwarding.stdout.readline()
        assert "Hello from hello-" in web.cluster.run(["curl", "-s", "http://127.0.0.1:18080"]).out


@long_test
def test_pods_output_is_stored(web: Kubectl) -> None:
    until(lambda: web.ok_json("get --raw /telemetry/v1/logs?query=service:hello+response")["logs"])


def test_a_pod_finds_the_logs_and_the_nodes_directory_at_the_standard_paths(web: Kubectl) -> None:
    container = {
        "name": "c",
        "image": IMAGE,
        "command": ["sleep", "inf"],
        "securityContext": {"runAsUser": 0, "privileged": True},
        "volumeMounts": [
            {"name": "log", "mountPath": "/var/log", "readOnly": True},
            {"name": "pods", "mountPath": "/pods", "mountPropagation": "Bidirectional"},
        ],
    }
    paths = {"log": "/var/log", "pods": "/var/lib/kubelet/pods"}
    volumes = [{"name": name, "hostPath": {"path": path, "type": "Directory"}} for name, path in paths.items()]
    spec = {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 0}
    web.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shipper"}, "spec": spec}))
    assert web("wait --for=condition=Ready pod/shipper --timeout=90s").code == 0, web.ok("get events")
    until(lambda: "response:200" in web("exec shipper -- sh -c 'cat /var/log/containers/hello-*_default_*.log'").out)
    assert web.path("pod shipper", "{.metadata.uid}") in web.ok("exec shipper -- ls /pods")
    web.ok("delete pod shipper")


def test_pods_reach_other_networks_but_not_the_loopback_of_the_machine(web: Kubectl) -> None:
    with web.cluster.running([sys.executable, "-u", "-m", "http.server", "18081"]) as server:
        assert server.stdout is not None
        assert "Serving" in server.stdout.readline()
        fetch = "exec deployment/hello -- wget -q -O /dev/null"
        web.ok(f"{fetch} http://{OUTSIDE}:18081/")
        web.fails(f"{fetch} http://10.0.2.2:18081/")


def test_a_pods_telemetry_carries_its_own_identity(web: Kubectl) -> None:
    resource = {"attributes": [{"key": "k8s.namespace.name", "value": {"stringValue": "blue"}}]}
    metric = {"name": "forged", "gauge": {"dataPoints": [{"asInt": "0", "timeUnixNano": str(time.time_ns())}]}}
    body = json.dumps({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": [metric]}]}]})
    post = "exec deploy/hello -- wget -q -O - --header=Content-Type:application/json"
    until(lambda: web(post, f"--post-data={body}", "http://otel-collector.kube-system:4318/v1/metrics").code == 0)
    query = ["curl", "-s", "--noproxy", "*", "http://127.0.0.1:9090/api/v1/query?query=forged"]
    (series,) = until(lambda: web.cluster.run(query).json["data"]["result"])
    assert series["metric"]["k8s_namespace_name"] == "default"


def test_the_api_server_proxies_to_pods_and_services(web: Kubectl) -> None:
    pod = web.path("pods -l app=hello", "{.items[0].metadata.name}")
    assert f"Hello from {pod}" in web.ok(f"get --raw /api/v1/namespaces/default/pods/{pod}:8080/proxy/")
    until(lambda: "Hello from hello-" in web("get --raw /api/v1/namespaces/default/services/hello:http/proxy/").out)


@contextlib.contextmanager
def applied(kubectl: Kubectl, manifest: str) -> Iterator[None]:
    names = kubectl.apply(manifest, "--output=name").split()
    try:
        yield
    finally:
        kubectl.ok("delete", *names)


@pytest.fixture(scope="class")
def hook(web: Kubectl) -> Iterator[str]:
    """A pod that runs ``pod_webhook.py`` with the machine's Python. Yields the YAML fields that lead to it."""
    now = SystemClock().now()
    certificate, key = self_signed(["hook.default.svc"], now, owner="test", valid=timedelta(days=1))
    program = (CHECKOUT / "tests/support/pod_webhook.py").read_text()
    files = {"hook.py": program, "tls.pem": (certificate + key).decode()}
    prefix = str(Path(sys.base_prefix).resolve())
    paths = sorted(path for path in {"/usr", "/lib", "/lib64", prefix} if Path(path).exists())
    volumes = [{"name": f"v{number}", "hostPath": {"path": path}} for number, path in enumerate(paths)]
    mounts = [{"name": f"v{number}", "mountPath": path} for number, path in enumerate(paths)]
    manifest = f"""
{{apiVersion: v1, kind: Secret, metadata: {{name: hook}}, stringData: {json.dumps(files)}}}
---
apiVersion: v1
kind: Service
metadata: {{name: hook}}
spec: {{selector: {{app: hook}}, ports: [{{name: tls, port: 443, targetPort: 8443}}, {{name: http, port: 8080}}]}}
---
apiVersion: v1
kind: Pod
metadata:
  name: hook
  labels: {{app: hook}}
  annotations: {{prometheus.io/scrape: "true", prometheus.io/port: "8080"}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: {json.dumps([*volumes, {"name": "hook", "secret": {"secretName": "hook"}}])}
  containers:
    - name: c
      image: {IMAGE}
      command: [{Path(sys.executable).resolve()}, -S, /hook/hook.py]
      env: [{{name: LD_LIBRARY_PATH, value: {prefix}/lib}}]
      volumeMounts: {json.dumps([*mounts, {"name": "hook", "mountPath": "/hook"}])}
"""
    with applied(web, f"---{manifest}"):
        until(lambda: web("get --raw /api/v1/namespaces/default/services/hook:http/proxy/name").code == 0)
        yield f"service: {{namespace: default, name: hook}}, caBundle: {base64.b64encode(certificate).decode()}"


@long_test
class TestServedByAPod:
    def test_a_webhook_mutates_also_after_restarts(self, web: Kubectl, hook: str) -> None:
        manifest = f"""
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {{name: hook}}
webhooks:
  - name: hook.example.com
    clientConfig: {{{hook}}}
    rules: [{{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [configmaps]}}]
    matchConditions: [{{name: own, expression: "request.name == 'stamped'"}}]
    admissionReviewVersions: [v1]
    sideEffects: None
"""
        layout = Layout(web.cluster.data_dir)

        def is_mutated() -> bool:
            return web("create configmap stamped --dry-run=server -o jsonpath={.data.by}").out == "hook"

        with applied(web, manifest):
            until(is_mutated)
            for state in load_states(layout.parts_file):
                if state.name in ("node", "node-listeners"):
                    os.kill(state.pid, signal.SIGKILL)
            until(is_mutated)
            until(lambda: web("exec hook -- /bin/true").code == 0, what="the new node")
            until(lambda: web.cluster.sextant("status").code == 0)
            until(is_mutated)

    def test_a_webhook_converts(self, web: Kubectl, hook: str) -> None:
        version = "served: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}"
        manifest = f"""
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: notes.example.com}}
spec:
  group: example.com
  scope: Cluster
  names: {{plural: notes, kind: Note}}
  versions: [{{name: v1, storage: true, {version}}}, {{name: v2, storage: false, {version}}}]
  conversion: {{strategy: Webhook, webhook: {{conversionReviewVersions: [v1], clientConfig: {{{hook}}}}}}}
"""
        with applied(web, manifest):
            web.ok("wait --for=condition=Established crd/notes.example.com")
            web.apply("apiVersion: example.com/v1\nkind: Note\nmetadata: {name: one}")
            assert web.ok_json("get --raw /apis/example.com/v2/notes/one")["data"] == {"by": "hook"}

    def test_an_aggregated_api_answers(self, web: Kubectl, hook: str) -> None:
        manifest = f"""
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {{name: v1.served.example.com}}
spec: {{group: served.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 1, {hook}}}
"""
        with applied(web, manifest):
            until(lambda: web("get --raw /apis/served.example.com/v1/name").out.strip() == '"hook"')

    @pytest.mark.usefixtures("hook")
    def test_a_pod_and_a_cluster_ip_are_scraped(self, web: Kubectl) -> None:
        def values(query: str) -> list[str]:
            command = ["curl", "-s", "--noproxy", "*", "--data-urlencode", f"query={query}"]
            answer = web.cluster.run([*command, "http://127.0.0.1:9090/api/v1/query"]).json
            return [series["value"][1] for series in answer["data"]["result"]]

        target = web.path("service hook", "{.spec.clusterIP}:8080")
        with (web.cluster.data_dir / "metrics.yaml").open("a") as file:
            file.write(f"  - {{job_name: service, scrape_interval: 5s, static_configs: [targets: ['{target}']]}}\n")
        until(lambda: values('up{pod="hook"} or up{job="service"}') == ["1", "1"], 120)
        assert values("served_by_pod") == ["7", "7"]


@long_test
def test_a_pod_address_without_a_route_to_the_bridge_stays_off_the_hosts_network(web: Kubectl) -> None:
    """As before the node has made its bridge, while the host's network has the same address."""
    address, layout = "10.88.200.1", Layout(web.cluster.data_dir)
    host = ["nsenter", f"--target={lock_holder(layout.supervisor_lock)}", "--net"]
    node = ["nsenter", f"--target={lock_holder(layout.keeper_lock)}", "--net"]
    subprocess.run([*host, "ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    subprocess.run([*node, "ip", "route", "add", address, "via", "10.0.2.2"], check=True)
    try:
        with web.cluster.running([sys.executable, "-u", "-m", "http.server", "18082"]) as server:
            assert server.stdout is not None
            assert "Serving" in server.stdout.readline()
            fetch = ["curl", "-s", "--noproxy", "*", "-o", "/dev/null", f"http://{address}:18082"]
            assert subprocess.run([*host, *fetch], check=False).returncode == 0
            assert subprocess.run([*node, *fetch], check=False).returncode == 7  # could not connect
    finally:
        subprocess.run([*node, "ip", "route", "delete", address], check=True)
        subprocess.run([*host, "ip", "address", "delete", f"{address}/32", "dev", "lo"], check=True)


def test_a_claim_gets_a_volume_that_any_user_may_write(web: Kubectl) -> None:
    claim = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}"
    web.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: writer}}
spec:
  securityContext: {{runAsUser: 1234, fsGroup: 4321}}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {IMAGE}, command: [sleep, "1000"], volumeMounts: [{{name: v, mountPath: /v}}]}}]
  volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {claim}}}}}}}]
"""
    )
    web.ok("wait --for=condition=Ready pod/writer --timeout=60s")
    assert web.ok("exec writer -- sh -c", "touch /v/x && stat -c %u:%g /v/x").strip() == "1234:4321"
    web.ok("delete pod writer")
    web.ok("wait --for=delete pvc/writer-v --timeout=60s")


@pytest.mark.long
def test_containers_outlive_the_killed_node(web: Kubectl) -> None:
    started = "exec deployment/hello -- cut -d' ' -f22 /proc/1/stat"
    before = web.ok(started)
    keeper = lock_holder(Layout(web.cluster.data_dir).keeper_lock)
    node = node_process(web.cluster, f"/proc/{keeper}/ns/pid")
    os.kill(node, signal.SIGKILL)
    until(lambda: not Path(f"/proc/{node}").exists(), what="the end of the node")
    until(lambda: web(started).out == before, 30, "the same process through the new node")
    web.ok("rollout restart deployment/hello")
    web.ok("rollout status deployment/hello --timeout=90s")


@pytest.mark.long
def test_a_load_balancer_shows_an_address_that_works(web: Kubectl) -> None:
    web.ok("expose deployment hello --name shown --type LoadBalancer --port 81 --target-port 8080")
    (entry,) = until(lambda: web.get("service shown")["status"]["loadBalancer"].get("ingress"))
    assert (entry["ip"], entry["ports"][0]["port"]) == ("127.0.0.1", 8081)
    until(lambda: "Hello from hello-" in web.cluster.run(["curl", "-s", "http://127.0.0.1:8081"]).out)
    web.ok("delete service shown")


def test_dns_and_published_ports_outlast_the_agent(web: Kubectl) -> None:
    check_service_outlasts_the_agent(web, signal.SIGTERM, 18080)


def test_the_supervisor_can_have_the_nodes_stacks_logged(web: Kubectl) -> None:
    """The node's handler for that is installed only if it knows that its watchdog pings are expected."""
    layout = Layout(web.cluster.data_dir)
    (node,) = [state for state in load_states(layout.parts_file) if state.name == "node"]
    os.kill(node.pid, DUMP_SIGNAL)
    until(lambda: Path(node.log_file).read_text().count("Current thread") == 2, what="stacks from outside and inside")
    assert node in load_states(layout.parts_file)


def node_process(cluster: Cluster, namespace: str) -> int:
    """The node's own process: the one of its name inside the namespaces."""
    wanted = f"run\0node\0--data-dir\0{cluster.data_dir}\0"
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_inside = (process / "ns/pid").readlink() == Path(namespace).readlink()
            if is_inside and (process / "cmdline").read_text().endswith(wanted):
                return int(process.name)
    raise AssertionError("no node runs")


def test_down_leaves_no_process_and_no_mount(web: Kubectl) -> None:
    keeper = lock_holder(Layout(web.cluster.data_dir).keeper_lock)
    namespace = str(Path(f"/proc/{keeper}/ns/user").readlink())
    assert any("httpd" in line for line in processes_in(namespace))
    web.cluster.stop()
    assert processes_in(namespace) == []
    assert str(web.cluster.root) not in web.cluster.run(["cat", "/proc/self/mountinfo"]).out


@long_test
def test_files_of_a_pods_own_user_are_backed_up_and_forgotten(web: Kubectl) -> None:
    cluster, backup = web.cluster, str(web.cluster.root / "backup.tar.gz")
    cluster.stop()
    cluster.start("--only", "node")
    claim = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}"
    web.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: db}}
spec:
  securityContext: {{runAsUser: 999}}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {IMAGE}, command: [sleep, "1000"], volumeMounts: [{{name: v, mountPath: /v}}]}}]
  volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {claim}}}}}}}]
"""
    )
    web.ok("wait --for=condition=Ready pod/db")
    web.ok("exec db -- sh -c", "mkdir -m 700 /v/own && echo precious >/v/own/file")
    cluster.stop()
    identity, key = x25519.Identity.generate(), cluster.root / "key.txt"
    key.write_text(str(identity))
    key.chmod(0o644)
    for words in (
        ["backup", backup],
        ["forget", "--yes"],
        ["restore", backup],
        ["backup", f"{backup}.age", "--recipient", str(identity.to_public())],
        ["forget", "--yes"],
        ["restore", f"{backup}.age", "--identity", str(key)],
    ):
        done = cluster.sextant(*words)
        assert done.code == 0, done.err
        assert any(cluster.data_dir.rglob("own/file")) is (words[0] != "forget")
    cluster.start()
    assert cluster.sextant("image load", str(cluster.root / "hello.tar")).code == 0
    assert until(lambda: web("exec db -- cat /v/own/file").out, 120) == "precious\n"


@long_test
def test_a_snapshot_freezes_and_restores_a_pod_of_another_user(web: Kubectl) -> None:
    claim = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}"
    script = "mkdir -p -m 700 /v/own; while :; do date >/v/own/now; done"
    web.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: busy}}
spec:
  securityContext: {{runAsUser: 999}}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {IMAGE}, command: [sh, -c, "{script}"], volumeMounts: [{{name: v, mountPath: /v}}]}}]
  volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {claim}}}}}}}]
"""
    )
    web.ok("wait --for=condition=Ready pod/busy")
    bystander = web.path("pods -l app=hello", "{..containerID}")
    for verb, word in (("save", "saved"), ("restore -y", "damaged")):
        web.ok("exec busy -- sh -c", f"echo {word} >/v/own/word")
        done = web.cluster.sextant(f"snapshot {verb}", "good", timeout=150)
        assert done.code == 0, done.err
    assert until(lambda: web("exec busy -- cat /v/own/word").out, 120) == "saved\n"
    assert web.path("pods -l app=hello", "{..containerID}") == bystander != ""
    assert web.cluster.sextant("snapshot delete -y", "good").code == 0
    assert [path.name for path in (web.cluster.data_dir / "snapshots").iterdir()] == [".revision"]
    web.ok("delete pod busy")
