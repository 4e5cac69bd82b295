"""Many proxies on one server: what they share, and what concerns one of them alone."""

import gc

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Peer
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.identity import Authenticator
from sextant._systems.mesh.ca.issuer import Issuer
from sextant._systems.mesh.debug.dumps import sync_status
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.sources.files import apply, configs_of
from sextant._systems.mesh.xds.discovery_server import CLIENTS_A_TURN, Client, Discovery
from sextant._systems.mesh.xds.messages import SCHEMA
from sextant._systems.mesh.xds.planning import NO_NAMES, NOTHING, Interest, Planner
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, Resource, snapshot_of
from tests.support.meshes import obj, world_of
from tests.support.waits import until
from tests.support.xds_client import RESPONSES, endpoints, listener


class Proxy:
    """A call without a connection, of the pod ``name``."""

    peer, clock, pending, is_done, metadata = Peer("127.0.0.1:1"), SystemClock(), 0, False, ()

    def __init__(self, discovery, name="app", *, is_delta=True):
        self.node = {"id": f"sidecar~10.0.0.1~{name}.default~cluster.local"}
        self.is_delta, self.responses = is_delta, []
        self.client = Client(discovery, "", is_delta, self)

    def send_framed(self, data):
        self.responses.append(RESPONSES["Delta" if self.is_delta else "State"].decode(data[5:]))

    def send(self, type_url, **fields):
        schema = SCHEMA["DeltaDiscoveryRequest" if self.is_delta else "DiscoveryRequest"]
        self.client.on_message(schema.encode({"node": self.node, "type_url": type_url, **fields}))
        return self

    async def subscribe(self, type_url, **fields):
        self.send(type_url, **fields)
        await until(lambda: self.client.group is not None)
        return self

    def answer(self, error=""):
        last = self.responses[-1]
        self.send(
            last["type_url"], response_nonce=last["nonce"], **({"error_detail": {"message": error}} if error else {})
        )

    @property
    def last(self):
        return sorted(one.get("resource", one)["value"].decode() for one in self.responses[-1]["resources"])


@pytest.mark.parametrize("is_delta", [True, False])
async def test_a_nack_concerns_only_the_proxy_that_sent_it(is_delta):
    discovery = Discovery(refused=lambda refusal: None)
    discovery.set([listener("a", "1"), listener("b", "1")])
    async with running({"discovery": discovery}):
        picky, other = [await Proxy(discovery, is_delta=is_delta).subscribe(LISTENER) for _ in range(2)]
        for proxy in (picky, other):
            proxy.answer()
        discovery.set([listener("a", "2"), listener("b", "1")])
        await until(lambda: len(other.responses) == 2)
        picky.answer("a: unknown filter")
        other.answer()
        newcomer = await Proxy(discovery, is_delta=is_delta).subscribe(LISTENER)
        assert (len(other.responses), newcomer.last) == (2, ["a 2", "b 1"])
        assert discovery.groups[""].reasons == picky.client.rejected == {listener("a", "2"): "a: unknown filter"}
        status = [sync_status(proxy.client, discovery.groups[""], "") for proxy in (picky, other)]
        assert [(one["states"]["LDS"], one["errors"]) for one in status] == [
            ("ERROR", ["Listener a: a: unknown filter"]),
            ("SYNCED", []),
        ]

        picky.answer()
        discovery.set([listener("a", "2"), listener("b", "2")])
        await until(lambda: len(other.responses) == 3)
        assert picky.last == (["b 2"] if is_delta else ["a 1", "b 2"])

        picky.answer()
        discovery.set([listener("a", "3"), listener("b", "2")])
        await until(lambda: "a 3" in picky.last)
        assert (picky.client.rejected, discovery.rejecting) == ({}, {})


@pytest.mark.parametrize("is_delta", [True, False])
async def test_a_listener_that_lacked_a_cluster_is_sent_again_once_that_exists(is_delta):
    discovery = Discovery(refused=lambda refusal: None)
    discovery.set([listener("a", "1")])
    async with running({"discovery": discovery}):
        proxy = await Proxy(discovery, is_delta=is_delta).subscribe(LISTENER)
        proxy.answer()
        discovery.set([listener("a", "2")])
        await until(lambda: proxy.last == ["a 2"])
        proxy.answer("route: unknown cluster 'judge'")
        proxy.answer()
        count = len(proxy.responses)
        discovery.set([listener("a", "2"), Resource(CLUSTER, "other", b"")])
        await until(lambda: discovery.is_settled)
        assert (len(proxy.responses), len(proxy.client.rejected)) == (count, 1)
        discovery.set([listener("a", "2"), Resource(CLUSTER, "judge", b"")])
        await until(lambda: len(proxy.responses) > count)
        assert (proxy.last, discovery.rejecting) == (["a 2"], {})


async def test_proxies_in_equal_states_share_them_however_they_got_there():
    discovery, names = Discovery(), [f"service-{number}" for number in range(50)]
    discovery.set([*map(endpoints, names), endpoints("unwanted")])
    versions = [{"key": name, "value": endpoints(name).version} for name in names]
    async with running({"discovery": discovery}):
        proxies = [
            await Proxy(discovery).subscribe(ENDPOINTS, resource_names_subscribe=order, initial_resource_versions=has)
            for order, has in ((names, []), (names[::-1], versions), (names, versions[:7]))
        ]
    subscriptions = [proxy.client.exchange.subscriptions[ENDPOINTS] for proxy in proxies]
    assert len({(id(one.known), id(one.interest.names)) for one in subscriptions}) == 1


@pytest.mark.slow
def test_cached_responses_go_with_their_collection():
    planner = Planner()
    for turn in range(20):
        wanted = snapshot_of([listener("a", str(turn))])[LISTENER]
        plans = [
            planner.delta(LISTENER, Interest(True, NO_NAMES), NOTHING, wanted, NO_NAMES, may_remove=True) for _ in "ab"
        ]
        assert plans[0] is plans[1]
    gc.collect()
    assert len(planner._plans) == 1


@pytest.mark.slow
async def test_a_push_overtakes_a_reconnect_storm():
    discovery = Discovery()
    discovery.set([listener("a", "1")])
    async with running({"discovery": discovery}):
        connected = [Proxy(discovery).send(LISTENER) for _ in range(2 * CLIENTS_A_TURN)]
        await until(lambda: all(proxy.responses for proxy in connected))
        for proxy in connected:
            proxy.answer()
        storm = [Proxy(discovery).send(LISTENER) for _ in range(500)]
        discovery.set([listener("a", "2")])
        while any(len(proxy.responses) < 2 for proxy in connected):
            await SystemClock().sleep(0)
        assert sum(bool(proxy.responses) for proxy in storm) < 10
        await until(lambda: all(proxy.responses for proxy in storm))


async def test_a_pod_or_its_node_moves_its_own_proxy_and_workloads_share_their_clusters(monkeypatch):
    def pod(name, **labels):
        return obj("Pod", f"nodeName: of-{name}", name, labels={"app": "web", **labels})

    world = world_of(obj("Service", "ports: [{name: http, port: 80}]", "api"), *map(pod, "abc"))
    control = PushController(world, Issuer(world, Authority.create("tests", SystemClock().now()), Authenticator()))
    control.is_synced = True
    async with running({"control": control}):
        a, b, c = [(await Proxy(control.discovery, name).subscribe(CLUSTER)).client for name in "abc"]
        assert a.group == b.group == c.group
        looked_at, current = [], control._current
        monkeypatch.setattr(control, "_current", lambda old, node: looked_at.append(node) or current(old, node))
        node = obj("Node", "", "of-b", labels={"topology.kubernetes.io/zone": "z"})
        for change, client in ((pod("a", version="v2"), a), (node, b)):
            apply(world, configs_of([change]))
            control.changed(change["kind"])
            await until(lambda client=client: client.group != c.group)
        assert looked_at == [a.node, b.node]
        assert control.discovery.groups[a.group].served[CLUSTER] is control.discovery.groups[c.group].served[CLUSTER]


async def test_a_proxy_that_connects_while_nodes_briefly_do_not_matter_gets_its_node():
    local = obj("Service", "internalTrafficPolicy: Local, ports: [{name: http, port: 80}]", "api")
    world = world_of(local, obj("Pod", "nodeName: one", "app"))
    control = PushController(world, Issuer(world, Authority.create("tests", SystemClock().now()), Authenticator()))
    control.is_synced = True
    async with running({"control": control}):
        control.changed()
        await until(lambda: control.is_settled)
        world.remove(("Service", "default", "api"))
        client = (await Proxy(control.discovery).subscribe(CLUSTER)).client
        apply(world, configs_of([local]))
        control.changed()
        await until(lambda: control.workloads[client.group].labels.get("kubernetes.io/hostname") == "one")
