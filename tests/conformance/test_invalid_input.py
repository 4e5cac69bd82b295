"""What is wrong gets Kubernetes' codes, reasons and texts; what is not even HTTP disturbs nobody."""

import base64
import http.client
import json
import socket
import ssl
import time
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest

from sextant._shared.foundation.formats import yamlio
from tests.support.clusters import Cluster, Kubectl, needs_kubectl

pytestmark = [*needs_kubectl, pytest.mark.xdist_group("api-cluster")]

BAD_OBJECTS = [
    (
        "name",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: Not_Valid}\n",
        'metadata.name: Invalid value: "Not_Valid": a lowercase RFC 1123 subdomain',
    ),
    (
        "no name",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {}\n",
        "metadata.name: Required value: name or generateName is required",
    ),
    (
        "label",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x, labels: {a: b/c}}\n",
        'metadata.labels: Invalid value: "b/c": a valid label must be',
    ),
    (
        "unknown field",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndatum: {}\n",
        'strict decoding error: unknown field "datum"',
    ),
    (
        "unknown deep",
        "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {containers: [{name: c, image: i, imagine: y}]}\n",
        'unknown field "spec.containers[0].imagine"',
    ),
    (
        "type",
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: x}\nspec: {replicas: many}\n",
        "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
    ),
    (
        "string",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndata: {a: 1}\n",
        "json: cannot unmarshal number into Go struct field ConfigMap.data of type string",
    ),
    ("required", "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {}\n", "spec.containers: Required value"),
    (
        "image",
        "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {containers: [{name: c}]}\n",
        "spec.containers[0].image: Required value",
    ),
    (
        "duplicate",
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {containers: [{name: c, image: i}, {name: c, "
            "image: i}]}\n"
        ),
        'spec.containers[1].name: Duplicate value: "c"',
    ),
    (
        "enum",
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {restartPolicy: Maybe, containers: [{name: c, "
            "image: i}]}\n"
        ),
        'spec.restartPolicy: Unsupported value: "Maybe": supported values: "Always", "OnFailure", "Never"',
    ),
    (
        "port",
        "apiVersion: v1\nkind: Service\nmetadata: {name: x}\nspec: {ports: [{port: 70000}]}\n",
        "spec.ports[0].port: Invalid value: 70000: must be between 1 and 65535, inclusive",
    ),
    (
        "quantity",
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: x}\nspec: {containers: [{name: c, image: i, resources: "
            "{limits: {cpu: much}}}]}\n"
        ),
        "quantities must match the regular expression",
    ),
    (
        "selector",
        (
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: x}\nspec: {selector: {matchLabels: {a: b}}, "
            "template: {metadata: {labels: {a: c}}, spec: {containers: [{name: c, image: i}]}}}\n"
        ),
        "`selector` does not match template `labels`",
    ),
    ("kind", "apiVersion: v1\nkind: Nothing\nmetadata: {name: x}\n", 'no matches for kind "Nothing" in version "v1"'),
    (
        "schedule",
        (
            "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: x}\nspec: {schedule: often, jobTemplate: {spec: "
            "{template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}\n"
        ),
        "spec.schedule: Invalid value",
    ),
]


@pytest.mark.parametrize(
    ("manifest", "said"), [(m, s) for _, m, s in BAD_OBJECTS], ids=[name for name, _, _ in BAD_OBJECTS]
)
@pytest.mark.long(but_every=4)
def test_bad_objects(kubectl: Kubectl, manifest: str, said: str) -> None:
    assert said in kubectl.fails("create -f -", stdin=manifest)


def test_unknown_fields_strict_warn_ignore(kubectl: Kubectl) -> None:
    manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x, fancy: 1}\nextra: 1\n"
    refused = kubectl.fails("apply -f - --validate=strict", stdin=manifest)
    assert 'strict decoding error: unknown field "extra", unknown field "metadata.fancy"' in refused
    warned = kubectl("apply -f - --validate=warn", stdin=manifest)
    assert warned.code == 0
    assert 'Warning: unknown field "extra"' in warned.err
    ignored = kubectl("apply -f - --validate=ignore", stdin=manifest)
    assert (ignored.code, ignored.err) == (0, "")
    assert "extra" not in kubectl.get("configmap x")


@pytest.mark.parametrize(
    ("create", "patch", "said"),
    [
        ("deployment x --image=i", '{"spec":{"selector":{"matchLabels":{"a":"b"}}}}', "field is immutable"),
        ("service clusterip x --tcp=80", '{"spec":{"clusterIP":"10.96.7.7"}}', "may not change once set"),
        ("job x --image=i", '{"spec":{"completions":5}}', "field is immutable"),
        ("secret generic x", '{"type":"other"}', "field is immutable"),
        ("role x --verb=get --resource=pods", '{"metadata":{"name":"y"}}', "does not match the name on the URL"),
        ("rolebinding x --clusterrole=view --user=u", '{"roleRef":{"name":"edit"}}', "cannot change roleRef"),
    ],
)
def test_immutable_fields(kubectl: Kubectl, create: str, patch: str, said: str) -> None:
    kubectl.ok(f"create {create}")
    kind = create.partition(" ")[0]
    assert said in kubectl.fails(f"patch {kind} x --type=merge -p", patch)


def test_a_pods_spec_may_hardly_change(kubectl: Kubectl) -> None:
    kubectl.ok("run x --image=i")
    said = kubectl.fails("patch pod x -p", '{"spec":{"nodeName":"other","hostNetwork":true}}')
    assert "spec: Forbidden: pod updates may not change fields other than" in said
    kubectl.ok("set image pod/x x=j")


def test_a_namespace_that_is_not_there_or_does_not_match(kubectl: Kubectl) -> None:
    said = kubectl.fails("create configmap x -n nowhere")
    assert "Error from server (NotFound): " in said or "failed to create configmap" in said
    assert 'namespaces "nowhere" not found' in said
    manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x, namespace: other}\n"
    assert "does not match the namespace" in kubectl.fails("apply -f -", stdin=manifest)


# --------------------------------------------------------------------------------------------------- beneath kubectl
class Connection:
    """HTTPS with the administrator's certificate, and nothing that repairs a request before it is sent."""

    def __init__(self, cluster: Cluster, directory) -> None:
        document = yamlio.load(cluster.kubeconfig.read_text())
        self.address = urlsplit(document["clusters"][0]["cluster"]["server"])
        user = document["users"][0]["user"]
        pair = directory / "admin.pem"
        pair.write_bytes(b"".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
        authority = base64.b64decode(document["clusters"][0]["cluster"]["certificate-authority-data"]).decode()
        self.context = ssl.create_default_context(cadata=authority)
        self.context.load_cert_chain(pair)

    def request(
        self, method: str, path: str, body: bytes | str | None = None, **headers: str
    ) -> tuple[int, dict, dict]:
        made = http.client.HTTPSConnection(self.address.hostname, self.address.port, context=self.context, timeout=20)
        try:
            made.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
            reply = made.getresponse()
            text = reply.read()
            return (
                reply.status,
                json.loads(text) if text[:1] == b"{" else {"text": text.decode()},
                dict(reply.getheaders()),
            )
        finally:
            made.close()

    def raw(self) -> ssl.SSLSocket:
        plain = socket.create_connection((self.address.hostname, self.address.port), timeout=20)
        return self.context.wrap_socket(plain, server_hostname=self.address.hostname)

    def plain(self) -> socket.socket:
        return socket.create_connection((self.address.hostname, self.address.port), timeout=20)

    def send(self, data: bytes) -> bytes:
        """Send bytes; return what came until the server closed or fell silent."""
        with self.raw() as stream:
            stream.sendall(data)
            return read_all(stream)


def read_all(stream: socket.socket) -> bytes:
    stream.settimeout(3)
    found = b""
    try:
        while piece := stream.recv(65536):
            found += piece
    except TimeoutError, OSError:
        pass
    return found


@pytest.fixture
def api(api_cluster: Cluster, tmp_path) -> Connection:
    return Connection(api_cluster, tmp_path)


CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
JSON = "application/json"

REFUSED = [
    ("POST", CONFIG_MAPS, b"{", JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b"[]", JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b"", JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b"\xff\xfe", JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b'{"kind":"Pod","apiVersion":"v1"}', JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b'{"kind":"ConfigMap","apiVersion":"v2"}', JSON, 400, "BadRequest"),
    ("POST", CONFIG_MAPS, b"{}", "text/plain", 415, "UnsupportedMediaType"),
    ("POST", CONFIG_MAPS, b'{"metadata":{"name":"x","resourceVersion":"5"}}', JSON, 500, ""),
    ("POST", CONFIG_MAPS + "?fieldValidation=Loud", b'{"metadata":{"name":"x"}}', JSON, 422, "Invalid"),
    ("POST", CONFIG_MAPS + "?dryRun=Some", b'{"metadata":{"name":"x"}}', JSON, 422, "Invalid"),
    ("PUT", CONFIG_MAPS + "/none", b'{"metadata":{"name":"none"}}', JSON, 404, "NotFound"),
    ("PUT", CONFIG_MAPS + "/one", b'{"metadata":{"name":"two"}}', JSON, 400, "BadRequest"),
    ("PATCH", CONFIG_MAPS + "/none", b"{}", "application/merge-patch+json", 404, "NotFound"),
    ("PATCH", CONFIG_MAPS + "/none", b"{}", JSON, 415, "UnsupportedMediaType"),
    ("PATCH", CONFIG_MAPS + "/new", b"{}", "application/apply-patch+yaml", 422, "Invalid"),
    ("DELETE", CONFIG_MAPS + "/none", None, JSON, 404, "NotFound"),
    ("POST", CONFIG_MAPS + "/one", b"{}", JSON, 405, "MethodNotAllowed"),
    ("PUT", CONFIG_MAPS, b"{}", JSON, 405, "MethodNotAllowed"),
    ("PATCH", CONFIG_MAPS, b"{}", "application/merge-patch+json", 405, "MethodNotAllowed"),
    ("GET", CONFIG_MAPS + "?limit=x", None, JSON, 400, "BadRequest"),
    ("GET", CONFIG_MAPS + "?continue=garbage", None, JSON, 400, "BadRequest"),
    ("GET", CONFIG_MAPS + "?resourceVersion=x", None, JSON, 422, "Invalid"),
    ("GET", CONFIG_MAPS + "?resourceVersionMatch=Exact", None, JSON, 422, "Invalid"),
    ("GET", CONFIG_MAPS + "?labelSelector=a%20b", None, JSON, 400, "BadRequest"),
    ("GET", CONFIG_MAPS + "?fieldSelector=nothing%3Dx", None, JSON, 400, "BadRequest"),
    ("GET", "/api/v1/nothings", None, JSON, 404, "NotFound"),
    ("GET", "/apis/none.example.com/v1/x", None, JSON, 404, "NotFound"),
    ("GET", "/nowhere", None, JSON, 404, "NotFound"),
]


@pytest.mark.parametrize(
    ("method", "path", "body", "media", "code", "reason"),
    REFUSED,
    ids=[f"{method} {path.rpartition('/')[2]} {body!r}" for method, path, body, *_ in REFUSED],
)
def test_requests_that_are_refused(api: Connection, method, path, body, media, code, reason) -> None:
    status, document, _ = api.request(method, path, body, Content_Type=media)
    assert (status, document.get("reason", "")) == (code, reason), document
    assert (document["kind"], document["status"], document["code"]) == ("Status", "Failure", code)
    assert document["message"]


def test_duplicate_keys_are_told(api: Connection) -> None:
    body = b'{"metadata":{"name":"twice"},"data":{"a":"1"},"data":{"a":"2"}}'
    status, document, _ = api.request(
        "POST", f"{CONFIG_MAPS}?fieldValidation=Strict&dryRun=All", body, Content_Type=JSON
    )
    assert status == 400
    assert 'duplicate field "data"' in document["message"]
    status, _, headers = api.request("POST", f"{CONFIG_MAPS}?dryRun=All", body, Content_Type=JSON)
    assert status == 201
    assert headers["warning"] == '299 - "duplicate field \\"data\\""'


def test_a_body_that_is_too_large(api: Connection) -> None:
    body = b'{"metadata":{"name":"big"},"data":{"a":"' + b"x" * (4 << 20) + b'"}}'
    status, document, _ = api.request("POST", CONFIG_MAPS, body, Content_Type=JSON)
    assert (status, document["reason"]) == (413, "RequestEntityTooLarge")
    big = json.dumps({"metadata": {"name": "big"}, "data": {"a": "x" * ((1 << 20) + 1)}}).encode()
    status, document, _ = api.request("POST", CONFIG_MAPS, big, Content_Type=JSON)
    assert (status, document["reason"]) == (422, "Invalid")
    assert "Too long: may not be more than 1048576 bytes" in document["message"]


def test_nobody_is_let_in_without_a_name(api: Connection) -> None:
    api.context = ssl.create_default_context()
    api.context.check_hostname = False
    api.context.verify_mode = ssl.CERT_NONE
    status, document, _ = api.request("GET", CONFIG_MAPS)
    assert (status, document["reason"]) == (403, "Forbidden")
    assert 'User "system:anonymous" cannot list resource "configmaps"' in document["message"]
    status, document, _ = api.request("GET", CONFIG_MAPS, Authorization="Bearer nonsense")
    assert (status, document["reason"], document["message"]) == (401, "Unauthorized", "Unauthorized")
    assert api.request("GET", "/healthz")[0] == 200


@pytest.fixture
def others(api: Connection) -> Iterator[None]:
    """Whatever a test does to the server, others are served before, meanwhile and after."""
    assert api.request("GET", CONFIG_MAPS)[0] == 200
    yield
    assert api.request("GET", CONFIG_MAPS)[0] == 200


@pytest.mark.parametrize(
    "data",
    [
        b"nonsense\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        b"GET /\x00 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nBad Header: y\r\n\r\n",
        b"POST /api HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n",
        b"POST /api HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        b"POST /api HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nA: " + b"a" * 200_000 + b"\r\n\r\n",
        b"GET /" + b"a" * 200_000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
    ],
    ids=["words", "version", "no host", "nul", "header", "length", "smuggling", "chunk", "long header", "long path"],
)
@pytest.mark.usefixtures("others")
def test_malformed_http_is_answered_or_closed(api: Connection, data: bytes) -> None:
    answer = api.send(data)
    assert answer == b"" or answer.startswith((b"HTTP/1.1 4", b"HTTP/1.1 5")), answer[:200]


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x16\x03\x01\xff\xff" + b"\x00" * 100, b"\x00" * 1000]
)
@pytest.mark.usefixtures("others")
def test_garbage_instead_of_tls(api: Connection, data: bytes) -> None:
    with api.plain() as stream:
        stream.sendall(data)
        assert b"200 OK" not in read_all(stream)


@pytest.mark.usefixtures("others")
def test_slow_and_silent_peers_disturb_nobody(api: Connection) -> None:
    silent = [api.plain() for _ in range(30)]
    slow = [api.raw() for _ in range(10)]
    try:
        for stream in slow:
            stream.sendall(b"GET /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nX-Slow: ")
        started = time.perf_counter()
        for _ in range(20):
            assert api.request("GET", CONFIG_MAPS)[0] == 200
            for stream in slow:
                stream.sendall(b"a")
        assert time.perf_counter() - started < 10
    finally:
        for stream in (*silent, *slow):
            stream.close()


@pytest.mark.usefixtures("others")
def test_a_watcher_that_does_not_read_holds_nobody_up(api: Connection, kubectl: Kubectl) -> None:
    path = f"/api/v1/namespaces/{kubectl.namespace}/configmaps?watch=true"
    with api.raw() as stream:
        stream.sendall(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        body = json.dumps({"metadata": {"name": "big"}, "data": {"a": "x" * 500_000}}).encode()
        target = f"/api/v1/namespaces/{kubectl.namespace}/configmaps"
        assert api.request("POST", target, body, Content_Type=JSON)[0] == 201
        for number in range(30):
            patch = json.dumps({"data": {"b": str(number)}}).encode()
            assert api.request("PATCH", f"{target}/big", patch, Content_Type="application/merge-patch+json")[0] == 200
