"""Leader election, events and discovery against small servers of the test's own, at the byte boundary."""

import asyncio

import orjson
import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.events import EventCorrelator, EventRecorder
from sextant._shared.kube.client.leaderelection import Candidacy, LeaderElector, LeadershipLostError, LeaseSettings
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientResponse, Headers, TransportError

JSON = Headers({"content-type": "application/json"})


class LeaseServer:
    """One lease with compare-and-swap; can be cut off."""

    def __init__(self):
        self.lease = None
        self.version = 0
        self.is_cut = False

    async def request(self, method, target, *, headers=(), body=b"", timeout_seconds=None):
        if self.is_cut:
            raise TransportError("cut", sent=False)
        if method == "GET":
            return self._answer(200, self.lease) if self.lease else self._answer(404, self._status(404, "NotFound"))
        document = orjson.loads(body)
        if method == "PUT" and document["metadata"]["resourceVersion"] != str(self.version):
            return self._answer(409, self._status(409, "Conflict"))
        self.version += 1
        document["metadata"]["resourceVersion"] = str(self.version)
        self.lease = document
        return self._answer(200, document)

    @staticmethod
    def _status(code, reason):
        return {"kind": "Status", "code": code, "reason": reason, "message": reason}

    @staticmethod
    def _answer(status, document):
        return ClientResponse(status, JSON, orjson.dumps(document))


@pytest.fixture
def server():
    return LeaseServer()


def candidate(server, clock, name):
    return LeaderElector(RestClient(server, clock=clock), LeaseSettings("kube-system", "lock", name))


async def lead(elector, log, name):
    try:
        async with elector.leading():
            log.append(f"{name} leads")
            await asyncio.Event().wait()
    except LeadershipLostError:
        log.append(f"{name} lost")
    except asyncio.CancelledError:
        log.append(f"{name} stops")
        raise


async def test_one_leads_and_the_other_takes_over_at_once_when_it_gives_the_lease_back(server, clock):
    log = []
    first = asyncio.ensure_future(lead(candidate(server, clock, "a"), log, "a"))
    await clock.advance(1)
    second = asyncio.ensure_future(lead(candidate(server, clock, "b"), log, "b"))
    await clock.advance(60)
    assert log == ["a leads"]
    first.cancel()
    await clock.advance(6)
    assert log == ["a leads", "a stops", "b leads"]
    assert server.lease["spec"]["leaseTransitions"] >= 1
    second.cancel()
    await asyncio.gather(first, second, return_exceptions=True)


async def test_a_silent_leader_stops_before_another_starts(server, clock):
    log = []
    other_server = LeaseServer()
    first = asyncio.ensure_future(lead(candidate(server, clock, "a"), log, "a"))
    await clock.advance(1)
    other_server.lease, other_server.version = server.lease, server.version
    second = asyncio.ensure_future(lead(candidate(other_server, clock, "b"), log, "b"))
    await clock.advance(1)
    server.is_cut = True
    await clock.advance(13)
    assert log == ["a leads", "a lost"]
    await clock.advance(10)
    assert log == ["a leads", "a lost", "b leads"]
    second.cancel()
    await asyncio.gather(first, second, return_exceptions=True)


async def test_a_renewal_that_hangs_does_not_extend_the_deadline(server, clock):
    log = []
    task = asyncio.ensure_future(lead(candidate(server, clock, "a"), log, "a"))
    await clock.advance(1)
    server.is_cut = True
    await clock.advance(6)
    server.request = lambda *_arguments, **_options: asyncio.Event().wait()
    await clock.advance(4)
    assert log == ["a leads", "a lost"]
    await task


async def test_a_release_that_hangs_does_not_hold_up_the_end(server, clock):
    task = asyncio.ensure_future(lead(candidate(server, clock, "a"), [], "a"))
    await clock.advance(1)
    server.request = lambda *_arguments, **_options: asyncio.Event().wait()
    task.cancel()
    await clock.advance(6)
    assert task.cancelled()


async def test_a_candidacy_that_rejoins_works_again_after_an_outage(server, clock):
    log = []

    async def work():
        log.append("starts")
        try:
            await asyncio.Event().wait()
        finally:
            log.append("stops")

    async with running({"work": Candidacy(RestClient(server, clock=clock), "lock", work, rejoins=True)}):
        await clock.advance(1)
        server.is_cut = True
        await clock.advance(11)
        assert log == ["starts", "stops"]
        server.is_cut = False
        await clock.advance(6)
        assert log == ["starts", "stops", "starts"]
    assert server.lease["spec"]["holderIdentity"] == ""


async def test_the_times_in_the_lease_are_not_believed(server, clock):
    server.version = 1
    server.lease = {
        "metadata": {"name": "lock", "namespace": "kube-system", "resourceVersion": "1"},
        "spec": {"holderIdentity": "gone", "leaseDurationSeconds": 15, "renewTime": "1999-01-01T00:00:00.000000Z"},
    }
    log = []
    task = asyncio.ensure_future(lead(candidate(server, clock, "a"), log, "a"))
    await clock.advance(14)
    assert log == []
    await clock.advance(6)
    assert log == ["a leads"]
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def test_the_times_must_fit():
    with pytest.raises(ValueError, match="retry < renew deadline < lease duration"):
        LeaseSettings("ns", "lock", "me", lease_seconds=10, renew_deadline_seconds=10)


def test_many_similar_events_become_one_and_a_flood_is_cut():
    correlator = EventCorrelator()
    texts = [correlator.message("g", f"message {number}", 100.0) for number in range(12)]
    assert texts[:9] == [f"message {number}" for number in range(9)]
    assert texts[9:] == [f"(combined from similar events): message {number}" for number in (9, 10, 11)]
    assert correlator.message("g", "later", 1000.0) == "later"
    admitted = [correlator.admit("pod", 1000.0) for _ in range(30)]
    assert admitted.count(True) == 25
    assert not correlator.admit("pod", 1200.0)
    assert correlator.admit("pod", 1301.0)
    assert correlator.admit("another", 1000.0)


async def test_a_repeated_event_raises_the_count(transport, client, script):
    recorder = EventRecorder(client, "tester")
    pod = script.pod("a", 5, uid="u")
    transport.answer({})
    recorder.warning(pod, "Failed", "it failed")
    await recorder.flush()
    transport.answer({})
    recorder.warning(pod, "Failed", "it failed")
    await recorder.flush()
    (_, path, _, created), (method, patched, _, patch) = transport.requests
    assert path == "/api/v1/namespaces/ns/events"
    assert created["involvedObject"] == {
        "kind": "Pod",
        "apiVersion": "v1",
        "namespace": "ns",
        "name": "a",
        "uid": "u",
        "resourceVersion": "5",
    }
    assert (created["type"], created["reason"], created["count"]) == ("Warning", "Failed", 1)
    assert (method, patched) == ("PATCH", f"/api/v1/namespaces/ns/events/{created['metadata']['name']}")
    assert patch["count"] == 2


async def test_a_refused_event_is_dropped_and_the_next_is_sent(transport, client, script):
    recorder = EventRecorder(client, "tester")
    transport.refuse(403, "Forbidden")
    transport.answer({})
    recorder.normal(script.pod("a", 5), "One", "one")
    recorder.normal(script.pod("a", 5), "Two", "two")
    await recorder.flush()
    assert [request[3]["reason"] for request in transport.requests] == ["One", "Two"]


def discovered(group, version, *resources):
    return {
        "kind": "APIGroupDiscoveryList",
        "items": [
            {"metadata": {"name": group}, "versions": [{"version": version, "resources": list(resources)}]},
        ],
    }


def entry(plural, kind, *short, scope="Namespaced"):
    return {
        "resource": plural,
        "responseKind": {"kind": kind},
        "scope": scope,
        "singularResource": kind.lower(),
        "shortNames": list(short),
        "verbs": ["get", "list"],
        "subresources": [{"subresource": "status"}],
    }


async def test_names_are_found_as_people_type_them(transport, client):
    transport.answer(discovered("", "v1", entry("pods", "Pod", "po"), entry("nodes", "Node", "no", scope="Cluster")))
    transport.answer(discovered("apps", "v1", entry("deployments", "Deployment", "deploy")))
    discovery = Discovery(client)
    for text in ("deploy", "Deployment", "deployments", "deployments.apps", "deployments.v1.apps", "deployment.app"):
        assert (await discovery.resource_for(text)).type == r.DEPLOYMENTS
    assert (await discovery.resource_for("no")).type == r.NODES
    assert (await discovery.resource_of({"apiVersion": "v1", "kind": "Pod"})).subresources == ("status",)
    assert len(transport.requests) == 2


async def test_what_is_unknown_is_asked_for_once_more(transport, client):
    for _ in range(2):
        transport.answer(discovered("", "v1"))
        transport.answer(discovered("apps", "v1"))
    with pytest.raises(UnknownResourceError, match='the server doesn\'t have a resource type "widgets"'):
        await Discovery(client).resource_for("widgets")
    assert len(transport.requests) == 4


async def test_the_older_form_is_read_too_and_a_failing_group_is_noted(transport, client):
    transport.answer({"kind": "APIVersions", "versions": ["v1"]})
    rows = [
        {
            "name": "pods",
            "kind": "Pod",
            "namespaced": True,
            "singularName": "pod",
            "shortNames": ["po"],
            "verbs": ["get"],
        },
        {"name": "pods/log", "kind": "Pod", "namespaced": True, "singularName": "", "verbs": ["get"]},
    ]
    transport.answer({"kind": "APIResourceList", "resources": rows})
    transport.answer({"kind": "APIGroupList", "groups": [{"name": "x.io", "versions": [{"version": "v1"}]}]})
    transport.refuse(503, "ServiceUnavailable", "no backend")
    mapper = await Discovery(client).mapper()
    assert mapper.find("po").subresources == ("log",)
    assert mapper.failed_groups == {"x.io/v1": "no backend"}


def test_the_correlator_forgets_objects_without_recent_events():
    correlator = EventCorrelator()
    for minute in range(200):
        assert correlator.admit(f"pod-{minute}", minute * 60)
        assert correlator.message(f"pod-{minute}", "started", minute * 60) == "started"
    assert (len(correlator._buckets), len(correlator._similar)) == (61, 11)
