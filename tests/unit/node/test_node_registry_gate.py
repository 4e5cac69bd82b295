"""Through a limited port, a pod reads the whole registry and changes only its own repository."""

import asyncio
from dataclasses import replace

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.errors import CodedError
from sextant._shared.kube.kinds.hostports import LOOPBACK, REGISTRY_ANNOTATION, loopback_ports, writable_repositories
from sextant._systems.kubernetes.node.net.forwarder import local_socket
from sextant._systems.kubernetes.node.net.registry_gate import registry_gate
from tests.support.certificates import Authority
from tests.support.registries import KEY, serving

pytestmark = pytest.mark.slow

UPLOAD = b"POST /v2/ci/app/blobs/uploads/ HTTP/1.1\r\nHost: localhost\r\n"
DELETE = b"DELETE /v2/base/manifests/1 HTTP/1.1\r\nHost: localhost\r\n\r\n"


@pytest.fixture
async def limited(tmp_path, request):
    settings = {}
    if getattr(request, "param", "") == "tls":
        Authority(tmp_path)
        settings = {"tls_certificate": str(tmp_path / "server.pem"), "tls_key": str(tmp_path / "server.key")}
    async with serving(tmp_path, **settings) as served:
        base = await served.push("base:1")
        port = int(served.address.rpartition(":")[2])
        gate = registry_gate(0, port, {"ci/app"}, local_socket, local_socket)
        async with running({"gate": gate}):
            through_gate = replace(served, address=f"{LOOPBACK}:{gate.port}")
            yield through_gate
            async with through_gate.open("base:1") as repository:
                assert (await repository.resolve()).digest == base.digest


async def test_only_the_named_repository_takes_pushes(limited):
    await limited.push("ci/app:1", key=KEY)
    for name in ("base:1", "ci/app2:1", "ci/app/below:1"):
        with pytest.raises(CodedError, match="may push only"):
            await limited.push(name, "other")


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (UPLOAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n", b"202"),
        (UPLOAD + b"Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n", b"403"),
        (DELETE, b"403"),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"403"),
        (b"\x16\r\n\r\n" + DELETE, b"400"),
    ],
)
async def test_only_requests_that_were_understood_take_effect(limited, sent, status):
    reader, writer = await asyncio.open_connection(*limited.address.split(":"))
    writer.write(sent)
    line = await reader.readline()
    writer.close()
    assert line.split()[1] == status


def test_a_malformed_limit_gives_no_port():
    def pod(text):
        return {"metadata": {"annotations": {REGISTRY_ANNOTATION: text}}, "spec": {}}

    assert writable_repositories(pod("5000/a/b, 5000/c,5001")) == {5000: {"a/b", "c"}, 5001: set()}
    with pytest.raises(ValueError, match="is not PORT or PORT/REPOSITORY"):
        loopback_ports(pod("localhost:5000/a"))


@pytest.mark.parametrize("limited", ["tls"], indirect=True)
async def test_a_registry_with_tls_and_no_login_can_only_be_read(limited):
    with pytest.raises(CodedError, match="cannot limit this pod's pushes"):
        await limited.push("base:1", "other")
