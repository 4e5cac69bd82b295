"""``doctor`` finds the settings for pulls in Docker's ``daemon.json``, and imports them."""

import json

import pytest

from sextant._cluster.doctor import fixes
from sextant._cluster.doctor.registries import check_docker_settings
from sextant._shared.images.remote.hosts import PUSH, hosts_of


@pytest.fixture
def daemon_file(tmp_path, monkeypatch):
    monkeypatch.setattr(fixes, "ROOT", tmp_path)
    monkeypatch.setattr(fixes, "is_root", lambda: True)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "etc/docker").mkdir(parents=True)
    return tmp_path / "etc/docker/daemon.json"


def test_mirrors_and_insecure_registries_are_imported(daemon_file):
    assert not list(check_docker_settings())
    settings = {"registry-mirrors": ["https://mirror.test/"], "insecure-registries": ["old.test:5000", "10.0.0.0/8"]}
    daemon_file.write_text(json.dumps(settings | {"debug": True}))
    assert [finding.fix.apply() for finding in check_docker_settings() if finding.fix] == [True, True]
    directories = [daemon_file.with_name("certs.d")]
    mirror, hub = hosts_of("docker.io", directories, plain_http=False)
    assert (mirror.origin, mirror.skip_verify, PUSH in mirror.capabilities) == ("https://mirror.test", False, False)
    assert hub.serves("docker.io")
    (old,) = hosts_of("old.test:5000", directories, plain_http=False)
    assert (old.origin, old.may_use_tls) == ("http://old.test:5000", True)
    assert [finding.value for finding in check_docker_settings() if not finding.is_well] == ["10.0.0.0/8"]


def test_proxies_are_named_without_their_passwords(daemon_file, monkeypatch):
    daemon_file.write_text(json.dumps({"proxies": {"https-proxy": "http://me:secret@proxy.test"}}))
    for name in ("HTTPS_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    (finding,) = check_docker_settings()
    assert "export HTTPS_PROXY=" in finding.remedy
    assert "secret" not in repr(finding)
    monkeypatch.setenv("https_proxy", "http://other.test")
    assert [finding.is_well for finding in check_docker_settings()] == [True]


def test_a_malformed_file_is_not_taken_for_an_empty_one(daemon_file):
    daemon_file.write_text('{"registry-mirrors": "x"}')
    assert [(finding.is_well, finding.is_optional) for finding in check_docker_settings()] == [(False, True)]
