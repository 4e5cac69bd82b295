"""The manual's extensions against the real kube-apiserver, with the rights and arguments of their own manifests.

There is no node. A process stands in for each pod, and the API server reaches it through an EndpointSlice.
"""

import contextlib
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.testkit.scheduling.documents import node_document, pod_document
from tests.support.apiservers import CLOCK
from tests.support.clusters import CHECKOUT, network_namespace, until
from tests.support.etcd_servers import Server, sextant_server
from tests.support.kube_servers import TOKEN, api_server, kubeconfig
from tests.support.peers import needs_peer, peer

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.timeout(300),
    needs_peer("kube-apiserver", "kubectl", "helm"),
]

ADDRESS = "10.99.0.1"
"""Of the test's own network namespace: Kubernetes accepts no loopback address as an endpoint."""
NOTES_SERVER = CHECKOUT / "examples/03-extension-apiserver/notes_server.py"


class Kubernetes:
    def __init__(self, directory, enter, address):
        self.directory, self.enter = directory, enter
        self.kubeconfig = kubeconfig(directory, address)

    def run(self, line, stdin=""):
        command = [*self.enter, peer("kubectl"), f"--kubeconfig={self.kubeconfig}", *line.split()]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=60)

    def ok(self, line, stdin=""):
        done = self.run(line, stdin)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def apply(self, *objects):
        self.ok("apply --warnings-as-errors -f -", yaml.safe_dump_all(objects))

    def deploy(self, program, namespace, manifests=""):
        """Apply a program's manifests, which must pass Pod Security's ``restricted``, and return them by kind."""
        self.ok(f"create namespace {namespace}")
        self.ok(f"label namespace {namespace} pod-security.kubernetes.io/warn=restricted")
        objects = [*filter(None, yaml.safe_load_all(manifests or write_manifests(program, "-n", namespace)))]
        self.apply(*objects)
        by_kind = {obj["kind"]: obj for obj in objects}
        if service := by_kind.get("Service"):
            name, [port] = service["metadata"]["name"], service["spec"]["ports"]
            metadata = {"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}}
            ports = [{"name": port["name"], "port": port["targetPort"]}]
            fields = {"addressType": "IPv4", "endpoints": [{"addresses": [ADDRESS]}], "ports": ports}
            self.apply({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, **fields})
        return by_kind

    @contextlib.contextmanager
    def process(self, program, *arguments):
        command = [*self.enter, sys.executable, program, *arguments]
        server = Server(command, "", self.directory / f"{program.stem}.log")
        server.log.write_text("")
        try:
            yield server.start()
        finally:
            server.process.terminate()
            server.process.wait(60)
            print(server.log.read_text())  # noqa: T201 - shown if the test fails

    @contextlib.contextmanager
    def pod(self, program, deployment):
        """Run the Deployment's container with its service account, until its probes pass. It must lack no right."""
        namespace, spec = deployment["metadata"]["namespace"], deployment["spec"]["template"]["spec"]
        token = self.ok(f"create token {spec['serviceAccountName']} -n {namespace}").strip()
        config = yaml.safe_load(self.kubeconfig.read_text().replace(TOKEN, token))
        config["contexts"][0]["context"]["namespace"] = namespace
        (file := self.directory / f"{namespace}.kubeconfig").write_text(yaml.safe_dump(config))
        [container] = spec["containers"]
        with self.process(program, *container["args"], f"--kubeconfig={file}") as server:
            for probe in ("readinessProbe", "livenessProbe"):
                until(lambda probe=probe: self._passes(container, container[probe]["httpGet"], server), what=probe)
            yield server
        assert server.process.returncode == 0
        assert "cannot " not in server.log.read_text()

    def _passes(self, container, probe, server):
        assert server.process.poll() is None, server.log.read_text()
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == probe["port"])
        url = f"{probe.get('scheme', 'HTTP').lower()}://{ADDRESS}:{port}{probe['path']}"
        command = [*self.enter, "curl", "--noproxy", "*", "-skf", url]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    directory = tmp_path_factory.mktemp("kubernetes")
    pki = ClusterPKI(directory / "pki", CLOCK)
    (directory / "proxy-ca.crt").write_bytes(pki.front_proxy_authority())
    with network_namespace() as enter, contextlib.ExitStack() as stack:
        subprocess.run([*enter, "ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
        store = sextant_server(directory / "store")
        api = api_server(directory, store.address)
        api.command += [
            f"--advertise-address={ADDRESS}",
            "--enable-aggregator-routing",
            f"--requestheader-client-ca-file={directory / 'proxy-ca.crt'}",
            "--requestheader-username-headers=X-Remote-User",
            "--requestheader-group-headers=X-Remote-Group",
            f"--proxy-client-cert-file={pki.front_proxy_client().certificate}",
            f"--proxy-client-key-file={pki.front_proxy_client().key}",
        ]
        for server in (store, api):
            server.command = [*enter, *server.command]
            stack.callback(server.start().kill)
        cluster = Kubernetes(directory, enter, api.address)
        until(lambda: cluster.run("get --raw /readyz").stdout == "ok", 120)
        yield cluster


def write_manifests(program, *flags):
    command = [sys.executable, program, "manifests", "--image=example.test/image:1.0.0", *flags]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def from_the_manual(folder: Path, extension: str, program: str) -> Path:
    """Write the examples under two headings: the module ``coast``, and the program that imports it."""
    page = (CHECKOUT / "docs/reference/extension-points.md").read_text()
    for name, heading in (("coast", extension), ("program", program)):
        (folder / f"{name}.py").write_text(re.search(rf"## {heading}\n.*?```python(.*?)```", page, re.DOTALL)[1])
    return folder / "program.py"


def test_an_admission_rule_runs_as_a_webhook(kubernetes, tmp_path):
    program = from_the_manual(tmp_path, "Admission rules", "A rule as a webhook")
    kubernetes.ok("create namespace shop")
    kubernetes.ok("label namespace shop owner=zoe")
    with kubernetes.pod(program, kubernetes.deploy(program, "harbour")["Deployment"]):
        until(lambda: kubernetes.run("create configmap kube-root-ca.crt -n shop").returncode == 0)
        for line in ("create configmap stray -n shop", "create deployment stray --image=i -n shop"):
            assert "denied the request: the label owner is required" in kubernetes.run(line).stderr
        kubernetes.ok("create configmap stray -n default")
    assert "failed calling webhook" in kubernetes.run("create configmap unchecked -n default").stderr
    kubernetes.ok("scale deployment harbour -n harbour --replicas=3")
    kubernetes.ok("set image deployment/harbour -n harbour operator=repaired")
    kubernetes.ok("delete validatingwebhookconfiguration harbour")


def test_a_scheduler_plug_in_runs_in_a_second_scheduler(kubernetes, tmp_path):
    program = from_the_manual(tmp_path, "Scheduler plug-ins", "A plug-in in a second scheduler")
    for kernel in "56":
        node = node_document(f"linux-{kernel}")
        node["status"]["nodeInfo"] = {"kernelVersion": f"{kernel}.1"}
        kubernetes.ok("create -f -", json.dumps({"apiVersion": "v1", "kind": "Node", **node}))
        kubernetes.ok(f"taint node linux-{kernel} node.kubernetes.io/not-ready-")
    for name, scheduler in (("5", "pilot"), ("6", "pilot"), ("7", "pilot"), ("other", "default-scheduler")):
        pod = pod_document(f"wants-{name}", schedulerName=scheduler)
        pod["metadata"]["annotations"] = {"example.com/kernel": name.replace("other", "")}
        kubernetes.apply({"apiVersion": "v1", "kind": "Pod", **pod})

    def field(target, path):
        return kubernetes.ok(f"get {target} -o jsonpath={{{path}}}")

    with kubernetes.pod(program, kubernetes.deploy(program, "pilot")["Deployment"]):
        until(lambda: field("pods", ".items[*].spec.nodeName") == "linux-5 linux-6")
        until(lambda: "2 node(s) had another kernel" in field("pod/wants-7", ".status.conditions"))
        until(lambda: "Scheduled" in field("events", ".items[*].reason").split())
        assert field("lease/pilot -n pilot", ".spec.holderIdentity")
    assert field("pod/wants-other", ".status.conditions") == ""
    assert field("lease/pilot -n pilot", ".spec.holderIdentity") == ""


def test_an_aggregated_api_is_installed_from_its_chart_and_outlives_its_pod(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))
    write_manifests(NOTES_SERVER, f"--chart={tmp_path / 'chart'}")
    template = [peer("helm"), "template", "notes", tmp_path / "chart", "-n", "notes"]
    objects = kubernetes.deploy(NOTES_SERVER, "notes", subprocess.check_output(template, text=True))
    assert objects["Deployment"]["spec"]["replicas"] == 1
    bundles = set()
    for name in ("first", "second"):
        note = {"apiVersion": "notes.example.com/v1", "kind": "Note", "metadata": {"name": name}, "text": "buy milk"}
        with kubernetes.pod(NOTES_SERVER, objects["Deployment"]):
            until(lambda note=note: kubernetes.run("create -f -", json.dumps(note)).returncode == 0, 90)
            assert (tmp_path / f"{name}.txt").read_text() == "buy milk\n"
            assert "Forbidden" in kubernetes.run("get notes --as=stranger").stderr
            bundles.add(kubernetes.ok("get apiservice v1.notes.example.com -o jsonpath={.spec.caBundle}"))
    assert len(bundles) == 1
    kubernetes.ok("delete apiservice v1.notes.example.com")


def test_an_aggregated_api_registers_itself_with_a_server_that_routes_to_endpoints(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))
    (tmp_path / "monday.txt").write_text("buy milk\n")
    flags = [f"--kubeconfig={kubernetes.kubeconfig}"]
    with kubernetes.process(NOTES_SERVER, *flags) as server:
        assert server.process.wait(60) == 1
    assert "give --bind-address and --external-name an address" in server.log.read_text()

    with kubernetes.process(NOTES_SERVER, *flags, f"--bind-address={ADDRESS}", f"--external-name={ADDRESS}") as server:
        until(lambda: "is available" in server.log.read_text())
        assert "buy milk" in kubernetes.ok("get --raw /apis/notes.example.com/v1/notes")
    assert "notes" not in kubernetes.ok("get apiservices,services,endpoints,endpointslices -o name")
