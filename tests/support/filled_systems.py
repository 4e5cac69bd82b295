"""Stores something in every optional system of a cluster, and checks that it is served."""

import json
import subprocess
import sys

from tests.support.clusters import CHECKOUT, IMAGE, Kubectl, until
from tests.support.onnxmodels import put, question, times
from tests.support.wasmmodules import call, data

OPTIONAL = ("policies", "inference", "pipelines", "registry")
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
MODELS = {
    "claimed": ("pvc://models/m.onnx", 3),
    "pushed": ("oci://localhost:5000/model:1", 4),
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


def load_image(cluster, folder=None):
    """Build and load ``IMAGE``. ``folder`` is the cluster's root, if this process sees it at another path."""
    archive = (folder or cluster.root) / "hello.tar"
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
    loaded = cluster.sextant("image load", str(cluster.root / "hello.tar"))
    assert loaded.code == 0, loaded.err


def configure(root):
    """Give the model server a repository, before the cluster starts."""
    put(root / "repository/local.onnx", times(2))
    put(root / "data/inference.yaml", f"model_repository: {root}/repository".encode())


def fill(old, kubectl):
    """Store something in each system, and return what ``assert_served`` expects. The image must be loaded."""
    root = old.root
    put(root / "policy.wat", POLICY.encode())
    put(root / "volume/m.onnx", times(3))
    push = ["image", "push", "--artifact-type", "application/onnx", str(put(root / "4.onnx", times(4)))]
    assert old.run([sys.executable, "-m", "sextant", *push, "localhost:5000/model:1"]).code == 0
    until(lambda: kubectl("apply -f -", stdin=OBJECTS.format(root=root)).code == 0)
    for name, (uri, _) in MODELS.items():
        predictor = {"model": {"modelFormat": {"name": "onnx"}, "storageUri": uri}}
        kubectl.apply(manifest("serving.kserve.io/v1beta1", "InferenceService", name, predictor=predictor))
    span = {"traceId": TRACE, "spanId": "cd" * 8, "name": "kept-span", "startTimeUnixNano": "1", "endTimeUnixNano": "2"}
    assert fetch(old, "4318/v1/traces", json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}))
    run_pipeline(kubectl, "before")
    write_rule(old, "before")
    kubectl.ok("wait --for=condition=Ready inferenceservices --all --timeout=60s", timeout=70)
    kubectl.ok("wait --for=condition=PolicyActive clusteradmissionpolicies --all --timeout=60s", timeout=70)
    return {
        "objects": stored(kubectl),
        "sample": query(old, "before")[0]["value"],
        "root": (old.data_dir / "mesh/ca-cert.pem").read_text(),
    }


def stored(kubectl):
    kinds = "clusteradmissionpolicies,inferenceservices,pipelineruns,taskruns,serviceentries,pv,pvc"
    return {item["metadata"]["uid"]: item["spec"] for item in kubectl.get(kinds)["items"]}


def assert_served(cluster, before, folder=None):
    kubectl = Kubectl(cluster, "default")
    now = stored(kubectl)
    assert {uid: now.get(uid) for uid in before["objects"]} == before["objects"]
    factors = {"local": 2} | {name: factor for name, (_, factor) in MODELS.items()}
    until(lambda: {name: factor_of(cluster, name) for name in factors} == factors, 60, cluster.logs())
    until(lambda: "not today" in kubectl("create quota q --hard=pods=99").err, 60, "the policy")
    assert json.loads(fetch(cluster, "5000/v2/model/tags/list"))["tags"] == ["1"]
    assert query(cluster, f"before&time={before['sample'][0]}")[0]["value"] == before["sample"]
    assert "kept-span" in fetch(cluster, f"16686/api/v1/trace?trace_id={TRACE}")
    assert ((folder or cluster.root) / "data/mesh/ca-cert.pem").read_text() == before["root"]
    until(lambda: "kept.example" in fetch(cluster, "15014/debug/configz"), 60, "the ServiceEntry")
