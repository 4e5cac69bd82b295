"""What must be renewed for a proxy to outlive its first day."""

import asyncio
import json

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.inject.bootstrap import TOKEN_DIRECTORY, TRUST_DIRECTORY, pod_bootstrap, trust_bundle
from sextant._systems.mesh.xds import Discovery
from sextant._tools.testkit.mesh import LocalMesh
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY, needs_envoy

pytestmark = needs_envoy


async def test_a_pods_proxy_follows_its_token_and_its_roots(tmp_path):
    tokens, port, now = asyncio.Queue(), free_port(), SystemClock().now()
    pair = str(tmp_path / "pair.pem")

    def moved(text):
        return text.replace(TOKEN_DIRECTORY, str(tmp_path)).replace(TRUST_DIRECTORY, str(tmp_path))

    def publish(token):
        authority = Authority.create(token, now)
        files = {"istio-token": token, "pair.pem": "".join(authority.issue(["istiod.istio-system.svc"], now))}
        for name, text in (trust_bundle(authority.roots) | files).items():
            if not (name.startswith("sds-") and (tmp_path / name).exists()):
                write_atomic(tmp_path / name, moved(text))

    def noting(caller):
        tokens.put_nowait(dict(caller.metadata)["authorization"])
        return ""

    document = pod_bootstrap({"id": "it", "cluster": "it"}, f"127.0.0.1:{port}", {})
    del document["admin"], document["static_resources"]["listeners"]
    publish("first")
    envoy = await asyncio.create_subprocess_exec(
        ENVOY, "--disable-hot-restart", "-l", "warning", "--config-yaml", moved(json.dumps(document))
    )
    try:
        for token in ("first", "second"):
            async with Discovery(noting).listening(port=port, tls=ServerTLS(pair, pair)), asyncio.timeout(60):
                while await tokens.get() != token:
                    pass
            publish("second")
    finally:
        envoy.kill()
        await envoy.wait()


async def test_certificates_are_renewed_before_they_end():
    async with LocalMesh(certificate_seconds=20) as mesh:
        issuer, now = mesh.control.issuer, SystemClock().now()
        await mesh.get("http://nobody/")
        (workload,), (group,) = mesh.control.workloads.values(), mesh.control.discovery.groups.values()
        issuer.expire(now + 3600)
        aged = issuer.secrets(workload, now - 11)["default"]
        before = group.served[aged.type_url].resources["default"]
        while group.served[aged.type_url].resources["default"] in (before, aged):
            await SystemClock().sleep(0.1)
        await mesh.settle()
