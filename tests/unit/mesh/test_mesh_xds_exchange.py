"""The xDS rules that servers get wrong, each as a transcript on the pure core and over a socket."""

import random
from contextlib import asynccontextmanager, closing

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._systems.mesh.xds.discovery_server import STALL_SECONDS, Discovery, server_limits
from sextant._systems.mesh.xds.exchange import WARMING_SECONDS, Exchange
from sextant._systems.mesh.xds.messages import SCHEMA, Request
from sextant._systems.mesh.xds.planning import Planner
from sextant._systems.mesh.xds.quarantine import Quarantine
from sextant._systems.mesh.xds.resources import (
    CLUSTER,
    ENDPOINTS,
    EXTENSION,
    LISTENER,
    RUNTIME,
    SECRET,
    VIRTUAL_HOST,
    Resource,
    snapshot_of,
)
from tests.support.stalls import ignoring_stalls
from tests.support.xds_client import ADS, RESPONSES, Client, WireClient, cluster, endpoints, listener


@pytest.fixture(params=[Client, WireClient])
def client(request):
    with closing(request.param()) as found:
        yield found


@pytest.fixture(params=[Client, WireClient])
def state_client(request):
    with closing(request.param(is_delta=False)) as found:
        yield found


def test_a_refused_response_is_not_repeated_until_it_changes(client: Client) -> None:
    client.serve(listener("a", "bad"))
    client.ask(LISTENER)
    client.acknowledge(LISTENER, error="a: no such filter")
    assert client.refusals == ["a"]
    assert client.heard() == [("Listener", ["a"], [])]
    client.serve(listener("a", "good"))
    assert client.heard() == [("Listener", ["a"], [])]


def test_a_server_that_has_restarted_does_not_take_away_the_version_before_a_refused_one(client: Client) -> None:
    client.serve(listener("a", "bad"))
    client.ask(LISTENER, has={"a": listener("a", "good").version})
    client.acknowledge(LISTENER, error="a: no such filter")
    assert client.heard() == [("Listener", ["a"], [])]
    client.serve()
    assert client.heard() == [("Listener", [], ["a"])]


def test_a_name_that_stands_in_a_reason_by_chance_is_not_blamed(client: Client) -> None:
    client.serve(listener("80"), listener("8080"))
    client.ask(LISTENER)
    while told := client.heard():
        client.acknowledge(LISTENER, error="invalid weight: 80" if "8080" in told[0][1] else "")
    assert client.refusals == ["8080"]


def test_state_of_the_world_does_not_blame_what_the_client_has_accepted(state_client: Client) -> None:
    state_client.serve(listener("80"), listener("a"))
    state_client.ask(LISTENER)
    state_client.acknowledge(LISTENER)
    state_client.serve(listener("80"), listener("a", "new"))
    state_client.acknowledge(LISTENER, error="a: invalid weight: 80")
    assert state_client.refusals == ["a"]


def test_state_of_the_world_resends_what_is_newly_named_and_ends_an_explicit_wildcard(state_client: Client) -> None:
    state_client.serve(listener("a"))
    state_client.ask(LISTENER)
    state_client.acknowledge(LISTENER, "*", "a")
    assert state_client.heard() == [("Listener", ["a"], [])] * 2
    state_client.acknowledge(LISTENER, "*")
    state_client.acknowledge(LISTENER)
    state_client.serve(listener("a", "new"))
    assert state_client.heard() == []


def test_names_are_subscribed_to_though_the_nonce_is_old(client: Client) -> None:
    client.serve(endpoints("x"), endpoints("y"))
    client.ask(ENDPOINTS, "x")
    client.acknowledge(ENDPOINTS)
    client.heard()
    client.ask(ENDPOINTS, "y", nonce="999")
    assert client.heard() == [("ClusterLoadAssignment", ["y"], [])]


def test_a_client_that_returns_gets_only_what_changed(client: Client) -> None:
    old = {one.name: one.version for one in (cluster("same"), cluster("changed", "old"), cluster("gone"))}
    client.serve(cluster("same"), cluster("changed", "new"), cluster("new"))
    client.ask(CLUSTER, has=old, nonce="of another stream")
    assert client.heard() == [("Cluster", ["changed", "new"], [])]
    client.acknowledge(CLUSTER)
    assert client.heard() == [("Cluster", [], ["gone"])]


def test_an_empty_world_is_answered_all_the_same(client: Client) -> None:
    client.ask(CLUSTER)
    assert client.heard() == [("Cluster", [], [])]


def test_no_names_later_mean_none_not_all(client: Client) -> None:
    client.serve(listener("a"), listener("b"))
    client.ask(LISTENER, "a")
    client.acknowledge(LISTENER)
    client.ask(LISTENER, gone=["a"])
    client.heard()
    client.serve(listener("a", "new"), listener("b", "new"))
    assert client.heard() == []


def test_what_is_asked_for_again_is_sent_again(client: Client) -> None:
    client.serve(endpoints("x"))
    client.ask(ENDPOINTS, "x")
    client.acknowledge(ENDPOINTS)
    client.ask(ENDPOINTS, "x")
    assert client.heard() == [("ClusterLoadAssignment", ["x"], [])] * 2


def test_a_name_that_does_not_exist_is_told_at_once_and_remembered(client: Client) -> None:
    client.ask(ENDPOINTS, "later")
    assert client.heard() == [("ClusterLoadAssignment", [], ["later"])]
    client.acknowledge(ENDPOINTS)
    client.serve(endpoints("later"))
    assert client.heard() == [("ClusterLoadAssignment", ["later"], [])]


def test_a_name_given_up_beside_everything_is_answered(client: Client) -> None:
    client.serve(cluster("a", needs_endpoints=False))
    client.ask(CLUSTER, "*", "a")
    client.acknowledge(CLUSTER)
    client.heard()
    client.ask(CLUSTER, gone=["a"])
    assert client.heard() == [("Cluster", ["a"], [])]


def test_a_changed_cluster_gets_its_endpoints_again(client: Client) -> None:
    client.serve(cluster("a"), endpoints("a"))
    client.ask(CLUSTER)
    client.acknowledge(CLUSTER)
    client.ask(ENDPOINTS, "a")
    client.acknowledge(ENDPOINTS)
    client.heard()
    client.serve(cluster("a", "new"), endpoints("a"))
    assert client.heard() == [("Cluster", ["a"], []), ("ClusterLoadAssignment", ["a"], [])]


def test_listeners_wait_until_new_clusters_have_endpoints_and_old_clusters_go_last(client: Client) -> None:
    client.serve(cluster("old"), endpoints("old"), listener("l", "old"))
    client.ask(CLUSTER)
    client.acknowledge(CLUSTER)
    client.ask(ENDPOINTS, "old")
    client.acknowledge(ENDPOINTS)
    client.ask(LISTENER)
    client.acknowledge(LISTENER)
    client.heard()
    client.serve(cluster("new"), endpoints("new"), listener("l", "new"))
    assert client.heard() == [("Cluster", ["new"], [])]
    client.acknowledge(CLUSTER)
    assert client.heard() == []
    client.ask(ENDPOINTS, "new", gone=["old"])
    assert client.heard() == [("ClusterLoadAssignment", ["new"], [])]
    client.acknowledge(ENDPOINTS)
    assert client.heard() == [("Listener", ["l"], [])]
    client.acknowledge(LISTENER)
    assert client.heard() == [("Cluster", [], ["old"])]


def test_listeners_wait_while_a_cluster_that_returns_is_still_being_removed(client: Client) -> None:
    for type_url in (CLUSTER, LISTENER):
        client.serve(cluster("a", needs_endpoints=False), listener("l", "a"))
        client.ask(type_url)
        client.acknowledge(type_url)
    client.serve(listener("l", "none"))
    client.acknowledge(LISTENER)
    assert client.heard()[-1] == ("Cluster", [], ["a"])
    client.serve(cluster("a", needs_endpoints=False), listener("l", "a"))
    assert client.heard() == []
    client.acknowledge(CLUSTER)
    assert client.heard() == [("Cluster", ["a"], [])]
    client.acknowledge(CLUSTER)
    assert client.heard() == [("Listener", ["l"], [])]


def test_nobody_waits_for_endpoints_for_ever(client: Client) -> None:
    client.ask(CLUSTER)
    client.acknowledge(CLUSTER)
    client.ask(LISTENER)
    client.acknowledge(LISTENER)
    client.heard()
    client.serve(cluster("a"), endpoints("a"), listener("l"))
    client.acknowledge(CLUSTER)
    assert client.heard() == [("Cluster", ["a"], [])]
    client.wait(WARMING_SECONDS)
    assert client.heard() == [("Listener", ["l"], [])]


def test_changes_are_merged_while_a_response_is_not_answered(client: Client) -> None:
    client.ask(LISTENER)
    for number in range(5):
        client.serve(listener("a", str(number)))
    assert client.heard() == [("Listener", [], [])]
    client.acknowledge(LISTENER)
    assert client.heard() == [("Listener", ["a"], [])]
    client.acknowledge(LISTENER)
    assert client.heard() == []


def test_types_may_begin_in_any_order(client: Client) -> None:
    client.serve(cluster("a"), endpoints("a"), listener("l"))
    client.ask(LISTENER)
    client.ask(ENDPOINTS, "a")
    client.ask(CLUSTER)
    assert [kind for kind, _, _ in client.heard()] == ["Listener", "ClusterLoadAssignment", "Cluster"]


def test_large_answers_come_in_parts(client: Client) -> None:
    large = [listener(f"l{number}", "x" * 400_000) for number in range(5)]
    client.serve(*large)
    client.ask(LISTENER)
    client.acknowledge(LISTENER)
    client.acknowledge(LISTENER)
    assert client.heard() == [("Listener", names, []) for names in (["l0", "l1"], ["l2", "l3"], ["l4"])]


def test_clients_in_the_same_state_get_the_same_bytes() -> None:
    planner = Planner()
    snapshot = snapshot_of([listener("a")])
    first, second = (Client(planner) for _ in range(2))
    sent = []
    for one in (first, second):
        one.exchange.changed(snapshot, 0.0)
        sent += one.exchange.received(Request(LISTENER), 0.0)
    assert sent[0] is sent[1]


def test_state_of_the_world_follows_the_names_and_ignores_old_nonces(state_client: Client) -> None:
    state_client.serve(endpoints("x"), endpoints("y"))
    state_client.ask(ENDPOINTS, "x", nonce="of another stream")
    state_client.ask(ENDPOINTS, "x", "y", nonce="0")
    assert state_client.heard() == [("ClusterLoadAssignment", ["x"], [])]
    state_client.acknowledge(ENDPOINTS, "x", "y")
    assert state_client.heard() == [("ClusterLoadAssignment", ["x", "y"], [])]


def test_state_of_the_world_says_by_absence_that_a_cluster_is_gone(state_client: Client) -> None:
    state_client.serve(cluster("a"), cluster("b"))
    state_client.ask(CLUSTER)
    state_client.acknowledge(CLUSTER)
    state_client.serve(cluster("a"))
    assert state_client.heard() == [("Cluster", ["a", "b"], []), ("Cluster", ["a"], [])]


def test_a_refusal_that_names_nothing_is_bisected(client: Client) -> None:
    client.serve(*map(listener, "abcde"))
    client.ask(LISTENER)
    accepted = set()
    while told := client.heard():
        came = told[0][1]
        accepted.update(() if "d" in came else came)
        client.acknowledge(LISTENER, error="invalid" if "d" in came else "")
    assert (client.refusals, accepted) == (["d"], set("abce"))


def test_a_filters_configuration_is_never_removed(client: Client) -> None:
    client.serve(Resource(EXTENSION, "f", b"f"))
    client.ask(EXTENSION, "f")
    client.acknowledge(EXTENSION)
    client.serve()
    assert client.heard() == [("TypedExtensionConfig", ["f"], [])]


def test_a_secret_is_replaced_without_its_listener(client: Client) -> None:
    client.serve(listener("l"), Resource(SECRET, "default", b"old"))
    for type_url, name in ((LISTENER, "*"), (SECRET, "default")):
        client.ask(type_url, name)
        client.acknowledge(type_url)
    client.heard()
    client.serve(listener("l"), Resource(SECRET, "default", b"new"))
    assert client.heard() == [("Secret", ["default"], [])]


def test_what_is_asked_for_on_demand_is_denied_in_so_many_words(client: Client) -> None:
    client.ask(VIRTUAL_HOST, "80/a")
    client.ask(CLUSTER, "a")
    assert client.heard() == [("VirtualHost", ["(80/a)"], ["80/a"]), ("Cluster", [], ["a"])]


def test_a_resource_with_a_time_to_live_gets_heartbeats_under_its_canonical_name(client: Client) -> None:
    client.serve(Resource(RUNTIME, "xdstp://x/r?a=1&b=2", b"r", ttl_seconds=9))
    client.ask(RUNTIME, "xdstp://x/r?b=2&a=1")
    client.acknowledge(RUNTIME)
    client.wait(1)
    assert [came for _, came, _ in client.heard()] == [["xdstp://x/r?a=1&b=2"], ["(xdstp://x/r?a=1&b=2)"]]


@asynccontextmanager
async def subscribed(discovery: Discovery, *type_urls: str, **options):
    async with discovery.listening(**options) as (host, port):
        channel = GrpcChannel(f"{host}:{port}", message_bytes=1 << 25)
        async with channel.stream(ADS.format("Delta")) as call:
            for type_url in type_urls:
                await call.send(SCHEMA["DeltaDiscoveryRequest"].encode({"type_url": type_url}))
            yield call
        await channel.close()


async def test_a_server_that_has_nothing_yet_turns_clients_away() -> None:
    async with subscribed(Discovery(), CLUSTER) as call:
        with pytest.raises(GrpcError, match="not ready"):
            await call.receive()


async def test_a_client_that_does_not_read_is_dropped() -> None:
    discovery = Discovery()
    discovery.set([cluster("a", "x" * 500_000), listener("l", "x" * 3_000_000)])
    async with subscribed(discovery, CLUSTER, LISTENER):
        while not discovery.clients:
            await SystemClock().sleep(0.01)
        now = 0
        while discovery.clients:
            now += STALL_SECONDS
            discovery.clients[0].tick(SystemClock().monotonic() + now, has_ttl=False)
            await SystemClock().sleep(0.01)


@ignoring_stalls
async def test_a_connection_ends_with_age() -> None:
    discovery = Discovery()
    discovery.set([])
    async with subscribed(discovery, CLUSTER, limits=server_limits(max_age_seconds=0.5)) as call:
        with pytest.raises(GrpcError, match="UNAVAILABLE"):
            [one async for one in call]


@pytest.mark.slow
def test_whatever_happens_a_client_that_answers_ends_with_what_is_served() -> None:
    """Random worlds, subscriptions, refusals and reconnections; the client applies what it is sent, no more."""
    for seed in range(150):
        converge(random.Random(seed))


def converge(rng: random.Random) -> None:
    planner = Planner()
    client, held, world, wanted = Client(planner), {}, {}, {"a"}
    client.ask(ENDPOINTS, "a")

    def settle() -> None:
        for _ in range(50):
            if not client.told:
                return
            for _, came, went in client.heard():
                held.update({name: world[name] for name in came})
                for name in went:
                    held.pop(name, None)
            client.acknowledge(ENDPOINTS)
        raise AssertionError("it never rests")

    for _ in range(30):
        choice = rng.randrange(5)
        name = rng.choice("abcdef")
        if choice == 0:
            world[name] = str(rng.randrange(3))
        elif choice == 1:
            world.pop(name, None)
        elif choice == 2:
            wanted.add(name)
            held.pop(name, None)
            client.ask(ENDPOINTS, name)
        elif choice == 3 and name in wanted:
            wanted.discard(name)
            held.pop(name, None)
            client.ask(ENDPOINTS, gone=[name])
        else:
            client = Client(planner)
            client.serve(*(endpoints(one, text) for one, text in world.items()))
            client.ask(
                ENDPOINTS, *sorted(wanted), has={one: endpoints(one, text).version for one, text in held.items()}
            )
        client.serve(*(endpoints(one, text) for one, text in world.items()))
        settle()
        assert held == {one: text for one, text in world.items() if one in wanted}


class LaggingProxy:
    """Reads late, and refuses bad resources: alone, or with the rest of their response."""

    def __init__(self, rng: random.Random) -> None:
        self.rng, self.group, self.planner = rng, Quarantine(), Planner()
        self.held: dict[str, dict[str, Resource]] = {CLUSTER: {}, LISTENER: {}}
        self.connect()

    def connect(self) -> None:
        self.exchange = Exchange(self.planner, lambda _, bad, reason: self.group.refuse(bad, reason), is_delta=True)
        self.unread = self.exchange.changed(self.group.served, 0)
        for type_url, held in self.held.items():
            self.unread += self.exchange.received(
                Request(type_url, versions={name: held[name].version for name in held}), 0
            )

    def read(self) -> None:
        found = RESPONSES["Delta"].decode(self.unread.pop(0)[5:])
        type_url = found["type_url"]
        came = [Resource(type_url, one["name"], one["resource"]["value"]) for one in found.get("resources", ())]
        bad = [one.name for one in came if one.body.startswith(b"bad")]
        if not bad or self.rng.random() < 0.5:
            self.held[type_url] |= {one.name: one for one in came if one.name not in bad}
            for name in found.get("removed_resources", ()):
                self.held[type_url].pop(name, None)
        error = self.rng.choice(["invalid", *bad]) if bad else None
        self.unread += self.exchange.received(Request(type_url, nonce=found["nonce"], error=error), 0)
        self.unread += self.exchange.changed(self.group.served, 0)


@pytest.mark.slow
def test_a_proxy_that_lags_and_refuses_ends_with_all_that_is_good_and_nothing_that_is_gone() -> None:
    for seed in range(100):
        rng, world = random.Random(seed), {}
        proxy = LaggingProxy(rng)
        for _ in range(30):
            key, body = (
                (rng.choice([CLUSTER, LISTENER]), rng.choice("abc")),
                rng.choice([b"", b"1", b"2", b"bad", b"bad2"]),
            )
            world[key] = Resource(*key, body)
            proxy.group.want(snapshot_of(one for one in world.values() if one.body))
            proxy.unread += proxy.exchange.changed(proxy.group.served, 0)
            while proxy.unread and rng.random() < 0.4:
                proxy.read()
            if rng.random() < 0.05:
                proxy.connect()
        for _ in range(100):
            if proxy.unread:
                proxy.read()
        assert proxy.exchange.is_settled, seed
        for (type_url, name), one in world.items():
            assert one.body.startswith(b"bad") or proxy.held[type_url].get(name) == (one if one.body else None), seed
