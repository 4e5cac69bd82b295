"""kubectl on the cluster itself: access, nodes, custom resources, certificates, configuration, proxy."""

import base64
import json
import urllib.request

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.support.clusters import Kubectl, Lines, needs_kubectl, until

pytestmark = [*needs_kubectl, pytest.mark.xdist_group("api-cluster")]

DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: GROUP}
spec:
  group: PLURAL.example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget, shortNames: [wd], categories: [toys]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    additionalPrinterColumns:
    - {name: Size, type: integer, jsonPath: .spec.size}
    - {name: Color, type: string, jsonPath: .spec.color, priority: 1}
    schema:
      openAPIV3Schema:
        type: object
        description: A widget.
        properties:
          spec:
            type: object
            description: What it should be.
            required: [size]
            properties:
              size: {type: integer, minimum: 1, maximum: 10, description: How large.}
              color: {type: string, enum: [red, green], default: red}
          status: {type: object, properties: {size: {type: integer}}}
"""


# --------------------------------------------------------------------------------------------------------------- access
def test_auth_can_i(kubectl: Kubectl) -> None:
    assert kubectl.ok("auth can-i create pods") == "yes\n"
    assert kubectl.fails("auth can-i get pods --as=jane") == "no\n"
    kubectl.ok("create rolebinding readers --clusterrole=view --user=jane")
    until(lambda: kubectl("auth can-i get pods --as=jane").code == 0, what="jane may read")
    assert kubectl.fails("auth can-i get secrets --as=jane") == "no\n"
    assert kubectl.fails("auth can-i get pods --as=jane -n default") == "no\n"
    assert kubectl.ok("auth can-i get pods/log --as=jane") == "yes\n"
    assert kubectl.ok("auth can-i get /healthz --as=jane") == "yes\n"
    listed = kubectl.ok("auth can-i --list --as=jane")
    assert "configmaps" in listed
    assert "selfsubjectreviews.authentication.k8s.io" in listed
    kubectl.ok("create configmap conf")
    said = kubectl.fails("delete configmap conf --as=jane")
    assert 'configmaps "conf" is forbidden: User "jane" cannot delete resource "configmaps"' in said


def test_what_is_forbidden_says_who_and_what(kubectl: Kubectl) -> None:
    said = kubectl.fails("get secrets --as=jane")
    assert said == (
        'Error from server (Forbidden): secrets is forbidden: User "jane" cannot list resource "secrets" '
        f'in API group "" in the namespace "{kubectl.namespace}"\n'
    )
    said = kubectl.fails("get nodes --as=jane --as-group=devs")
    assert 'nodes is forbidden: User "jane" cannot list resource "nodes" in API group "" at the cluster scope' in said


def test_auth_whoami_and_reconcile(kubectl: Kubectl) -> None:
    assert "system:masters" in kubectl.ok("auth whoami")
    who = json.loads(kubectl.ok("auth whoami --as=jane --as-group=devs -o json"))
    assert who["status"]["userInfo"] == {"username": "jane", "groups": ["devs", "system:authenticated"]}
    role = (
        f"apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: r, namespace: {kubectl.namespace}}}\n"
        "rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]\n"
    )
    assert "r reconciled" in kubectl.ok("auth reconcile -f -", stdin=role)


def test_a_service_accounts_token_is_its_identity(kubectl: Kubectl) -> None:
    kubectl.ok("create serviceaccount robot")
    token = kubectl.ok("create token robot").strip()
    who = json.loads(kubectl.ok(f"auth whoami --token={token} --kubeconfig={_anonymous(kubectl)} -o json"))
    assert who["status"]["userInfo"]["username"] == f"system:serviceaccount:{kubectl.namespace}:robot"
    refused = kubectl.fails(f"get pods --token=nonsense --kubeconfig={_anonymous(kubectl)}")
    assert "You must be logged in to the server" in refused
    nobody = kubectl.fails(f"get pods --kubeconfig={_anonymous(kubectl)}", stdin="")
    assert 'User "system:anonymous" cannot list resource "pods"' in nobody or "Please enter Username" in nobody


def _anonymous(kubectl: Kubectl) -> str:
    """The cluster's kubeconfig without anybody's credentials."""
    config = json.loads(kubectl.ok("config view --raw -o json"))
    config["users"] = [{"name": "admin", "user": {}}]
    path = kubectl.cluster.root / "anonymous.json"
    path.write_text(json.dumps(config))
    return str(path)


# ---------------------------------------------------------------------------------------------------------------- nodes
@pytest.fixture
def node(kubectl: Kubectl):
    """A node that nobody runs. It brings its own status, as kubelets do."""
    name = f"n-{kubectl.namespace}"[:60].rstrip("-")
    status = "{capacity: {cpu: '4'}, conditions: [{type: Ready, status: 'True'}]}"
    kubectl.apply(f"apiVersion: v1\nkind: Node\nmetadata: {{name: {name}}}\nstatus: {status}\n")
    yield name
    kubectl.ok(f"delete node {name}")


def test_cordon_taint_drain(kubectl: Kubectl, node: str) -> None:
    assert kubectl.ok(f"get node {node}").split()[5:7] == [node, "Ready"]
    assert kubectl.ok(f"cordon {node}") == f"node/{node} cordoned\n"
    assert kubectl.ok(f"cordon {node}") == f"node/{node} already cordoned\n"
    assert "Ready,SchedulingDisabled" in kubectl.ok(f"get node {node}")
    assert kubectl.ok(f"uncordon {node}") == f"node/{node} uncordoned\n"
    assert kubectl.ok(f"taint node {node} k=v:NoSchedule") == f"node/{node} tainted\n"
    assert "already has k taint(s)" in kubectl.fails(f"taint node {node} k=v:NoSchedule")
    assert kubectl.ok(f"taint node {node} k:NoSchedule-") == f"node/{node} untainted\n"
    kubectl.ok(f"label node {node} node-role.kubernetes.io/worker=")
    assert kubectl.ok(f"get node {node} --no-headers").split()[2] == "worker"
    assert "Capacity:\n  cpu:  4" in kubectl.ok(f"describe node {node}")
    assert kubectl.ok(f"drain {node} --ignore-daemonsets") == f"node/{node} cordoned\nnode/{node} drained\n"


def test_drain_evicts_and_a_disruption_budget_holds(kubectl: Kubectl, node: str) -> None:
    kubectl.apply(
        f"apiVersion: v1\nkind: Pod\nmetadata: {{name: bare, labels: {{app: x}}}}\n"
        f"spec: {{nodeName: {node}, terminationGracePeriodSeconds: 0, containers: [{{name: c, image: i}}]}}\n"
    )
    said = kubectl.fails(f"drain {node}")
    assert "cannot delete Pods that declare no controller (use --force to override)" in said
    kubectl.ok("create poddisruptionbudget all --selector=app=x --min-available=1")
    # what the pod's kubelet would write
    running = '{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}'
    kubectl.ok("patch pod bare --subresource=status -p", running)
    kubectl.ok("wait poddisruptionbudget/all --for=jsonpath={.status.currentHealthy}=1 --timeout=20s")
    refusal = "Cannot evict pod as it would violate the pod's disruption budget."
    assert kubectl.timed_out(f"drain {node} --force --timeout={{}}", refusal).code == 1
    kubectl.ok("delete poddisruptionbudget all")
    kubectl.ok(f"drain {node} --force --timeout=20s")
    kubectl.fails("get pod bare")


def test_top_has_nothing_to_show_without_a_node(kubectl: Kubectl) -> None:
    assert "metrics not available yet" in kubectl.fails("top nodes")
    assert kubectl.ok("top pods") == ""


# ----------------------------------------------------------------------------------------------------- custom resources
@pytest.fixture
def widgets(kubectl: Kubectl):
    """The full name of a definition of its own for each test."""
    group = f"{kubectl.namespace}.example.com"
    kubectl.apply(DEFINITION.replace("GROUP", f"widgets.{group}").replace("PLURAL", kubectl.namespace))
    kubectl.ok(f"wait --for=condition=Established crd/widgets.{group} --timeout=60s")
    yield f"widgets.{group}"
    kubectl.ok(f"delete crd widgets.{group} --timeout=20s")


def widget(kind: str, spec: str, name: str = "w") -> str:
    group = kind.partition(".")[2]
    return f"apiVersion: {group}/v1\nkind: Widget\nmetadata: {{name: {name}}}\nspec: {spec}\n"


def test_custom_resources(kubectl: Kubectl, widgets: str) -> None:
    group = widgets.partition(".")[2]
    assert kubectl.apply(widget(widgets, "{size: 3}")) == f"widget.{group}/w created\n"
    assert kubectl.ok(f"get {widgets}").split() == ["NAME", "SIZE", "w", "3"]
    assert kubectl.ok(f"get {widgets} -o wide").split() == ["NAME", "SIZE", "COLOR", "w", "3", "red"]
    assert kubectl.ok(f"scale {widgets} w --replicas=5") == f"widget.{group}/w scaled\n"
    kubectl.ok(f"patch {widgets} w --type=merge --subresource=status -p", '{"status":{"size":5}}')
    assert kubectl.path(f"{widgets} w", "{.spec.size} {.status.size} {.metadata.generation}") == "5 5 2"
    assert kubectl.ok(f"wait --for=jsonpath={{.status.size}}=5 {widgets}/w").endswith("condition met\n")
    assert "Color:  red" in kubectl.ok(f"describe {widgets} w")
    assert "widgets" in kubectl.ok("api-resources --categories=toys -o name")
    said = kubectl.fails(f"patch {widgets} w -p", "{}")
    assert "application/strategic-merge-patch+json is not supported by" in said
    kubectl.ok(f"label {widgets} w a=b")
    assert kubectl.apply(widget(widgets, "{size: 6}"), "--server-side", "--force-conflicts").endswith("applied\n")


def test_custom_resources_are_validated(kubectl: Kubectl, widgets: str) -> None:
    said = kubectl.fails("create -f -", stdin=widget(widgets, "{size: 99}"))
    assert (
        'The Widget "w" is invalid: spec.size: Invalid value: 99: spec.size in body should be less than or equal to 10'
        in said
    )
    said = kubectl.fails("create -f -", stdin=widget(widgets, "{color: blue}"))
    assert "* spec.size: Required value" in said
    assert '* spec.color: Unsupported value: "blue": supported values: "red", "green"' in said
    said = kubectl.fails("create -f -", stdin=widget(widgets, "{size: 1, weight: 2}"))
    assert 'strict decoding error: unknown field "spec.weight"' in said
    kubectl.ok("create --validate=false -f -", stdin=widget(widgets, "{size: 1, weight: 2}"))
    assert kubectl.get(f"{widgets} w")["spec"] == {"size": 1, "color": "red"}, "unknown fields are pruned"


def test_explain_of_a_custom_resource(kubectl: Kubectl, widgets: str) -> None:
    group = widgets.partition(".")[2]

    def explained() -> bool:
        said = kubectl(f"explain widget.spec --api-version={group}/v1").out
        return "What it should be." in said and "size\t<integer> -required-" in said

    until(explained, what="the definition in OpenAPI")
    assert "enum: red, green" in kubectl.ok(f"explain widget --api-version={group}/v1 --recursive")


def test_a_definition_that_cannot_be(kubectl: Kubectl) -> None:
    broken = DEFINITION.replace("GROUP", "things.example.org").replace("PLURAL", "x")
    said = kubectl.fails("create -f -", stdin=broken)
    assert 'metadata.name: Invalid value: "things.example.org": must be spec.names.plural+"."+spec.group' in said


# -------------------------------------------------------------------------------------------- configuration and servers
def test_version_and_cluster_info(kubectl: Kubectl, tmp_path) -> None:
    assert json.loads(kubectl.ok("version -o json"))["serverVersion"]["gitVersion"].startswith("v1.")
    assert "Kubernetes control plane is running at https://127.0.0.1:" in kubectl.ok("cluster-info")
    kubectl.ok(f"cluster-info dump --namespaces={kubectl.namespace} --output-directory={tmp_path}/dump")
    assert json.loads((tmp_path / "dump" / "nodes.json").read_text())["kind"] == "NodeList"


def test_config(kubectl: Kubectl, tmp_path) -> None:
    assert "certificate-authority-data: DATA+OMITTED" in kubectl.ok("config view --minify")
    assert kubectl.ok("config current-context") == "sextant\n"
    assert kubectl.ok("config get-contexts -o name") == "sextant\n"
    copy = tmp_path / "config"
    copy.write_text(kubectl.ok("config view --raw"))
    kubectl.ok(f"config set-context --current --namespace=kube-system --kubeconfig={copy}")
    assert "namespace: kube-system" in copy.read_text()


def test_proxy(kubectl: Kubectl) -> None:
    with kubectl.running("proxy --port=0") as proxy:
        lines = Lines(proxy)
        until(lambda: lines.seen, what="the proxy's address")
        address = lines.seen[0].split()[-1]
        with urllib.request.urlopen(f"http://{address}/api/v1/namespaces/{kubectl.namespace}", timeout=5) as reply:
            assert json.load(reply)["metadata"]["name"] == kubectl.namespace


def test_certificate_approval(kubectl: Kubectl) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name(
        [x509.NameAttribute(NameOID.COMMON_NAME, "bob"), x509.NameAttribute(NameOID.ORGANIZATION_NAME, "devs")]
    )
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    encoded = base64.b64encode(request.public_bytes(serialization.Encoding.PEM)).decode()
    name = f"bob-{kubectl.namespace}"
    kubectl.apply(
        f"apiVersion: certificates.k8s.io/v1\nkind: CertificateSigningRequest\nmetadata: {{name: {name}}}\n"
        f"spec: {{request: {encoded}, signerName: kubernetes.io/kube-apiserver-client, usages: [client auth]}}\n"
    )
    row = kubectl.ok(f"get csr {name} --no-headers").split()
    assert row[2:] == ["kubernetes.io/kube-apiserver-client", "kubernetes-admin", "<none>", "Pending"]
    assert (
        kubectl.ok(f"certificate approve {name}") == f"certificatesigningrequest.certificates.k8s.io/{name} approved\n"
    )
    assert kubectl.path(f"csr {name}", "{.status.conditions[0].type}") == "Approved"
    assert "is already Approved" in kubectl.fails(f"certificate deny {name}")
    kubectl.ok(f"delete csr {name}")
