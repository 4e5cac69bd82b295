"""Proxies that report the same names and versions share the work, and get what each would get from its own server."""

import random

import pytest

from sextant._systems.mesh.xds import listings as listings_module
from sextant._systems.mesh.xds import messages
from sextant._systems.mesh.xds.exchange import Exchange
from sextant._systems.mesh.xds.listings import Listings
from sextant._systems.mesh.xds.messages import SCHEMA, Request
from sextant._systems.mesh.xds.planning import NO_NAMES, Planner
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, Resource, snapshot_of
from tests.support.xds_client import RESPONSES

NAMES = [f"outbound|80||service-{number}.default.svc.cluster.local" for number in range(5)]


class UnsharedPlanner(Planner):
    """Computes each response in full."""

    def delta(self, type_url, interest, known, wanted, again=NO_NAMES, *, may_remove):
        return self._delta(type_url, interest, known, wanted, again, may_remove)

    def state(self, type_url, interest, known, wanted, again):
        return self._state(type_url, interest, known, wanted, again)


def resources(chance, type_url):
    """Return some of the resources, mostly all of them and mostly in their first version."""
    bodies = {name: chance.choices([b"1", b"2", None], [12, 1, 1])[0] for name in NAMES}
    return [Resource(type_url, name, body) for name, body in bodies.items() if body]


def first_request(chance, type_url):
    """Return the names, and the versions by name, that a reconnecting proxy lists. An entry may be repeated."""
    held = resources(chance, type_url)
    held += chance.choices(resources(chance, type_url), k=chance.choice([0, 0, 0, 1]))
    chance.shuffle(held)
    names = [one.name for one in held] if type_url == ENDPOINTS else chance.choice([[], [], ["*"], ["*", "absent"]])
    return names, [(one.name, one.version) for one in held]


def through_the_wire(type_url, names, versions, *, is_delta):
    if not is_delta:
        return messages.decode_request(
            SCHEMA["DiscoveryRequest"].encode({"type_url": type_url, "resource_names": names})
        )
    entries = [{"key": name, "value": version} for name, version in versions]
    fields = {"type_url": type_url, "resource_names_subscribe": names, "initial_resource_versions": entries}
    return messages.decode_delta_request(SCHEMA["DeltaDiscoveryRequest"].encode(fields))


def conversation(exchange, requests, snapshots):
    """Return all responses without their nonces, for a proxy that sends ``requests`` and acknowledges everything."""
    heard, names = [], {request.type_url: request.subscribe for request in requests}

    def acknowledge(responses):
        for framed in responses:
            response = RESPONSES["Delta" if exchange.is_delta else "State"].decode(framed[5:])
            type_url, nonce = response["type_url"], response.pop("nonce")
            heard.append(response)
            subscribe = () if exchange.is_delta else names[type_url]
            acknowledge(exchange.received(Request(type_url, subscribe=subscribe, nonce=nonce), 0))

    exchange.changed(snapshots[0], 0)
    for request in requests:
        acknowledge(exchange.received(request, 0))
    acknowledge(exchange.changed(snapshots[1], 0))
    return heard


@pytest.mark.parametrize("is_delta", [True, False])
@pytest.mark.parametrize("seed", range(4))
def test_a_proxy_receives_what_it_would_without_any_sharing(seed, is_delta):
    chance, planner, connected = random.Random(seed), Planner(), []
    snapshots = [snapshot_of([*resources(chance, CLUSTER), *resources(chance, ENDPOINTS)]) for _ in range(2)]
    for _ in range(40):
        lists = {type_url: first_request(chance, type_url) for type_url in (CLUSTER, ENDPOINTS)}
        decoded = [through_the_wire(type_url, *pair, is_delta=is_delta) for type_url, pair in lists.items()]
        plain = [
            Request(type_url, subscribe=names, versions=dict(versions) if is_delta else {})
            for type_url, (names, versions) in lists.items()
        ]
        shared, alone = (Exchange(one, pytest.fail, is_delta=is_delta) for one in (planner, UnsharedPlanner()))
        assert conversation(shared, decoded, snapshots) == conversation(alone, plain, snapshots)
        connected.append(decoded)
    assert len({id(endpoints.subscribe) for _, endpoints in connected}) < len(connected) / 2


def test_a_list_is_decoded_once_in_any_order_and_again_if_an_entry_differs():
    listings, decoded = Listings(), []

    def value_of(entries):
        return listings.decoded(entries, lambda: decoded.append(entries) or frozenset(entries))

    lists = ["abc", "cab", "ab", "abd", "abcc"]
    assert [value_of(list(entries)) for entries in lists] == [frozenset(entries) for entries in lists]
    assert ["".join(entries) for entries in decoded] == ["abc", "ab", "abd", "abcc"]


@pytest.mark.parametrize("lists", [(["ab"], ["\u6261"]), (["a"], ["a", ""])])
def test_lists_with_equal_hashes_are_told_apart(lists):
    encoded = [SCHEMA["DeltaDiscoveryRequest"].encode({"resource_names_subscribe": names}) for names in lists]
    requests = list(map(messages.decode_delta_request, encoded))
    assert [request.subscribe for request in requests] == list(map(set, lists))


def test_nothing_is_shared_if_clients_can_know_the_hash(monkeypatch):
    monkeypatch.setattr(listings_module, "_HAS_SECRET_HASH", False)
    listings = Listings()
    values = [listings.decoded(["a"], set) for _ in range(2)]
    assert values[0] is not values[1]
