"""Signing in as kubectl does: credential plug-ins, and who may run them."""

import asyncio
import os
import sys
from dataclasses import replace

import orjson
import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.children.reaper import parents
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import exec_plugin, kubeconfig
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.exec_plugin import ExecPluginError
from sextant._shared.wire.http.messages import Response, UpgradeRefusedError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.errors import explain
from sextant._tools.cli.kubectl import session
from sextant._tools.cli.options import Connection
from sextant._tools.console.web.config import ConsoleConfig
from sextant._tools.console.web.links import request_link
from sextant._tools.console.web.server import ConsoleServer
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import until

V1 = "client.authentication.k8s.io/v1"
SCRIPT = '#!/bin/sh\necho "$KUBERNETES_EXEC_INFO" >> "$FOLDER/runs"\ncat "$FOLDER/$1"\n'
BATCH_FILE = '@echo %KUBERNETES_EXEC_INFO% >> "%FOLDER%\\runs"\n@type "%FOLDER%\\%~1"\n'
WAITING = """
import os, time
with open(os.environ["FOLDER"] + "/runs", "w") as runs:
    print(os.getpid(), file=runs)
time.sleep(600)
"""


def python(script):
    return {"command": sys.executable, "args": ["-I", "-S", "-c", script]}


class Setup:
    """A plug-in that prints a file, and a server that refuses the token "old" and echoes other requests."""

    def __init__(self, folder):
        self.folder, self.file, self.clients, self.cluster = folder, folder / "config", [], {}
        (folder / "plugin").write_text(SCRIPT)
        (folder / "plugin").chmod(0o700)
        (folder / "plugin.cmd").write_text(BATCH_FILE)
        (folder / "runs").touch()
        self.prints(token="first")

    async def serve(self, request):
        token = request.headers.get("authorization").removeprefix("Bearer ")
        return Response(401 if token == "old" else 200, [], orjson.dumps({"token": token, "path": request.path}))

    def prints(self, version=V1, **status):
        (self.folder / "reply").write_bytes(
            orjson.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status})
        )

    def runs(self):
        return [orjson.loads(line) for line in (self.folder / "runs").read_bytes().splitlines()]

    def config(self, **overrides):
        plugin = {"apiVersion": V1, "command": "./plugin", "args": ["reply"], "interactiveMode": "Never"}
        plugin |= {"env": [{"name": "FOLDER", "value": str(self.folder)}], **overrides}
        contexts = {"x": {"cluster": "c", "user": "u"}}
        kubeconfig.write(self.file, kubeconfig.Kubeconfig({"c": self.cluster}, {"u": {"exec": plugin}}, contexts, "x"))
        return session.client_config(Connection(kubeconfig=self.file))

    def client(self, config=None, clock=None):
        self.clients.append(connect(config or self.config(), clock=clock))
        return self.clients[-1]


@pytest.fixture
async def setup(tmp_path):
    made, pki = Setup(tmp_path), ClusterPKI(tmp_path / "pki", SystemClock())
    pki.ensure()
    pair = pki.server()
    server = HttpServer(made.serve, [TCPListener(tls=ServerTLS(str(pair.certificate), str(pair.key)))])
    async with running({"server": server}):
        url = f"https://127.0.0.1:{server.addresses[0][1]}/k8s/clusters/c-1/"
        made.cluster = {"server": url, "certificate-authority": str(pki.ca_file), "tls-server-name": "kubernetes"}
        yield made
        for client in made.clients:
            await client.close()


async def test_requests_share_a_token_until_it_expires(setup):
    clock = VirtualClock()
    setup.prints(token="first", expirationTimestamp=rfc3339(clock.now() + 60))
    client = setup.client(clock=clock)
    replies = await asyncio.gather(*(client.call("GET", "/api") for _ in range(3)))
    setup.prints(token="second")
    assert [*replies, await client.call("GET", "/api")] == [{"token": "first", "path": "/k8s/clusters/c-1/api"}] * 4
    assert setup.runs() == [{"kind": "ExecCredential", "apiVersion": V1, "spec": {"interactive": False}}]
    await clock.advance(61)
    assert (await client.call("GET", "/api"))["token"] == "second"


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["request", "stream", "websocket"])
async def test_a_refused_token_is_renewed_once(setup, verb):
    setup.prints(token="old")
    client = setup.client()
    with pytest.raises(StatusError, match="old"):
        await client.call("GET", "/")
    setup.prints(token="new")
    if verb == "websocket":
        with pytest.raises(UpgradeRefusedError, match="200"):
            await client.websocket("/")
    else:
        assert (await getattr(client, verb)("GET", "/")).status == 200
    assert len(setup.runs()) == 3


@pytest.mark.slow
async def test_a_new_client_certificate_gets_new_connections(setup):
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster:
        own = kubeconfig.load_file(cluster.kubeconfig)
        [setup.cluster], admin = own.clusters.values(), own.client_config()
        client = setup.client()
        with pytest.raises(StatusError, match="Unauthorized"):
            await client.call("GET", "/api/v1/namespaces")
        setup.prints(clientCertificateData=admin.cert_data.decode(), clientKeyData=admin.key_data.decode())
        assert (await client.call("GET", "/api/v1/namespaces"))["items"]


async def test_v1beta1_on_the_path_with_cluster_info(setup, monkeypatch):
    monkeypatch.setenv("PATH", str(setup.folder), prepend=os.pathsep)
    monkeypatch.setattr(exec_plugin, "is_terminal", lambda _: True)
    setup.cluster["extensions"] = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": "a"}}]
    setup.prints(f"{V1}beta1", token="t")
    config = setup.config(apiVersion=f"{V1}beta1", command="plugin", interactiveMode=None, provideClusterInfo=True)
    await setup.client(config).call("GET", "/")
    spec = setup.runs()[0]["spec"]
    assert spec["interactive"]
    assert spec["cluster"].pop("certificate-authority-data")
    assert spec["cluster"] == {"server": config.server, "tls-server-name": "kubernetes", "config": {"audience": "a"}}


@pytest.mark.slow
async def test_failures_name_their_cause_but_no_credential(setup, monkeypatch):
    monkeypatch.setattr(exec_plugin, "is_terminal", lambda _: False)
    monkeypatch.chdir(setup.folder)
    monkeypatch.setenv("PATH", ".", prepend=os.pathsep)
    for overrides, status, said in [
        ({"command": "plugin", "installHint": "Ask Ann."}, {}, "was not found. Ask Ann."),
        ({"command": "./reply"}, {}, "cannot be run"),
        (python("raise SystemExit(1)"), {}, "exit code 1"),
        (python("print('{hunter2')"), {}, "neither JSON nor YAML"),
        ({"interactiveMode": "Always"}, {}, "not a terminal"),
        ({}, {}, "neither a token nor a certificate"),
        ({}, {"token": "hunter2\n"}, "invalid in a header"),
        ({}, {"token": "hunter2", "version": f"{V1}beta1"}, "is configured for"),
        ({}, {"clientKeyData": "hunter2"}, "not both"),
        ({}, {"clientKeyData": "hunter2", "clientCertificateData": "c"}, "unusable certificate"),
    ]:
        setup.prints(**status)
        with pytest.raises(ExecPluginError, match=said) as caught:
            await setup.client(setup.config(**overrides)).call("GET", "/")
        assert explain(caught.value).startswith("error: cannot sign in: ")
        assert "hunter2" not in str(caught.value)
    for overrides in ({"apiVersion": f"{V1}alpha1"}, {"interactiveMode": None}, {"command": ""}, {"args": "a"}):
        with pytest.raises(kubeconfig.KubeconfigError, match=next(iter(overrides))):
            setup.config(**overrides)


@pytest.mark.slow
async def test_closing_ends_a_plugin_that_waits(setup):
    client = setup.client(setup.config(**python(WAITING)))
    request = asyncio.create_task(client.call("GET", "/"))
    while not setup.runs():
        await SystemClock().sleep(0.01)
    request.cancel()
    await client.close()
    await until(lambda: setup.runs()[0] not in parents())


async def test_a_plugin_that_hangs_without_a_terminal_is_killed(setup):
    clock = VirtualClock()
    client = setup.client(setup.config(**python(WAITING)), clock)
    request = asyncio.create_task(client.call("GET", "/"))
    while not setup.runs():
        await SystemClock().sleep(0.01)
    await clock.advance(15 * 60)
    with pytest.raises(ExecPluginError, match="did not finish in 15 minutes"):
        await request
    await until(lambda: setup.runs()[0] not in parents())


async def test_it_does_not_run_beside_another_credential_or_without_tls(setup):
    plain = HttpServer(setup.serve, [TCPListener()])
    async with running({"plain": plain}):
        for change in ({"token": "own"}, {"server": f"http://127.0.0.1:{plain.addresses[0][1]}"}):
            await setup.client(replace(setup.config(), **change)).call("GET", "/")
    assert setup.runs() == []


async def test_only_a_kubeconfig_that_the_user_chose_runs_a_program(setup, monkeypatch):
    setup.file = Layout(setup.folder).kubeconfig
    config = setup.config()
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setenv("HOME", str(setup.folder))
    monkeypatch.setattr(session, "default_data_dir", lambda: setup.folder)
    for read in (lambda: kubeconfig.load_client_config([setup.file]), lambda: session.client_config(Connection())):
        with pytest.raises(kubeconfig.KubeconfigError, match="runs no program"):
            read()
    console = ConsoleServer(ConsoleConfig(directory=str(setup.folder)))
    async with running({"console": console}):
        with pytest.raises(StatusError, match="runs no credential plug-in"):
            await request_link(setup.folder, int(console.url.rpartition(":")[2]), config)
    assert setup.runs() == []
