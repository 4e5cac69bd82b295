"""A cluster with all optional systems, written by the second or the last release and upgraded while it runs.

The same cluster shows that the systems are confined, that their roles suffice, and that the documented ports are the
real ones.
"""

import contextlib
import json
import re
import sys
from pathlib import Path

import pytest

from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.onnxmodels import put, question, times
from tests.support.steady_workload import SteadyWorkload
from tests.support.wasmmodules import call, data

pytestmark = [
    *needs_kubectl,
    *needs_node,
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("released-systems"),
]

OPTIONAL = ("policies", "inference", "pipelines", "registry")
CONFINED = ("mesh", "metrics", "telemetry", *OPTIONAL)
TRACE = "ab" * 16
VERDICT = json.dumps({"valid": True, "accepted": False, "message": "not today"}).encode()
POLICY = f"""(module (import "wapc" "__guest_response" (func $respond (param i32 i32)))
  (memory (export "memory") 1) {data(0, VERDICT)}
  (func (export "__guest_call") (param i32 i32) (result i32) {call("respond", 0, len(VERDICT))} (i32.const 1)))"""
OBJECTS = """
apiVersion: policies.kubewarden.io/v1
kind: ClusterAdmissionPolicy
metadata: {{name: no-quotas}}
spec:
  module: file://{root}/policy.wat
  rules: [{{apiGroups: [""], apiVersions: [v1], resources: [resourcequotas], operations: [CREATE]}}]
---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: models}}
spec: {{capacity: {{storage: 1Mi}}, accessModes: [ReadWriteOnce], hostPath: {{path: {root}/volume}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: models}}
spec: {{storageClassName: "", volumeName: models, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: kept}}
spec: {{hosts: [kept.example], ports: [{{number: 80, name: http, protocol: HTTP}}]}}
"""  # noqa: E501
GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: door}
spec: {gatewayClassName: istio, listeners: [{name: http, port: 8080, protocol: HTTP}]}
"""
MODELS = {
    "claimed": ("pvc://models/m.onnx", 3),
    "pushed": ("oci://localhost:5000/model:1", 4),
    "on-host": ("file://{}/5.onnx", 5),
}


def fetch(cluster, url, body=""):
    """Return the answer's text, "" unless it is a success."""
    program = (
        "import sys, urllib.request as r; url, body = sys.argv[1:]; headers = {'content-type': 'application/json'};"
        "print(r.build_opener(r.ProxyHandler({})).open(r.Request(url, body.encode() or None, headers)).read().decode())"
    )
    return cluster.run([sys.executable, "-c", program, f"http://127.0.0.1:{url}", body]).out


def query(cluster, expression):
    return json.loads(fetch(cluster, f"9090/api/v1/query?query={expression}"))["data"]["result"]


def factor_of(cluster, model):
    answer = fetch(cluster, f"8008/v2/models/{model}/infer", question())
    return answer and json.loads(answer)["outputs"][0]["data"][0]


def manifest(api_version, kind, name, **spec):
    return json.dumps({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})


def run_pipeline(kubectl, name):
    task = {"steps": [{"image": IMAGE, "script": "printf 7 > $(results.r.path)"}], "results": [{"name": "r"}]}
    claim = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}
    pipeline = {"workspaces": [{"name": "w"}], "tasks": [{"name": "t", "taskSpec": task}]}
    workspaces = [{"name": "w", "volumeClaimTemplate": claim}]
    kubectl.apply(manifest("tekton.dev/v1", "PipelineRun", name, pipelineSpec=pipeline, workspaces=workspaces))
    kubectl.ok(f"wait --for=condition=Succeeded pipelinerun/{name} --timeout=120s", timeout=130)


def write_rule(cluster, name):
    """Name a new rule file in ``metrics.yaml``, which is replaced as an editor does it."""
    rules = {"groups": [{"name": name, "interval": "1s", "rules": [{"record": name, "expr": "vector(1)"}]}]}
    file, configuration = (
        put(cluster.root / f"{name}.yml", json.dumps(rules).encode()),
        cluster.data_dir / "metrics.yaml",
    )
    text = configuration.read_text().replace("rule_files: [", f"rule_files: [{file}, ")
    put(cluster.data_dir / "edited", text.encode()).replace(configuration)
    until(lambda: query(cluster, name), 60, f"the rule {name}")


def fill(old, kubectl, models):
    root = old.root
    put(root / "policy.wat", POLICY.encode())
    put(root / "volume/m.onnx", times(3))
    put(root / "5.onnx", times(5))
    assert old.run([sys.executable, str(CHECKOUT / "examples/01-hello/build"), str(root / "hello.tar")]).code == 0
    assert old.sextant("image load", str(root / "hello.tar")).code == 0
    push = ["image", "push", "--artifact-type", "application/onnx", str(put(root / "4.onnx", times(4)))]
    assert old.run([sys.executable, "-m", "sextant", *push, "localhost:5000/model:1"]).code == 0
    until(lambda: kubectl("apply -f -", stdin=OBJECTS.format(root=root)).code == 0)
    for name, (uri, _) in models.items():
        predictor = {"model": {"modelFormat": {"name": "onnx"}, "storageUri": uri.format(root)}}
        kubectl.apply(manifest("serving.kserve.io/v1beta1", "InferenceService", name, predictor=predictor))
    span = {"traceId": TRACE, "spanId": "cd" * 8, "name": "kept-span", "startTimeUnixNano": "1", "endTimeUnixNano": "2"}
    assert fetch(old, "4318/v1/traces", json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}))
    run_pipeline(kubectl, "before")
    write_rule(old, "before")
    kubectl.ok("wait --for=condition=Ready inferenceservices --all --timeout=60s", timeout=70)
    kubectl.ok("wait --for=condition=PolicyActive clusteradmissionpolicies --all --timeout=60s", timeout=70)


def stored(kubectl):
    kinds = "clusteradmissionpolicies,inferenceservices,pipelineruns,taskruns,serviceentries,pv,pvc"
    return {item["metadata"]["uid"]: item["spec"] for item in kubectl.get(kinds)["items"]}


@pytest.fixture(
    scope="module",
    params=[
        pytest.param("second", marks=pytest.mark.long),
        pytest.param("fourth", marks=pytest.mark.long),
        pytest.param("fifth", marks=pytest.mark.long),
        pytest.param("sixth", marks=pytest.mark.long),
        pytest.param("last", marks=pytest.mark.ci),
    ],
)
def upgraded(request, tmp_path_factory):
    """Today's cluster on the release's data directory, and what the release had stored."""
    with upgraded_from(request.param, request, tmp_path_factory.mktemp("upgraded")) as found:
        yield found


@contextlib.contextmanager
def upgraded_from(role, request, root):
    release = request.getfixturevalue(f"{role}_release")
    # After the second release, a file of the host needs an administrator's permission.
    models = {name: model for name, model in MODELS.items() if name != "on-host" or role == "second"}
    put(root / "repository/local.onnx", times(2))
    put(root / "data/inference.yaml", f"model_repository: {root}/repository".encode())
    with network_namespace() as prefix:
        old, new = Cluster(root, [*prefix, "env", f"PYTHONPATH={release / 'src'}"]), Cluster(root, prefix)
        try:
            old.start("--node-name", "node-1", "--with", ",".join(OPTIONAL))
            fill(old, Kubectl(new, "default"), models)
            workload = SteadyWorkload(Kubectl(new, "steady"))
            before = {
                "models": models,
                "objects": stored(Kubectl(new, "default")),
                "sample": query(old, "before")[0]["value"],
                "root": (old.data_dir / "mesh/ca-cert.pem").read_text(),
                "release": old,
                "workload": workload,
                "notices": [new.sextant("up --detach", timeout=80), new.sextant("status")],
            }
            # The second release gives no snapshot while it runs.
            as_users_do = Cluster(root, [*prefix, "env", "SEXTANT_PRIVATE_COPY=1"])
            done = as_users_do.sextant("upgrade", *["--force"] * (role == "second"), timeout=300)
            assert done.code == 0, f"{done.err}\n{new.logs()}"
            yield new, before
        finally:
            new.stop()


@pytest.fixture
def cluster(upgraded):
    return upgraded[0]


def pids(cluster):
    return {part["name"]: part["pid"] for part in json.loads((cluster.data_dir / "run/parts.json").read_text())}


def test_up_and_status_notice_the_older_code_until_the_upgrade(upgraded):
    cluster, before = upgraded
    for notice in before["notices"]:
        assert notice.code == 0, notice
        assert "runs an older" in notice.err
    assert "runs an older" not in cluster.sextant("status").err


def test_no_pod_restarts_and_no_call_fails(upgraded):
    cluster, before = upgraded
    assert before["workload"].failed_calls() == []
    before["workload"].assert_whole()
    assert "standby" not in cluster.run(["nft", "list", "tables"]).out


def test_what_every_system_stored_is_served(upgraded):
    assert_served(*upgraded)


def assert_served(cluster, before):
    kubectl = Kubectl(cluster, "default")
    assert stored(kubectl) == before["objects"]
    factors = {"local": 2} | {name: factor for name, (_, factor) in before["models"].items()}
    until(lambda: {name: factor_of(cluster, name) for name in factors} == factors, 60, cluster.logs())
    until(lambda: "not today" in kubectl("create quota q --hard=pods=99").err, 60, "the policy")
    assert json.loads(fetch(cluster, "5000/v2/model/tags/list"))["tags"] == ["1"]
    assert query(cluster, f"before&time={before['sample'][0]}")[0]["value"] == before["sample"]
    assert "kept-span" in fetch(cluster, f"16686/api/v1/trace?trace_id={TRACE}")
    assert (cluster.data_dir / "mesh/ca-cert.pem").read_text() == before["root"]
    until(lambda: "kept.example" in fetch(cluster, "15014/debug/configz"), 60, "the ServiceEntry")


def test_the_roles_of_the_systems_suffice_for_their_work(cluster):
    kubectl = Kubectl(cluster, "default")
    kubectl.apply(GATEWAY)
    run_pipeline(kubectl, "after")
    kubectl.ok("wait --for=create deployment/door-istio --timeout=60s", timeout=70)
    kubectl.ok("wait --for=condition=Accepted gateways.gateway.networking.k8s.io/door --timeout=60s", timeout=70)
    kubectl.ok("delete clusteradmissionpolicies,inferenceservices --all --timeout=60s", timeout=70)

    def health():
        targets = json.loads(fetch(cluster, "9090/api/v1/targets?state=active"))["data"]["activeTargets"]
        return {(target["labels"]["job"], target["health"]) for target in targets if target["scrapePool"] != "pods"}

    until(lambda: {("apiserver", "up"), ("kubelet", "up")} <= health(), 60, "the scrapes")
    # a system may have been scraped once before it listened
    until(lambda: "down" not in {state for _, state in health()}, 60, "no target is down")
    assert "kube_pod_info" in fetch(cluster, "9090/metrics/kube-state")
    logs = [(cluster.data_dir / f"logs/{name}.log").read_text() for name in CONFINED]
    assert [line for log in logs for line in log.splitlines() if "system:sextant:" in line] == []


def test_an_edited_configuration_is_read_without_a_restart(cluster):
    before = pids(cluster)
    write_rule(cluster, "after")
    assert pids(cluster) == before


@pytest.mark.parametrize("name", CONFINED)
def test_a_system_has_neither_capabilities_nor_the_keys_of_others(cluster, name):
    process = Path(f"/proc/{pids(cluster)[name]}")
    assert set(re.findall(r"Cap\w+:\s+(\w+)", (process / "status").read_text())) == {"0" * 16}
    view = process / "root" / cluster.data_dir.relative_to("/")
    hidden = ("pki", "store", "node", "runtime", "logs/node.log", "run/cri.sock", "../hello.tar")
    assert [path for path in hidden if (view / path).exists()] == []
    assert [path.name for path in view.glob("logs/*")] == ["pods"] * (name == "telemetry")
    assert {path.name for path in view.glob("run/credentials/*")} <= {name}
    for kubeconfig in view.glob("kubeconfig"):
        questions = ("create clusterrolebindings", "create pods --subresource=exec", "delete nodes")
        answers = [Kubectl(cluster, "default")(f"auth can-i {text} --kubeconfig={kubeconfig}") for text in questions]
        assert [answer.out.strip() for answer in answers] == ["no"] * len(questions)


def documented_listeners():
    """Return (system, address, port) of the table's rows that a default cluster has; port 0 is a free one."""
    found = set()
    for row in (CHECKOUT / "docs/reference/ports-and-security.md").read_text().splitlines():
        if re.match(r"\| \d+\.\d", row) and "only" not in (cells := row.split(" | "))[0]:
            for address, ports in re.findall(r"(\d+(?:\.\d+){3})(?::(\d+(?:, \d+(?![.\d]))*)|, a free port)", cells[0]):
                found |= {(cells[1].replace(" ", "-"), address, int(port or 0)) for port in ports.split(", ")}
    return found


def test_the_documented_ports_are_those_that_listen(cluster):
    systems = {pid: name for name, pid in pids(cluster).items()}
    first_free = int(cluster.run(["cat", "/proc/sys/net/ipv4/ip_local_port_range"]).out.split()[0])
    listening = set()
    for line in cluster.run(["ss", "--listening", "--tcp", "--udp", "--numeric", "--processes", "--no-header"]).lines:
        address, _, port = line.split()[4].rpartition(":")
        owner = systems.get(int(re.search(r"pid=(\d+)", line)[1]), line)
        listening.add((owner, address.partition("%")[0], int(port) if int(port) < first_free else 0))
    services = Kubectl(cluster, "default").get("services --all-namespaces")["items"]
    balancers = [service["spec"] for service in services if service["spec"]["type"] == "LoadBalancer"]
    published = {("node-listeners", "127.0.0.1", port["port"]) for spec in balancers for port in spec["ports"]}
    assert listening - published == documented_listeners()


@pytest.mark.long
@pytest.mark.parametrize("role", ["second", "fourth", "fifth", "sixth", "last"])
def test_the_release_finds_everything_after_a_rollback(role, request, tmp_path_factory):
    with upgraded_from(role, request, tmp_path_factory.mktemp("rollback")) as (cluster, before):
        assert before["workload"].failed_calls() == []
        Kubectl(cluster, "default").ok("create configmap after-upgrade")
        has_replaced_defaults = any(cluster.data_dir.glob("*.previous")) or any(
            cluster.data_dir.glob("metrics/*.previous")
        )
        assert has_replaced_defaults or role == "last", "only the last release may have today's default files"
        stopped = cluster.sextant("upgrade --rollback", timeout=120)
        assert (stopped.code, "put back" in stopped.err) == (0, has_replaced_defaults), stopped.err
        before["release"].start()
        assert_served(cluster, before)
        before["workload"].assert_whole()
        Kubectl(cluster, "default").ok("get configmap after-upgrade")
        run_pipeline(Kubectl(cluster, "default"), "back")
