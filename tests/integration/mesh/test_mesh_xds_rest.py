"""xDS over REST: a real Envoy that polls the mesh, and what other callers are answered."""

import json

import pytest
from cryptography import x509

from sextant._shared.wire.http.client import HttpClient
from sextant._systems.mesh.ca.identity import Identity
from sextant._systems.mesh.generate.envoy import extension, http_options, static_cluster
from sextant._systems.mesh.xds import Discovery
from sextant._systems.mesh.xds.resources import CLUSTER, LISTENER
from sextant._tools.testkit.mesh import LocalMesh
from tests.support.meshes import needs_envoy, obj
from tests.support.waits import becomes

pytestmark = needs_envoy
NODE = {"id": "sidecar~127.0.0.1~vm.default~default.svc.cluster.local"}


async def poll(server, kind, body, **headers):
    client = HttpClient(f"http://127.0.0.1:{server[1]}")
    try:
        return await client.request(
            "POST", f"/v3/discovery:{kind}", headers=headers.items(), body=json.dumps(body).encode()
        )
    finally:
        await client.close()


def certified(answer):
    chain = json.loads(answer.body)["resources"][0]["tls_certificate"]["certificate_chain"]["inline_string"]
    extensions = x509.load_pem_x509_certificate(chain.encode()).extensions
    return extensions.get_extension_for_class(x509.SubjectAlternativeName).value[0].value


def polling_bootstrap(node, server, admin, token):
    bearer = {"append": {"header": {"key": "authorization", "value": f"Bearer {token}"}}}
    filters = [
        extension("filters.http.header_mutation.v3.HeaderMutation", mutations={"request_mutations": [bearer]}),
        extension("filters.http.upstream_codec.v3.UpstreamCodec"),
    ]
    options = http_options(explicit_http_config={"http_protocol_options": {}}, http_filters=filters)
    host, port = server.split(":")
    source = {"api_type": "REST", "cluster_names": ["istiod"], "refresh_delay": "0.5s", "request_timeout": "30s"}
    return {
        "node": node,
        "admin": {"address": admin},
        "dynamic_resources": {name: {"api_config_source": source} for name in ("cds_config", "lds_config")},
        "static_resources": {
            "clusters": [static_cluster("istiod", host, int(port), typed_extension_protocol_options=options)]
        },
    }


class PollingMesh(LocalMesh):
    async def settle(self):
        for name in self._proxies:
            await becomes(lambda name=name: self._is_warm(name), True)


@pytest.mark.ci
async def test_sidecars_that_poll_get_certificates_and_follow_changes(monkeypatch):
    monkeypatch.setattr("sextant._tools.testkit.mesh.bootstrap", polling_bootstrap)
    monkeypatch.setattr("sextant._systems.mesh.xds.rest._REFRESH_DELAY", "0.5s")

    async def workload():
        return (await mesh.get("http://web/")).workload

    async with PollingMesh() as mesh:
        await mesh.service("other")
        await mesh.service("web", sidecar=True)
        await becomes(workload, "web-v1")
        assert "/sa/client" in (await mesh.get("http://web/")).received["x-forwarded-client-cert"]
        await mesh.apply(obj("VirtualService", "hosts: [web], http: [{route: [{destination: {host: other}}]}]"))
        await becomes(workload, "other-v1")
        assert not mesh.control.discovery.clients


async def test_an_identity_is_sent_only_to_its_workload():
    asked = {"node": NODE, "resourceNames": ["default"]}
    async with LocalMesh() as mesh:
        server = mesh.addresses["xds"]
        mesh._tokens.known |= {"own": Identity("default", "vm"), "other": Identity("red", "vm")}
        answers = [
            await poll(server, "secrets", asked, authorization=f"Bearer {token}")
            for token in ("own", "other", "unknown")
        ]
        answers.append(await poll(server, "secrets", asked))
    assert [answer.status for answer in answers] == [200, 403, 401, 200]
    assert [certified(answers[0]), certified(answers[3])] == [
        "spiffe://cluster.local/ns/default/sa/vm",
        "anonymous.invalid",
    ]


async def test_versions_names_and_bad_requests():
    discovery = Discovery()
    async with discovery.listening() as server:
        assert (await poll(server, "clusters", {})).status == 503
        discovery.set({"@type": CLUSTER, "name": name} for name in "ab")
        first = json.loads((await poll(server, "clusters", {})).body)
        assert [cluster["name"] for cluster in first["resources"]] == ["a", "b"]
        known = {"version_info": first["version_info"]}
        assert (await poll(server, "clusters", known)).status == 304
        named = await poll(server, "clusters", known | {"resource_names": ["b", "missing"]})
        assert json.loads(named.body)["resources"] == [{"@type": CLUSTER, "name": "b"}]
        for bad in ([], None, {"node": 1}, {"node": [1]}, {"resource_names": 1}, {"type_url": LISTENER}):
            assert (await poll(server, "clusters", bad)).status == 400
        assert (await poll(server, "clusters", {}, origin="http://localhost")).status == 403
