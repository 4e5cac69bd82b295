"""The engine's edits of BuildKit's requests, and the programs and settings with which it runs BuildKit."""

import base64
import json
import shutil
import subprocess
import tomllib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.errors import UnavailableError
from sextant._systems.containers.docker.buildkit import exports, process, programs, settings
from sextant._systems.containers.docker.buildkit.protocol import MESSAGES, read_map, write_map
from sextant._systems.containers.runtime.config import RuntimeConfig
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


@pytest.mark.parametrize(
    ("version", "is_used"), [("v0.26.0", False), ("v0.31.1", False), ("v0.31.2", True), ("0.35.1+ds1", True)]
)
async def test_a_release_with_known_escapes_from_its_sandbox_is_not_used(tmp_path, monkeypatch, version, is_used):
    for name in ("buildkitd", "buildctl"):
        (tmp_path / name).write_text(f"#!/bin/sh\necho buildkitd github.com/moby/buildkit {version} abc\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("SEXTANT_BUILDER", raising=False)
    daemon = SimpleNamespace(directory=tmp_path, metadata=SimpleNamespace(images=SimpleNamespace(find=lambda _: None)))
    assert await programs.Programs(daemon).is_at_hand() == is_used


async def test_the_pull_names_the_digest_and_a_new_login_is_tried_at_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("SEXTANT_BUILDER", raising=False)
    pull = AsyncMock(side_effect=UnavailableError("too many requests"))
    daemon = SimpleNamespace(
        directory=tmp_path,
        clock=SystemClock(),
        metadata=SimpleNamespace(images=SimpleNamespace(find=lambda _: None, all=list)),
        plugin=lambda _: SimpleNamespace(pull=pull),
    )
    search = programs.Programs(daemon)
    login = {"https://index.docker.io/v1/": {"auth": base64.b64encode(b"ann:secret").decode()}}
    for auths in ({}, {}, login, login):
        (tmp_path / "config.json").write_text(json.dumps({"auths": auths}))
        with pytest.raises(programs.NoBuildKitError, match="too many requests"):
            await search.obtain()
    name = f"{programs.IMAGE}@{programs.DIGEST}"
    sent = [call.args[:2] for call in pull.call_args_list]
    assert sent == [(name, {}), (name, {"username": "ann", "password": "secret"})]


@pytest.mark.skipif(not shutil.which("ssh"), reason="ssh is not installed")
def test_git_gets_none_of_the_keys_in_the_users_home(tmp_path):
    environment = {"PATH": process._path_with_keyless_ssh(tmp_path / "bin"), "HOME": "/dev/null"}
    command = ["sh", "-c", "ssh -F /dev/null -G example.invalid"]  # -G only prints the settings
    printed = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
    assert [line for line in printed.splitlines() if line.startswith("identityfile")] == ["identityfile none"]
