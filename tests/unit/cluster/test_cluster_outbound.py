"""Proxy and CA variables: saved with the cluster, and used by its clients."""

import asyncio
import base64
import json
import logging
import os
import socket
from pathlib import Path
from unittest import mock
from unittest.mock import Mock

import pytest
from cryptography import x509

from sextant._cluster import outbound
from sextant._cluster.addons.pipelines.controller import FACTORY as PIPELINES
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS
from sextant._cluster.ha import programs
from sextant._cluster.images import open_build_cache
from sextant._cluster.layout import Layout
from sextant._cluster.supervision import systemd
from sextant._cluster.supervision.process_status import load_states
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import UnavailableError
from sextant._shared.images.local import pull_image
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.kube.client.resources import PODS, SECRETS, SERVICEACCOUNTS
from sextant._shared.wire.oidc import RemoteKeySet
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._tools.cli.commands.service import service
from sextant._tools.cli.main import cli
from sextant._tools.simulation.cluster import Cluster as InProcessCluster
from sextant._tools.simulation.cluster import ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.certificates import Authority
from tests.support.cli_runner import CliRunner
from tests.support.clusters import Cluster
from tests.support.demos import assert_shown
from tests.support.pipelines import TASK, create
from tests.support.registry_mocks import basic, mock_registry, relay
from tests.support.waits import becomes

PROXY = "http://ci:sesame@127.0.0.1:3128"


@pytest.fixture(autouse=True)
def plain_environment():
    with mock.patch.dict(os.environ):
        for name in list(os.environ):
            if name.upper().endswith("_PROXY") or name.startswith(("SSL_CERT_", "PIP_CERT", "GIT_SSL_")):
                del os.environ[name]
        yield


@pytest.fixture
def install(tmp_path, monkeypatch):
    (tmp_path / "systemctl").write_text("#!/bin/sh\n")
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setattr(systemd, "unit_path", lambda name, **_: tmp_path / f"{name}.service")
    words = ["install", "--data-dir", str(tmp_path / "data")]
    return lambda **variables: CliRunner().invoke(service, words, env={"PATH": str(tmp_path), **variables})


def saved(root):
    return json.loads((root / "data/outbound.json").read_text())


def test_variables_are_saved_changed_and_cleared_and_no_password_shows(install, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    said = install(https_proxy=PROXY, NO_PROXY=".corp", SSL_CERT_FILE="ca.pem").output
    variables = {"HTTPS_PROXY": PROXY, "NO_PROXY": ".corp", "SSL_CERT_FILE": str(tmp_path / "ca.pem")}
    assert saved(tmp_path) == {"version": 1, "variables": variables}
    assert (tmp_path / "data/outbound.json").stat().st_mode & 0o777 == 0o600
    assert "holds no readable certificate" in said
    said += install(NO_PROXY="*", SSL_CERT_FILE="").output
    assert saved(tmp_path)["variables"] == {"HTTPS_PROXY": PROXY, "NO_PROXY": "*"}
    assert "using the saved HTTPS_PROXY=http://***@127.0.0.1:3128" in said
    for invalid in ("ftp://ci:sesame@proxy", "http://ci:sesame/x@proxy:3128"):
        refusal = install(HTTPS_PROXY=invalid).output
        assert ("is not saved" in refusal, saved(tmp_path)["variables"]["HTTPS_PROXY"]) == (True, PROXY)
        said += refusal
    assert "sesame" not in said + (tmp_path / "sextant.service").read_text()
    assert "cleared the cluster's HTTPS_PROXY" in install(HTTPS_PROXY="").output


def test_builds_use_the_saved_variables(install, tmp_path):
    authority, layout = Authority(tmp_path), Layout(tmp_path / "data").create()
    install(HTTPS_PROXY=PROXY, SSL_CERT_FILE=authority.ca_file, SSL_CERT_DIR=str(tmp_path / "absent"))
    open_build_cache(layout, Access(), print)
    assert os.environ["HTTPS_PROXY"] == PROXY
    assert Path(os.environ["PIP_CERT"]).read_bytes() == authority.cert


@pytest.mark.ci
@pytest.mark.root
def test_every_system_starts_with_the_saved_variables_and_bypasses_the_proxy_for_the_cluster(install, tmp_path):
    (tmp_path / "trust").mkdir()
    cluster, authority = Cluster(tmp_path), Authority(tmp_path / "trust")
    install(HTTPS_PROXY=PROXY, NO_PROXY=".corp", SSL_CERT_FILE=authority.ca_file)
    try:
        cluster.start("--only", "pipelines", "--port", str(free_port()))
        pids = {state.name: state.pid for state in load_states(Layout(cluster.data_dir).parts_file)}
        for part in ("control-plane", "pipelines"):
            process = Path(f"/proc/{pids[part]}")
            variables = dict(pair.split("=", 1) for pair in (process / "environ").read_text().split("\0") if pair)
            assert (variables["HTTPS_PROXY"], variables["https_proxy"]) == (PROXY, PROXY)
            assert {".corp", ".svc", ".cluster.local", "10.96.0.0/16"} <= set(variables["NO_PROXY"].split(","))
            assert Path(f"{process}/root{variables['SSL_CERT_FILE']}").read_bytes() == authority.cert
        os.environ["HTTPS_PROXY"] = ""
        assert "keeps its proxy and CA variables" in cluster.sextant("up", "--detach", timeout=100).err
        assert saved(tmp_path)["variables"]["NO_PROXY"] == ".corp"
        assert "sesame" not in cluster.logs()
    finally:
        cluster.stop()


@pytest.fixture
async def refusing_proxy():
    """The request lines that a proxy in ``HTTPS_PROXY`` has refused."""
    lines = []

    async def refuse(reader, writer):
        lines.append((await reader.readuntil(b"\r\n\r\n")).decode().partition(" HTTP")[0])
        writer.write(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        os.environ["HTTPS_PROXY"] = f"http://ci:sesame@127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield lines


async def test_oidc_discovery_goes_through_the_proxy(refusing_proxy, monkeypatch):
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", mock.AsyncMock(side_effect=OSError("no DNS")))
    tls = ClientTLS(insecure=True)
    await RemoteKeySet("https://issuer.test", tls, SystemClock(), logging.getLogger(__name__)).no_older_than(0)
    assert refusing_proxy == ["CONNECT issuer.test:443"]


async def test_a_pull_that_cannot_connect_says_whose_settings_count(refusing_proxy, tmp_path):
    transfer = Transfer(Mock(), ContentStore(tmp_path), host_platform(), SystemClock(), ())
    with pytest.raises(UnavailableError, match=r"403.*the node's own HTTPS_PROXY.* has a proxy") as failure:
        await transfer.pull("registry.test/app:1", {})
    assert (refusing_proxy[0], "sesame" in str(failure.value)) == ("CONNECT registry.test:443", False)


@pytest.mark.slow
async def test_a_pull_succeeds_through_a_proxy_with_a_login_and_a_companys_ca(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("registry", names=(x509.DNSName("registry.test"),))
    (both := tmp_path / "registry.pem").write_bytes(pair.cert + pair.key)
    async with (
        mock_registry("me:secret", ServerTLS(str(both), str(both))) as registry,
        relay(registry.host, is_proxy=True) as (proxy, sent),
    ):
        image, registry.url = registry.add_image(), "https://registry.test"
        os.environ.update(HTTPS_PROXY=f"http://ci:sesame@{proxy}", SSL_CERT_FILE=authority.ca_file)
        access = Access({"registry.test": Credentials("me", "secret")}, hosts_directories=())
        async with access.open(parse_reference("registry.test/app:1")) as repository:
            pulled = await pull_image(repository, ContentStore(tmp_path / "content"), host_platform())
    assert pulled.top.digest == image["digest"]
    assert sent.startswith(b"CONNECT registry.test:443 ")
    assert (basic("ci:sesame").encode() in sent, basic("me:secret").encode() in sent) == (True, False)
    assert {request.headers.get("proxy-authorization") for request in registry.requests} == {""}


@pytest.mark.parametrize("login", ["ci:sesame/x", "ci:sesame#x", "sesame:1?x", "ci:[sesame]/"])
async def test_a_malformed_proxy_url_shows_no_password_and_leaves_the_saved_one(install, tmp_path, login):
    install(HTTPS_PROXY=PROXY)
    os.environ["HTTPS_PROXY"] = f"http://{login}@127.0.0.1:1"
    assert outbound.effective(Layout(tmp_path / "data")) == {"HTTPS_PROXY": PROXY}
    transfer = Transfer(Mock(), ContentStore(tmp_path), host_platform(), SystemClock(), ())
    with pytest.raises(UnavailableError, match="percent-encoded password") as failure:
        await transfer.pull("registry.test/app:1", {})
    assert "sesame" not in str(failure.value)


def test_etcd_reaches_its_peers_without_the_proxy():
    os.environ.update(HTTPS_PROXY=PROXY, https_proxy=PROXY)
    assert PROXY not in programs._environment().values()


def test_the_doctor_connects_to_the_saved_proxy(install, tmp_path):
    def row():
        output = CliRunner().invoke(cli, ["doctor", "--data-dir", str(tmp_path / "data")]).output
        assert "sesame" not in output
        return " ".join(word for line in output.splitlines() if "HTTPS_PROXY" in line for word in line.split())

    assert row() == ""
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        address = f"127.0.0.1:{proxy.getsockname()[1]}"
        install(HTTPS_PROXY=f"http://ci:sesame@{address}")
        assert row() == f"saved HTTPS_PROXY ok http://***@{address} takes connections"
        shown = row().replace(address, "proxy.example:3128")
        assert_shown("work-behind-a-proxy.md", "sextant doctor | grep HTTPS_PROXY", shown)
    assert row().startswith(f"saved HTTPS_PROXY warning http://***@{address} cannot be reached: Connection refused")


@pytest.mark.slow
async def test_pipeline_steps_get_the_proxy_of_their_controller():
    os.environ["HTTPS_PROXY"] = "http://proxy.test:3128"
    async with InProcessCluster(ClusterOptions((), scheduler=False)) as cluster:
        client = cluster.client()
        endpoint = mock.Mock(spec=["transport"], transport=lambda *_: client.transport)
        async with running({"pipelines": PIPELINES.create(PIPELINES.default_config(), {"apiserver": endpoint})}):
            await create(cluster, SERVICEACCOUNTS, "ci")
            await create(cluster, TASKRUNS, "run", spec={"taskSpec": TASK, "serviceAccountName": "ci"})

            async def count():
                return len((await client.list(PODS))["items"])

            await becomes(count, 1)
            step = (await client.list(PODS))["items"][0]["spec"]["containers"][0]
            names = [source["secretRef"]["name"] for source in step.get("envFrom", ())]
            values = [(await client.get(SECRETS, name, "default"))["data"]["HTTPS_PROXY"] for name in names]
    assert list(map(base64.b64decode, values)) == [b"http://proxy.test:3128"]
