"""The real kubectl against a server with sockets: what it finds by discovery, OpenAPI and the access reviews."""

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import ControlPlaneFeatures, FeaturesConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig
from tests.support.peers import find_peer

KUBECTL = find_peer("kubectl")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.kubectl,
    pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed"),
]

CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  names: {plural: widgets, kind: Widget, shortNames: [wd], categories: [all]}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}
    additionalPrinterColumns: [{name: Color, type: string, jsonPath: .spec.color}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              color: {type: string, description: Its colour.}
              replicas: {type: integer, default: 1}
          status: {type: object, properties: {replicas: {type: integer}}}
"""
WIDGET = """
apiVersion: example.com/v1
kind: Widget
metadata: {name: w1, namespace: default}
spec: {color: red}
"""


class Done(NamedTuple):
    code: int
    out: str
    err: str


class Kubectl:
    """Runs kubectl with the cluster's kubeconfig and caches of its own."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.environment = {**os.environ, "KUBECONFIG": str(directory / "kubeconfig"), "HOME": str(directory)}

    async def __call__(self, *arguments: str, stdin: str = "") -> Done:
        assert KUBECTL is not None
        process = await asyncio.create_subprocess_exec(
            KUBECTL,
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=self.environment,
        )
        async with asyncio.timeout(20):
            out, err = await process.communicate(stdin.encode())
        return Done(process.returncode or 0, out.decode(), err.decode())


@pytest.fixture
async def kubectl(tmp_path: Path):
    clock = SystemClock()
    pki = ClusterPKI(tmp_path / "pki", clock)
    async with AsyncExitStack() as stack:
        host = await stack.enter_async_context(StandaloneHost("test", clock))
        engine = local_engine(tmp_path / "store", clock)
        await engine.start(host)
        stack.push_async_callback(engine.stop)
        edges = ControlPlaneFeatures(FeaturesConfig(pki=pki))
        pair, admin = pki.server(), pki.admin()
        listener = TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))
        server = ApiServer(engine, ApiServerConfig(listeners=[listener]), clock, extensions=[edges])
        await server.start(host)
        stack.push_async_callback(edges.close)
        stack.push_async_callback(server.stop)
        cluster = {"server": f"https://127.0.0.1:{server.addresses[0][1]}", "certificate-authority": str(pki.ca_file)}
        user = {"client-certificate": str(admin.certificate), "client-key": str(admin.key)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }
        (tmp_path / "kubeconfig").write_text(yamlio.dump(config))
        yield Kubectl(tmp_path)


async def test_discovery(kubectl: Kubectl):
    versions = await kubectl("api-versions")
    assert versions.code == 0
    assert {"v1", "apps/v1", "rbac.authorization.k8s.io/v1"} <= set(versions.out.split())
    resources = await kubectl("api-resources", "--no-headers")
    rows = {line.split()[0]: line.split() for line in resources.out.splitlines()}
    assert rows["deployments"] == ["deployments", "deploy", "apps/v1", "true", "Deployment"]
    assert rows["tokenreviews"][1:] == ["authentication.k8s.io/v1", "false", "TokenReview"]


@pytest.mark.ci
async def test_explain(kubectl: Kubectl):
    plain = await kubectl("explain", "deployment.spec.strategy.rollingUpdate.maxSurge")
    assert plain.code == 0, plain.err
    assert "FIELD: maxSurge <IntOrString>" in plain.out
    assert "maximum number of pods" in plain.out
    deep = await kubectl("explain", "pod", "--recursive")
    assert "terminationGracePeriodSeconds" in deep.out
    old = await kubectl("explain", "pod.spec", "--output=plaintext-openapiv2")
    assert old.code == 0, old.err
    assert "serviceAccountName" in old.out


async def test_access(kubectl: Kubectl):
    me = await kubectl("auth", "whoami")
    assert "kubernetes-admin" in me.out
    assert "[system:masters system:authenticated]" in me.out
    assert (await kubectl("auth", "can-i", "delete", "nodes")).out == "yes\n"
    refused = await kubectl("auth", "can-i", "delete", "nodes", "--as", "bob")
    assert (refused.code, refused.out) == (1, "no\n")
    assert "selfsubjectreviews" in (await kubectl("auth", "can-i", "--list", "--as", "bob")).out
    assert (await kubectl("create", "serviceaccount", "builder")).code == 0
    token = await kubectl("create", "token", "builder")
    assert token.out.count(".") == 2
    short = await kubectl("create", "token", "builder", "--duration", "1m")
    assert "may not specify a duration less than 10 minutes" in short.err
    denied = await kubectl("get", "secrets", "--as", "system:serviceaccount:default:builder")
    assert denied.err == (
        'Error from server (Forbidden): secrets is forbidden: User "system:serviceaccount:default:builder" '
        'cannot list resource "secrets" in API group "" in the namespace "default"\n'
    )


@pytest.mark.ci
async def test_custom_resources(kubectl: Kubectl):
    made = await kubectl("apply", "-f", "-", stdin=CRD)
    assert made.code == 0, made.err
    waited = await kubectl("wait", "--for", "condition=Established", "crd/widgets.example.com", "--timeout", "5s")
    assert waited.code == 0, waited.err
    applied = await kubectl("apply", "-f", "-", stdin=WIDGET)
    assert applied.out == "widget.example.com/w1 created\n", applied.err
    strict = await kubectl("apply", "-f", "-", stdin=WIDGET.replace("color", "colour"))
    assert 'strict decoding error: unknown field "spec.colour"' in strict.err
    assert (await kubectl("get", "wd", "--no-headers")).out.split() == ["w1", "red"]
    assert "widget.example.com/w1" in (await kubectl("get", "all", "-o", "name")).out
    assert (await kubectl("scale", "wd", "w1", "--replicas", "3")).code == 0
    assert (await kubectl("get", "wd", "w1", "-o", "jsonpath={.spec.replicas}")).out == "3"
    again = await kubectl("apply", "--server-side", "--force-conflicts", "-f", "-", stdin=WIDGET)
    assert again.out == "widget.example.com/w1 serverside-applied\n", again.err
    assert "Its colour." in (await kubectl("explain", "widget.spec.color")).out
    gone = await kubectl("delete", "crd", "widgets.example.com", "--timeout", "10s")
    assert gone.code == 0, gone.err
    missing = await kubectl("get", "widgets")
    # kubectl still has the resource in its discovery cache, and asks for it.
    assert "the server could not find the requested resource" in missing.err
