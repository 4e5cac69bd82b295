"""``pilot-discovery --configDir``, without a cluster, for clients that bring no credentials."""

import json
import subprocess
import sys
import urllib.request
from contextlib import contextmanager

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._systems.mesh.generate.envoy import address
from sextant._systems.mesh.inject.bootstrap import bootstrap
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.sources.files import DirectorySource, ManifestError
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import until
from tests.support.meshes import ENVOY, needs_envoy, obj

pytestmark = [pytest.mark.ci, *needs_envoy]
NODE = "sidecar~127.0.0.1~app~default.svc.cluster.local"
PATCH = """
from sextant.mesh import Patch

class Stamp(Patch):
    def route(self, proxy, route):
        route["response_headers_to_add"] = [{"header": {"key": "from", "value": proxy.namespace}}]
"""
GRPC = """
import concurrent.futures, grpc, sys
echo = grpc.unary_unary_rpc_method_handler(lambda request, context: request)
server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("t", {"Open": echo, "Shut": echo})], xds=True)
server.add_insecure_port(sys.argv[1])
server.start()
channel = grpc.insecure_channel(sys.argv[1])
print(*(channel.unary_unary(f"/t/{one}").future(b"", 60, wait_for_ready=True).code().name for one in ("Open", "Shut")))
server.stop(None)
"""  # noqa: E501


@contextmanager
def started(*command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield
        finally:
            process.terminate()


@pytest.fixture
def xds(tmp_path):
    found = f"127.0.0.1:{free_port()}"
    (tmp_path / "stamp.py").write_text(PATCH)
    flags = [
        "--configDir",
        ".",
        "--grpcAddr",
        found,
        "--patch=stamp.py:Stamp",
        *(f"--{name}Addr=" for name in ("http", "https", "secureGRPC", "monitoring")),
    ]
    with started(sys.executable, "-m", "sextant", "run", "pilot-discovery", "discovery", *flags, cwd=tmp_path):
        yield found
    assert {one.name for one in tmp_path.iterdir()} == {"stamp.py", "mesh.yaml"}


def test_a_state_of_the_world_envoy_follows_the_files(xds, tmp_path):
    port = free_port()

    def answer():
        try:
            with urllib.request.urlopen(
                urllib.request.Request(f"http://127.0.0.1:{port}/", headers={"host": "web"})
            ) as response:
                return response.status, response.headers["from"]
        except OSError:
            return None

    document = bootstrap(
        {"id": NODE, "cluster": "app", "metadata": {"INTERCEPTION_MODE": "NONE"}}, xds, address("127.0.0.1", 0)
    )
    with started(
        ENVOY,
        "--disable-hot-restart",
        "-l",
        "error",
        "--config-yaml",
        json.dumps(document).replace("DELTA_GRPC", "GRPC"),
    ):
        for status in (201, 202):
            rule = obj("VirtualService", f"hosts: [web], http: [{{directResponse: {{status: {status}}}}}]")
            (tmp_path / "mesh.yaml").write_text(
                yamlio.dump_all([obj("Service", f"ports: [{{port: {port}}}]", "web"), rule])
            )
            until(lambda status=status: answer() == (status, "default"), 80)


def test_a_broken_file_stops_the_start_but_not_a_running_mesh(tmp_path, caplog):
    running, starting = (DirectorySource(tmp_path, World(), print) for _ in range(2))
    running.read()
    (tmp_path / "policy.yaml").write_text("kind: [")
    running.read()
    assert "policy.yaml" in caplog.text
    with pytest.raises(ManifestError, match=r"policy\.yaml"):
        starting.read()


@pytest.mark.parametrize(
    "policy",
    [
        "rules: [{to: [{operation: {paths: [/t/Open]}}]}]",
        "action: CUSTOM, provider: {name: outside}, rules: [{to: [{operation: {paths: [/t/Shut]}}]}]",
    ],
)
def test_grpcs_own_server_enforces_a_policy(xds, tmp_path, policy):
    port = free_port()
    service = obj("Service", f"selector: {{app: a}}, ports: [{{name: grpc, port: {port}}}]")
    (tmp_path / "mesh.yaml").write_text(yamlio.dump_all([obj("AuthorizationPolicy", policy), service]))
    config = {
        "xds_servers": [{"server_uri": xds, "channel_creds": [{"type": "insecure"}]}],
        "node": {"id": NODE, "metadata": {"GENERATOR": "grpc", "LABELS": {"app": "a"}}},
        "server_listener_resource_name_template": "xds.istio.io/grpc/lds/inbound/%s",
    }
    out = subprocess.check_output(
        [sys.executable, "-c", GRPC, f"127.0.0.1:{port}"], env={"GRPC_XDS_BOOTSTRAP_CONFIG": json.dumps(config)}
    )
    assert out == b"OK PERMISSION_DENIED\n"
