"""No command runs apt-get to install a package that the user has not agreed to."""

import sys
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.supervision import apt, preflight
from sextant._shared.kube.client import kubeconfig
from tests.support.terminals import answering

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="these commands need Linux")]

WITH_CONSENT = {
    "dev --once --local-cluster": "dev --once --local-cluster --yes",
    "compose up -d": "compose --yes up -d",
    "docker-host": "docker-host --yes",
}


class InstalledError(BaseException):
    """Raised in place of apt-get."""


@pytest.fixture(autouse=True)
def bare_debian(tmp_path, monkeypatch):
    def install(packages):
        raise InstalledError(" ".join(packages))

    monkeypatch.setattr(preflight, "find_program", lambda _name: "")
    monkeypatch.setattr(preflight, "_installable", lambda wanted: list(wanted.values()))
    monkeypatch.setattr(apt, "install", install)
    monkeypatch.setattr(
        "sextant._tools.project.deploying.target.start_cluster", lambda _layout: pytest.fail("it went on")
    )
    monkeypatch.setattr("sextant._tools.compose.link.starting._SOCKET_PATH_BYTES", 999)
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/compose.yaml").write_text("services: {web: {image: app}}")
    monkeypatch.chdir(tmp_path / "shop")


@pytest.mark.parametrize("command", WITH_CONSENT)
def test_a_script_is_refused_until_it_agrees(cli, command):
    refused = cli(*command.split())
    assert refused.code
    assert "whether apt-get may install runc, nftables, iproute2" in refused.err
    assert "--yes" in refused.err
    with pytest.raises(InstalledError, match="runc"):
        cli(*WITH_CONSENT[command].split())


@pytest.mark.parametrize("command", WITH_CONSENT)
def test_a_person_is_asked(cli, command):
    with answering("n"):
        assert cli(*command.split()).code == 130
    with answering("y"), pytest.raises(InstalledError):
        cli(*command.split())


def test_a_builder_is_not_installed_unasked(cluster, kube, tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._tools.project.pipeline.release_builder.find_builder", AsyncMock(return_value=None))
    (tmp_path / "shop/compose.yaml").unlink()
    (tmp_path / "shop/Dockerfile").write_text("FROM scratch\nEXPOSE 80\n")
    context = kubeconfig.load([cluster.kubeconfig]).current_context
    refused = kube("dev", "--once", "--allow-context", context, "--registry", "registry.invalid/shop")
    assert (refused.code, "whether apt-get may install buildah" in refused.err) == (2, True), refused.err
