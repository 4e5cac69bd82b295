"""An API server with the custom kinds installed, and with webhooks that record what they receive."""

import asyncio
import base64
import contextlib
import itertools
import ssl
from collections import defaultdict
from urllib.parse import urlencode

import orjson

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer, Response, TLSIdentity, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.apiserver.pki.cluster import ADMIN, ClusterPKI
from sextant._tools.cli.kubeapiserver.flags import Flags
from sextant._tools.cli.kubeapiserver.settings import systems
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, flags_for, started
from sextant._tools.testkit.ports import free_port
from tests.support.peers import find_peer
from tests.support.sequences.kinds import definitions

# What the mutating webhook does to an object, by its annotation "webhook".
_PATCHES = {
    "label": [{"op": "add", "path": "/metadata/labels", "value": {"mutated": "yes"}}],
    "status": [{"op": "add", "path": "/status", "value": {"phase": "Running"}}],
}
_STAGES = ("mutating", "validating")
_JSON = "application/json"
_THRIFTY_GO = ["env", "GOGC=400", "GOMAXPROCS=1"]


class Watch:
    def __init__(self, stream):
        self.stream = stream
        self._unread = b""

    async def next(self):
        """Return the next event, or the Status of a refusal; None at the end."""
        while b"\n" not in self._unread and (piece := await self.stream.read()):
            self._unread += piece
        line, _, self._unread = self._unread.partition(b"\n")
        return orjson.loads(line) if line else None


class Server:
    """``reviews`` holds the webhooks' input by namespace or, for kinds without one, by resource."""

    def __init__(self, transport):
        self.reviews = defaultdict(list)
        self.namespaces = (f"sequence-{number:07}" for number in itertools.count())
        self.locks = defaultdict(asyncio.Lock)
        self._transport = transport

    async def send(self, method, path, body=None, query=None, content_type=_JSON):
        data = b"" if body is None else orjson.dumps(body)
        return await self.send_bytes(method, path, data, query, {"content-type": content_type})

    async def send_bytes(self, method, path, data, query, headers):
        """Return an observation. Its code is 0 if the server hung up, as Go's does when a handler panics."""
        try:
            response = await self._transport.request(
                method,
                f"{path}?{urlencode(query)}" if query else path,
                headers=[*headers.items(), ("user-agent", "sequences")],
                body=data,
            )
        except TransportError as error:
            if method == "GET" or not error.sent:
                raise
            return {"code": 0, "reply": {"kind": "Status", "message": "no reply"}, "warnings": []}
        is_json = response.headers.get("content-type").startswith(_JSON)
        reply = orjson.loads(response.body) if is_json else {"text": response.body.decode()}
        return {"code": response.status, "reply": reply, "warnings": sorted(response.headers.get_all("warning"))}

    async def watch(self, path, query):
        return Watch(await self._transport.stream("GET", f"{path}?{urlencode({'watch': 'true', **query})}"))

    async def must(self, method, path, body=None, **options):
        answer = await self.send(method, path, body, **options)
        assert answer["code"] < 300, (method, path, answer)
        return answer["reply"]

    async def answer_webhook(self, call):
        review, stage = orjson.loads(await call.body(1 << 20)), call.path.strip("/")
        request = review.pop("request")
        review["response"] = _convert(request) if stage == "convert" else self._admit(stage, request)
        return Response(200, [("content-type", _JSON)], orjson.dumps(review))

    def _admit(self, stage, request):
        response = {"uid": request.pop("uid"), "allowed": True}
        self.reviews[request.get("namespace") or request["resource"]["resource"]].append((stage, request))
        metadata = (request.get("object") or {}).get("metadata") or {}
        wish = (metadata.get("annotations") or {}).get("webhook")
        if wish == "warn":
            response["warnings"] = [f"from the {stage} webhook"]
        elif wish == "deny" and stage == "validating":
            response |= {"allowed": False, "status": {"message": "as asked"}}
        elif wish in _PATCHES and stage == "mutating":
            response |= {"patchType": "JSONPatch", "patch": base64.b64encode(orjson.dumps(_PATCHES[wish])).decode()}
        return response


def _convert(request):
    """Convert gadgets, whose size is ten more in v2 than in v1."""
    for obj in request["objects"]:
        obj["apiVersion"] = request["desiredAPIVersion"]
        if isinstance((obj.get("spec") or {}).get("size"), int):
            obj["spec"]["size"] += 10 if obj["apiVersion"].endswith("v2") else -10
    return {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]}


@contextlib.asynccontextmanager
async def _equipped(transport, pki):
    """Serve the webhooks, and install them and the custom kinds."""
    server = Server(transport)
    tls = ServerTLS(str(pki.server().certificate), str(pki.server().key))
    limits = Limits(drain_seconds=0.1, http2=False)
    webhooks = HttpServer(server.answer_webhook, [TCPListener("127.0.0.1", 0, tls)], limits, guard=None)
    async with running({"webhooks": webhooks}):
        url, bundle = f"https://127.0.0.1:{webhooks.addresses[0][1]}", base64.b64encode(pki.ca_bundle()).decode()
        await _install(server, lambda path: {"url": f"{url}/{path}", "caBundle": bundle})
        yield server


async def _install(server, client_config):
    for definition in definitions(client_config("convert")):
        await server.must("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    rule = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"]}
    for stage in _STAGES:
        webhook = {
            "name": f"{stage}.example.com",
            "clientConfig": client_config(stage),
            "rules": [
                {**rule, "resources": ["*/*"], "scope": "Namespaced"},
                {**rule, "resources": ["gadgets", "nodes", "nodes/status"]},
            ],
            "namespaceSelector": {"matchLabels": {"webhooks": "True"}},
            "sideEffects": "None",
            "timeoutSeconds": 30,
            "admissionReviewVersions": ["v1"],
        }
        path = f"/apis/admissionregistration.k8s.io/v1/{stage}webhookconfigurations"
        await server.must("POST", path, {"metadata": {"name": "recorder"}, "webhooks": [webhook]})
    probe = {"apiVersion": "example.com/v1", "kind": "Gadget", "metadata": {"name": "probe"}}
    async with asyncio.timeout(120):
        while len(server.reviews.pop("gadgets", ())) < len(_STAGES):
            await SystemClock().sleep(0.2)
            await server.send("POST", "/apis/example.com/v1/gadgets", probe, {"dryRun": "All"})


@contextlib.asynccontextmanager
async def program(command, directory):
    """Run the API server of a command line, with its files in the new ``directory``."""
    directory.mkdir()
    etcd = [*_THRIFTY_GO, found, "--unsafe-no-fsync"] if (found := find_peer("etcd")) else SEXTANT.etcd
    async with (
        started(Commands(command, etcd), directory, "--etcd-compaction-interval=0") as process,
        _equipped(process.client.transport, ClusterPKI(directory / "pki", SystemClock())) as server,
    ):
        yield server


def original(path, directory):
    """Run kube-apiserver. With its cache, it would show webhooks stale objects now and then, and need a recent etcd."""
    return program([*_THRIFTY_GO, path, "--watch-cache=false", "--enable-priority-and-fairness=false"], directory)


@contextlib.asynccontextmanager
async def in_process(flags, directory):
    """Run what Sextant's kube-apiserver program runs, but on an embedded store, and call it without a socket."""
    pki = ClusterPKI(directory / "pki", SystemClock())
    config = systems(Flags([*flags_for(pki, free_port(), "http://127.0.0.1:1"), *flags]))["apiserver"]
    certificate = ssl.PEM_cert_to_DER_cert(pki.admin().certificate.read_text())
    admin = Peer("127.0.0.1:1", True, TLSIdentity(ADMIN.common_name, ADMIN.organizations, der=certificate))
    store = local_engine(directory / "store", SystemClock(), files=FileOptions(Durability.RELAXED))
    api = CompleteApiServer(config, store)
    async with (
        running({"store": store, "apiserver": api}),
        _equipped(InProcessTransport(api.server.handler, admin), pki) as server,
    ):
        yield server
