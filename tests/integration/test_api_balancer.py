"""The API balancer in front of two API servers on one store, each behind a network that can fail."""

import asyncio
from contextlib import AsyncExitStack
from types import SimpleNamespace

import msgspec
import pytest

from sextant._cluster.balancer import component, servers
from sextant._cluster.balancer.component import ApiBalancer, BalancerConfig
from sextant._cluster.balancer.kubeconfigs import redirect_worker
from sextant._cluster.balancer.servers import ServerList
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, SupervisorLock
from sextant._cluster.systems import chosen
from sextant._cluster.wiring.identity import write_kubeconfig
from sextant._cluster.wiring.join import connected
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.endpoint import client_for, connect
from sextant._shared.kube.client.kubeconfig import load_file, single_user, write
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver import store_health
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.testkit.ports import free_port
from tests.support.faulty_network import proxy_to
from tests.support.waits import becomes, until

CLOCK = SystemClock()


class Member:
    """A server's view of the store. Without ``has_quorum``, reads hang as on an etcd member that is cut off."""

    def __init__(self, engine):
        self._engine = engine
        self.has_quorum = asyncio.Event()
        self.has_quorum.set()

    def __getattr__(self, name):
        return getattr(self._engine, name)

    async def range(self, request):
        await self.has_quorum.wait()
        return await self._engine.range(request)


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    for module, name, seconds in (
        (component, "CHECK_INTERVAL_SECONDS", 0.05),
        (component, "CHECK_TIMEOUT_SECONDS", 0.5),
        (servers, "DRAIN_SECONDS", 0.1),
        (store_health, "INTERVAL_SECONDS", 0.05),
        (store_health, "TIMEOUT_SECONDS", 0.5),
    ):
        monkeypatch.setattr(module, name, seconds)
    pki, engine = ClusterPKI(tmp_path / "pki", CLOCK), local_engine(tmp_path / "store", CLOCK)
    pair, kubeconfig = pki.server(), tmp_path / "kubeconfig"
    write_kubeconfig(kubeconfig, f"https://127.0.0.1:{free_port()}", pki.ca_file, pki.node("n1"), "node")
    found = SimpleNamespace(networks=[], members=[], state=tmp_path / "servers.json")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(running({"store": engine}))
        for _ in range(2):
            port, member = free_port(), Member(engine)
            network = await stack.enter_async_context(proxy_to(f"127.0.0.1:{port}"))
            listener = TCPListener("127.0.0.1", port, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))
            core = ApiServerConfig([listener], shared_store=True)
            server = CompleteApiServer(ServerConfig(core, FeaturesConfig(pki)), member)
            await stack.enter_async_context(running({"apiserver": server}))
            stack.callback(member.has_quorum.set)
            stack.callback(network.pass_on)
            found.networks.append(network)
            found.members.append(member)
        found.admin = client_for(server, "admin", ("system:masters",))
        write_kubeconfig(
            tmp_path / "admin", load_file(kubeconfig).client_config().server, pki.ca_file, pki.admin(), "a"
        )
        found.client = connect(load_file(tmp_path / "admin").client_config())
        stack.push_async_callback(found.client.close)
        found.config = BalancerConfig(str(kubeconfig), (found.networks[0].address,), str(found.state))
        # EndpointSlices may not name loopback, so the second server is one that the balancer learned earlier.
        found.state.write_text(f'{{"version": 1, "listed": ["{found.networks[1].address}"], "former": []}}')
        yield found


def refuse(cluster):
    cluster.networks[0].is_refusing = True
    cluster.networks[0].cut()


def partition(cluster):
    cluster.networks[0].swallow()


def lose_quorum(cluster):
    cluster.members[0].has_quorum.clear()


@pytest.mark.parametrize("fault", [refuse, partition, lose_quorum])
@pytest.mark.long(but_every=3)
async def test_a_watch_resumes_on_another_server(cluster, fault, caplog):
    async with running({"balancer": ApiBalancer(cluster.config)}), asyncio.TaskGroup() as group:
        informer = SharedInformer(cluster.client, CONFIGMAPS, namespace="default")
        watching = group.create_task(informer.run())
        await informer.wait_synced()
        caplog.clear()
        fault(cluster)
        await until(lambda: "list or watch failed" in caplog.text)
        await cluster.admin.create(CONFIGMAPS, {"metadata": {"name": "after"}}, "default")
        await until(lambda: informer.lister.get("after", "default"))
        large = {"metadata": {"name": "large"}, "data": {"text": "x" * 900_000}}
        assert (await cluster.client.create(CONFIGMAPS, large, "default"))["data"] == large["data"]
        watching.cancel()


async def test_it_starts_while_the_first_server_is_dead(cluster, caplog):
    partition(cluster)
    async with running({"balancer": ApiBalancer(cluster.config)}):
        await until(lambda: f"{cluster.networks[0].address} is unhealthy" in caplog.text)
        assert (await cluster.client.request("GET", "/readyz/etcd")).body == b"ok"


async def test_connections_stay_while_no_server_is_healthy(cluster, caplog):
    for member in cluster.members:
        member.has_quorum.clear()
    await becomes(lambda: caplog.text.count("the store does not answer"), 2)
    async with running({"balancer": ApiBalancer(cluster.config)}):
        assert (await cluster.client.request("GET", "/livez")).body == b"ok"
        await CLOCK.sleep(0.4)
        assert "closing" not in caplog.text


def test_former_servers_are_kept_as_a_last_resort():
    known = ServerList(["first:1"], ["a:1", "b:1"])
    assert known.update({"b:1", "c:1"})
    assert not known.update(set())
    assert known.candidates() == ["first:1", "b:1", "c:1", "a:1"]
    known.record("first:1", 0.0, is_healthy=False)
    known.record("c:1", 0.0, is_healthy=True)
    assert known.candidates() == ["c:1", "b:1", "a:1", "first:1"]
    assert "a:1" not in known.to_check()
    assert [known.should_drain("first:1", now) for now in (1.0, 2.0)] == [False, True]
    known.record("c:1", 3.0, is_healthy=False)
    assert "a:1" in known.to_check()
    assert not known.should_drain("first:1", 9.0)


def test_only_ready_addresses_are_learned():
    endpoints = [{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.2"], "conditions": {"ready": False}}]
    slices = [
        {"ports": [{"port": 6443}], "endpoints": endpoints},
        {"ports": [{"port": 7443}], "endpoints": [{"addresses": ["2001:db8::1"]}, {"addresses": ["api.example"]}]},
        {"ports": None, "endpoints": None},
    ]
    assert servers.addresses_in(slices) == {"192.0.2.1:6443", "[2001:db8::1]:7443"}


@pytest.mark.parametrize(
    ("url", "given", "complaint"),
    [
        ("https://192.0.2.1:6443", ("192.0.2.2:6443",), "want the loopback address"),
        ("https://127.0.0.1:6444", ("192.0.2.2",), "want HOST:PORT"),
        ("https://127.0.0.1:6444", (), "knows no API server"),
    ],
)
def test_unusable_settings_are_refused(tmp_path, url, given, complaint):
    write(tmp_path / "kubeconfig", single_user(url, "user", b"", b"", b""))
    (tmp_path / "state").write_text("damaged")
    with pytest.raises(ConfigError, match=complaint):
        ApiBalancer(BalancerConfig(str(tmp_path / "kubeconfig"), given, str(tmp_path / "state")))


def test_a_worker_uses_the_balancer_only_under_its_supervisor(tmp_path):
    layout, settings = Layout(tmp_path).create(), ClusterSettings(joined="https://192.0.2.1:6443")
    write(layout.kubeconfig, single_user("https://127.0.0.1:6444", "node", b"", b"", b""))
    redirect_worker(layout, settings)
    assert load_file(layout.kubeconfig).client_config().server == settings.joined
    assert SupervisorLock(layout.supervisor_lock).acquire()
    redirect_worker(layout, settings)
    assert load_file(layout.kubeconfig).client_config().server == "https://127.0.0.1:6444"
    assert [system.name for system in chosen(settings)] == ["api-balancer", "node-listeners", "node"]
    assert "api-balancer" not in [system.name for system in chosen(ClusterSettings())]


async def test_a_clusters_own_servers_are_reached_without_the_proxy(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{free_port()}")
    for name in ("NO_PROXY", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("sextant._shared.wire.http.proxies.is_loopback", lambda _: False)
    balancer = component.ApiBalancer(msgspec.structs.replace(cluster.config, direct=True))
    async with running({"balancer": balancer}), connected(load_file(tmp_path / "admin").client_config()) as client:
        assert (await client.request("GET", "/version")).status == 200
