"""API services and joining with a bootstrap token."""

import asyncio
import base64

import orjson
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.http.messages import Response, WebSocketResponse
from sextant._systems.kubernetes.apiserver.pki.certificates import new_key
from sextant._systems.kubernetes.controllers.bootstrap_tokens import detached_signature
from tests.support.apiservers import bare_cluster, eventually, https_server

SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
ROOT = "/apis/sea.example/v1"
DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
POD = "io.k8s.api.core.v1.Pod"
DOCUMENTS = {
    ROOT: {"resources": [{"name": "buoys", "kind": "Buoy", "verbs": ["get"]}, {"name": "pods/load", "kind": "Load"}]},
    f"/openapi/v3{ROOT}": {"openapi": "3.0.0"},
    "/openapi/v2": {"paths": {"/api/v1/mine": {}}, "definitions": {"Buoy": {"type": "object"}, POD: {}}},
}


async def backend(request):
    async def endless():
        yield b"first"
        await asyncio.Event().wait()

    async def echo(socket):
        await socket.send(request.headers.get("x-remote-user"))

    if request.is_websocket:
        return WebSocketResponse(echo)
    if request.raw_query == "watch=1":
        return Response(body=endless())
    if request.path.endswith("/moved"):
        return Response(302, [("location", "/elsewhere")])
    seen = {"proxy": request.peer.identity.common_name, "headers": list(request.headers)}
    return Response(body=orjson.dumps(DOCUMENTS.get(request.path, seen)))


async def test_an_api_service_from_registration_to_deletion(tmp_path):
    async def has_reason(name, reason):
        conditions = (await call("GET", f"{SERVICES}/{name}")).get("status", {}).get("conditions", [])
        assert [one["reason"] for one in conditions] == [reason]

    async def discovered():
        return (await call("GET", "/apis", accept=DISCOVERY))["items"][-1]["versions"][0]

    async with bare_cluster(listen=True) as cluster:
        client = cluster.client("zoë")
        call = client.call
        trust = await client.get(resources.CONFIGMAPS, "extension-apiserver-authentication", "kube-system")
        async with https_server(tmp_path, backend, trust["data"]["requestheader-client-ca-file"]) as server:
            spec = {"group": "sea.example", "version": "v1", "groupPriorityMinimum": 9, "versionPriority": 9}
            spec |= {"service": {"namespace": "default", "name": "sea", "port": server.port}, "caBundle": server.bundle}
            await call("POST", SERVICES, body={"metadata": {"name": "v1.sea.example"}, "spec": spec})
            await eventually(has_reason, "v1.sea.example", "ServiceNotFound")
            assert await discovered() == {"version": "v1", "freshness": "Stale"}
            assert (await client.transport.request("GET", ROOT)).status == 503

            service = {"metadata": {"name": "sea"}, "spec": {"type": "ExternalName", "externalName": "localhost"}}
            await client.create(resources.SERVICES, service, "default")
            await eventually(has_reason, "v1.sea.example", "Passed")
            assert [one["resource"] for one in (await discovered())["resources"]] == ["buoys", "pods"]
            assert await call("GET", f"/openapi/v3{ROOT}") == {"openapi": "3.0.0"}
            merged = await call("GET", "/openapi/v2")
            assert merged["definitions"]["Buoy"] != merged["definitions"][POD] != {}
            assert "/api/v1/mine" not in merged["paths"]

            forged = [
                ("X-Remote-Group", "forged"),
                ("Authorization", "Bearer forged"),
                ("Proxy-Authorization", "forged"),
            ]
            reply = await client.transport.request("GET", f"{ROOT}/buoys/a", headers=forged)
            assert b"forged" not in reply.body
            assert orjson.loads(reply.body)["proxy"] == "front-proxy-client"
            stream = await client.stream("GET", f"{ROOT}/buoys", [("watch", "1")])
            assert await stream.read() == b"first"
            await stream.close()
            remote = connect(load_file(cluster.kubeconfig).client_config())
            assert await (await remote.websocket(f"{ROOT}/buoys/a/exec")).receive() == "kubernetes-admin"
            reply = await remote.transport.request("GET", f"{ROOT}/buoys/a", headers=[("x-forwarded-for", "192.0.2.1")])
            assert ["x-forwarded-for", "192.0.2.1, 127.0.0.1"] in orjson.loads(reply.body)["headers"]
            for path in ("buoys/a%2Fexec", "namespaces/a%2Fships/buoys", "buoys/%2E%2E/ships"):
                assert (await remote.transport.request("GET", f"{ROOT}/{path}")).status == 400
            await remote.close()
            assert (await client.transport.request("GET", f"{ROOT}/buoys/moved")).status == 502
            with pytest.raises(StatusError, match="cannot get resource"):
                await cluster.client("visitor", ()).call("GET", f"{ROOT}/buoys/a")
        assert (await client.transport.request("GET", ROOT)).status == 503
        await call("DELETE", f"{SERVICES}/v1.sea.example")
        await eventually(has_reason, "v1.", "Local")
        await call("GET", SERVICES)
        assert (await client.transport.request("GET", ROOT)).status == 404


async def test_a_node_gets_its_certificate_with_a_bootstrap_token():
    subject = x509.Name.from_rfc4514_string("CN=system:node:n,O=system:nodes")
    pem = x509.CertificateSigningRequestBuilder(subject).sign(new_key(), hashes.SHA256())
    spec = {
        "request": base64.b64encode(pem.public_bytes(serialization.Encoding.PEM)).decode(),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "client auth"],
    }
    async with bare_cluster(controllers=("*",)) as cluster:
        admin, requests = cluster.client(), resources.CERTIFICATESIGNINGREQUESTS
        for name, year in (("abcdef", 2999), ("bygone", 2001)):
            data = {"token-id": name, "token-secret": "s" * 16, "expiration": f"{year}-01-01T00:00:00Z"}
            secret = {
                "type": "bootstrap.kubernetes.io/token",
                "stringData": {**data, "usage-bootstrap-signing": "true"},
            }
            await admin.create(
                resources.SECRETS, {"metadata": {"name": f"bootstrap-token-{name}"}, **secret}, "kube-system"
            )
        info = {"metadata": {"name": "cluster-info"}, "data": {"kubeconfig": "text"}}
        await admin.create(resources.CONFIGMAPS, info, "kube-public")
        for role, group in (
            ("system:node-bootstrapper", "system:authenticated"),
            ("system:certificates.k8s.io:certificatesigningrequests:nodeclient", "system:bootstrappers"),
        ):
            binding = {"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "Group", "name": group}]}
            await admin.create(resources.CLUSTERROLEBINDINGS, {"metadata": {"name": group}, **binding})
        for name, groups in (("stranger", ()), ("joiner", ("system:bootstrappers",))):
            await cluster.client(name, groups).create(requests, {"metadata": {"name": name}, "spec": spec})

        async def is_done():
            assert (await admin.get(requests, "joiner"))["status"].get("certificate")
            signed = (await admin.get(resources.CONFIGMAPS, "cluster-info", "kube-public"))["data"]
            assert signed == {
                "kubeconfig": "text",
                "jws-kubeconfig-abcdef": detached_signature("text", "abcdef", "s" * 16),
            }

        await eventually(is_done)
        assert not (await admin.get(requests, "stranger")).get("status")
