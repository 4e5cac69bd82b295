"""The engine's edits of BuildKit's requests, and the translation of the node's registries."""

import tomllib
from types import SimpleNamespace

from sextant._docker.buildkit import exports, settings
from sextant._docker.buildkit.protocol import MESSAGES, read_map, write_map
from sextant.runtime.config import RuntimeConfig
from tests.support.docker.images import write

UNKNOWN_FIELD = b"\xa2\x06\x05later"


def request_with(kind, options=(), **attributes):
    request = MESSAGES["SolveRequest"].FromString(UNKNOWN_FIELD)
    request.ref = "build"
    write_map(request.options, dict(options))
    write_map(request.exporters.add(type=kind).attributes, attributes)
    return request


def test_an_image_is_staged_and_unknown_fields_stay():
    provenance = {"attest:provenance": "mode=min,inline-only=true", "target": "b"}
    request = request_with("moby", provenance, name="a,docker.io/library/a:latest,b:1", compression="zstd")
    (export,) = exports.stage_exports(request)
    (exporter,) = request.exporters
    assert list(map(str, export.names)) == ["docker.io/library/a:latest", "docker.io/library/b:1"]
    assert exporter.type == "image"
    assert read_map(exporter.attributes) == {"name": export.staged_name, "store": "true", "compression": "zstd"}
    assert read_map(request.options) == {"target": "b"}
    assert UNKNOWN_FIELD in request.SerializeToString()


def test_a_push_has_the_clients_names_and_keeps_its_attestations():
    request = request_with("moby", {"attest:sbom": ""}, name="a", push="true")
    exports.stage_exports(request)
    staging, pushing = (read_map(exporter.attributes) for exporter in request.exporters)
    assert ("push" in staging, pushing) == (False, {"name": "a", "push": "true", "store": "false"})
    assert read_map(request.options) == {"attest:sbom": ""}


def test_other_exporters_pass_unchanged():
    request = request_with("oci", {"platform": "linux/s390x,linux/ppc64le"}, name="a")
    before = request.SerializeToString()
    assert exports.stage_exports(request) == []
    assert request.SerializeToString() == before


def test_mirrors_and_certificates_are_translated(tmp_path, caplog):
    hosts = """
    [host."https://first.test/v2/hub"]
    override_path = true
    ca = "own.crt"
    [host."http://second.test:5000"]
    [host."https://untrusted.test"]
    capabilities = ["pull"]
    """
    folder = tmp_path / "certs.d"
    write(folder / "docker.io/hosts.toml", hosts.encode())
    write(folder / "private.test_8443_/ca.crt", b"")
    config = RuntimeConfig(tmp_path, registry_directories=(), insecure_registries=("plain.test",))
    translated = settings._registries(SimpleNamespace(context=SimpleNamespace(config=config)))
    tables = tomllib.loads(f"registry = {settings._toml(translated)}")["registry"]
    assert tables["docker.io"]["mirrors"] == ["first.test/hub", "second.test:5000"]
    assert tables["first.test"]["ca"] == [str(folder / "docker.io/own.crt")]
    assert tables["private.test:8443"]["ca"] == [str(folder / "private.test_8443_/ca.crt")]
    assert {name for name, table in tables.items() if table["http"]} == {"second.test:5000", "plain.test"}
    assert {name for name, table in tables.items() if table["insecure"]} == {"plain.test"}
    assert "untrusted.test" in caplog.text
