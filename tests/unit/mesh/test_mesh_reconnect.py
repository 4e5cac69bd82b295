"""What a reconnecting proxy relies on: versions that outlast the server, and its version map read correctly."""

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.wire.proto.codec import ProtoError
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.push_context import SERVICE_NAME
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.discovery_server import Client
from sextant._systems.mesh.xds.messages import SCHEMA, decode_delta_request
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


@pytest.mark.slow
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
    assert request.subscribe == {"a", "xdstp://x/y?a=2&b=1"}


@pytest.mark.parametrize("data", [b"\x1a\x01\xff", b"\x18\x01", b"\x2a\x05\x0a", b"\x2a\x03\x0a\x01\xff"])
def test_malformed_lists_are_refused(data):
    with pytest.raises(ProtoError):
        decode_delta_request(data)


def test_equal_version_maps_are_one_object_whatever_their_order():
    entries = [{"key": name, "value": name * 80} for name in "abc"]
    first, second = (
        decode_delta_request(SCHEMA["DeltaDiscoveryRequest"].encode({"initial_resource_versions": order}))
        for order in (entries, entries[::-1])
    )
    assert first.versions is second.versions


@pytest.mark.parametrize(
    ("field", "entry", "count", "needs_thread"),
    [
        ("initial_resource_versions", {"key": "a" * 60, "value": "1"}, 1000, False),
        ("initial_resource_versions", {"key": "a" * 60, "value": "1"}, 5000, True),
        ("initial_resource_versions", {"key": "a" * 60}, 1000, True),
        ("resource_locators_subscribe", {"name": "a" * 60}, 1000, True),
    ],
)
def test_only_lists_that_decode_quickly_stay_on_the_event_loop(field, entry, count, needs_thread):
    discovery, request = Mock(), SCHEMA["DeltaDiscoveryRequest"].encode({field: [entry]}) * count
    Client(discovery, "type", is_delta=True, call=Mock(metadata=())).on_message(request)
    assert (discovery.decode_backlog.called, discovery.admit.called) == (needs_thread, not needs_thread)


def test_the_last_version_of_a_repeated_name_counts_in_each_request():
    orders = [[{"key": "a", "value": version} for version in order] for order in ("12", "21")]
    encoded = [SCHEMA["DeltaDiscoveryRequest"].encode({"initial_resource_versions": order}) for order in orders]
    assert [decode_delta_request(data).versions for data in encoded] == [{"a": "2"}, {"a": "1"}]
