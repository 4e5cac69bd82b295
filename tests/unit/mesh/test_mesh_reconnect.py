"""What a reconnecting proxy relies on: versions that outlast the server, and its version map read correctly."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sextant.foundation import yamlio
from sextant.mesh.generate.config_generator import snapshot_for
from sextant.mesh.model.push_context import SERVICE_NAME
from sextant.mesh.model.workloads import Workload
from sextant.mesh.xds.messages import SCHEMA, decode_delta_request
from sextant.wire.proto.codec import ProtoError
from tests.support.meshes import obj, world_of

CHECKOUT = Path(__file__).parents[3]


def versions(step):
    """Return the versions of a sidecar's resources, with the objects read forwards (1) or backwards (-1)."""
    files = sorted(CHECKOUT.glob("examples/mesh-shop/*.yaml"))
    objects = [document for file in files for document in yamlio.load_all(file.read_bytes())]
    for number, name in enumerate("abc"):
        ports = f"ports: [{{name: http, port: 80}}, {{name: tcp, port: 9{number}}}]"
        objects.append(obj("Service", f"clusterIP: 10.96.0.{number}, selector: {{app: a}}, {ports}", name))
        objects.append(obj("AuthorizationPolicy", f"rules: [{{to: [{{operation: {{paths: [/{name}]}}}}]}}]", name))
        members = {"endpoints": [{"addresses": [f"10.0.0.{number}"]}], "ports": [{"name": "http", "port": 80}]}
        objects.append(obj("EndpointSlice", "", name, labels={SERVICE_NAME: "a"}) | {"addressType": "IPv4"} | members)
    snapshot = snapshot_for(world_of(*objects[::step]), Workload(label_items=frozenset({("app", "a")})), ())
    return sorted(repr(resource) for collection in snapshot.values() for resource in collection.resources.values())


def test_versions_depend_on_neither_the_process_nor_the_order_of_the_objects():
    code = f"import runpy; print(*runpy.run_path({__file__!r})['versions'](-1), sep='\\n')"
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    other = subprocess.check_output([sys.executable, "-c", code], cwd=CHECKOUT, env=environment, text=True)
    assert other.splitlines() == versions(1)


@pytest.mark.parametrize("pairs", [[("b", "2"), ("a", "1")], [("a", ""), ("b", "2")], [("a", "1"), ("a", "2")], []])
def test_a_version_map_is_read_beside_the_other_fields(pairs):
    fields = {
        "node": {"id": "proxy"},
        "resource_names_subscribe": ["a", "xdstp://x/y?b=1&a=2"],
        "initial_resource_versions": [{"key": key, "value": value} for key, value in pairs],
        "response_nonce": "7",
    }
    request = decode_delta_request(SCHEMA["DeltaDiscoveryRequest"].encode(fields))
    assert (request.versions, request.node.id, request.nonce) == (dict(pairs), "proxy", "7")
    assert request.subscribe == ["a", "xdstp://x/y?a=2&b=1"]


@pytest.mark.parametrize("data", [b"\x1a\x01\xff", b"\x18\x01", b"\x2a\x05\x0a", b"\x2a\x03\x0a\x01\xff"])
def test_malformed_lists_are_refused(data):
    with pytest.raises(ProtoError):
        decode_delta_request(data)
