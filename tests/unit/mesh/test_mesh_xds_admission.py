"""The xDS rules about whole streams, as transcripts: who is admitted, served what, and dropped."""

import asyncio
import threading

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.messages import Peer
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.identity import Authenticator, Identity
from sextant._systems.mesh.ca.issuer import Issuer
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.server import warming
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.sources.files import apply, configs_of
from sextant._systems.mesh.xds.discovery_server import MAX_EARLY_REQUESTS, STALL_SECONDS, Client, Discovery
from sextant._systems.mesh.xds.documents import document_of, message
from sextant._systems.mesh.xds.resources import CLUSTER, LISTENER
from sextant._systems.mesh.xds.types import message_class
from tests.support.meshes import obj, world_of
from tests.support.waits import until
from tests.support.xds_client import ADS, listener

REQUEST, RESPONSE = (f"envoy.service.discovery.v3.Discovery{word}" for word in ("Request", "Response"))


def request(type_url, *names, nonce="", **metadata):
    node = {"id": "sidecar~10.0.0.1~app.default~cluster.local", "metadata": metadata}
    return message(
        REQUEST, {"node": node, "type_url": type_url, "resource_names": names, "response_nonce": nonce}
    ).SerializeToString()


class Stream:
    """A call without a connection. It notes what is sent, and the test says how much of that is unread."""

    peer, clock, pending, is_done, reason = Peer("127.0.0.1:1"), SystemClock(), 0, False, ""

    def __init__(self, discovery, token=""):
        self.metadata, self.responses = [("authorization", token)], []
        self.client = Client(discovery, "", False, self)

    def send_framed(self, data):
        self.responses.append(message_class(RESPONSE).FromString(data[5:]))

    def fail(self, error):
        self.is_done, self.reason = True, str(error)
        self.client.on_end(error)

    async def ask(self, first):
        self.client.on_message(first)
        await until(lambda: self.responses or self.is_done)
        return self


class Tokens(Authenticator):
    """A token is ``NAMESPACE/ACCOUNT[/POD]``."""

    def __init__(self):
        super().__init__()
        self.gate = asyncio.Lock()

    async def review(self, token):
        async with self.gate:
            return Identity(*token.split("/"))


class Brittle(Patch):
    def cluster(self, proxy, cluster):
        if "poison" in cluster["name"]:
            raise ValueError("poison")


def service(name):
    return obj("Service", "ports: [{name: grpc, port: 80}]", name)


@pytest.fixture
def control():
    world = world_of(service("web"), obj("Pod", "serviceAccountName: app", "app"))
    found = PushController(world, Issuer(world, Authority.create("tests", SystemClock().now()), Tokens()), [Brittle()])
    found.is_synced = True
    return found


def test_a_client_is_dropped_when_it_reads_nothing_and_not_while_it_reads_slowly():
    discovery = Discovery()
    discovery.set([listener("a")])
    stream = Stream(discovery)
    discovery.move(stream.client, "")
    stream.client.on_message(request(LISTENER))
    for turn, unread in enumerate((900, 800, 0, 900, 700, 700)):
        assert not stream.is_done
        discovery.set([listener("a", str(turn))])
        stream.client.catch_up()
        stream.pending = unread
        stream.client.tick(turn * STALL_SECONDS, has_ttl=False)
    assert "has read nothing" in stream.reason
    assert (len(stream.responses), discovery.clients) == (1, [])


async def test_timers_run_only_for_clients_with_unread_responses():
    discovery, clock = Discovery(), VirtualClock()
    discovery.set([listener("a")])
    async with running({"discovery": discovery}, clock=clock):
        reading, stalled = Stream(discovery), Stream(discovery)
        for stream in (reading, stalled):
            discovery.move(stream.client, "")
            stream.client.on_message(request(LISTENER))
        stalled.pending = 100
        await clock.advance(STALL_SECONDS / 2)
        assert list(discovery.timed) == [stalled.client]
        await clock.advance(STALL_SECONDS)
        assert (discovery.clients, discovery.timed) == ([reading.client], {})


async def test_nobody_is_served_before_all_is_read_and_a_failure_keeps_the_last_state(control):
    async with running({"control": control}):
        control.is_synced = False
        early = await Stream(control.discovery).ask(request(CLUSTER))
        assert ("not ready" in early.reason, early.responses) == (True, [])
        control.is_synced = True
        stream = await Stream(control.discovery).ask(request(CLUSTER))
        stream.client.on_message(request(CLUSTER, nonce=stream.responses[0].nonce))
        apply(control.world, configs_of([service("poison")]))
        control.changed("EndpointSlice")
        await until(lambda: control.failures)
        replica = await Stream(control.discovery).ask(request(CLUSTER))
        assert [one.version_info for one in stream.responses] == [replica.responses[0].version_info]
        newcomer = await Stream(control.discovery).ask(request(CLUSTER, NAMESPACE="else"))
        assert ("not ready" in newcomer.reason, newcomer.responses) == (True, [])


@pytest.mark.parametrize("token", ["else/app", "default/else", "default/app/else"])
async def test_nothing_is_generated_for_a_proxy_with_anothers_token(control, token):
    async with running({"control": control}):
        stream = await Stream(control.discovery, token).ask(request(CLUSTER))
        assert ("are not those of" in stream.reason, stream.responses, control.workloads) == (True, [], {})
        assert (await Stream(control.discovery, "default/app/app").ask(request(CLUSTER))).responses


async def test_few_requests_wait_while_a_token_is_checked(control):
    async with running({"control": control}), control.issuer.authenticator.gate:
        stream = Stream(control.discovery, "default/app")
        for _ in range(MAX_EARLY_REQUESTS + 1):
            assert not stream.is_done
            stream.client.on_message(request(CLUSTER))
            await SystemClock().sleep(0)
        assert ("too many requests" in stream.reason, stream.responses, control.workloads) == (True, [], {})


async def on_the_core(control, first):
    async with running({"control": control}):
        return (await Stream(control.discovery).ask(first)).responses[0]


async def over_the_wire(control, first):
    server = GrpcServer(control.discovery.services(), [TCPListener()])
    async with running({"control": control, "server": server}):
        channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}")
        async with channel.stream(ADS.format("Stream")) as call:
            await call.send(first)
            response = await call.receive()
        await channel.close()
    return message_class(RESPONSE).FromString(response)


@pytest.mark.parametrize("ask", [on_the_core, over_the_wire])
@pytest.mark.parametrize(("generator", "listeners"), [("grpc", {"web:80": True}), ("", {"virtualInbound": False})])
async def test_only_the_generator_grpc_makes_api_listeners(control, ask, generator, listeners):
    response = await ask(control, request(LISTENER, "web:80", "virtualInbound", GENERATOR=generator))
    assert {one["name"]: "api_listener" in one for one in document_of(response)["resources"]} == listeners


async def test_a_generator_that_does_not_exist_is_refused(control):
    async with running({"control": control}):
        assert "GENERATOR 'api'" in (await Stream(control.discovery).ask(request(LISTENER, GENERATOR="api"))).reason


async def test_patches_run_on_the_thread_of_the_event_loop(control, monkeypatch):
    threads, verdicts = set(), iter([True])
    monkeypatch.setattr(warming, "_VALUES_AT_ONCE", 0)
    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: next(verdicts, False))
    monkeypatch.setattr(Brittle, "cluster", lambda *_: threads.add(threading.current_thread()))
    async with running({"control": control}):
        await Stream(control.discovery).ask(request(CLUSTER))
    assert threads == {threading.current_thread()}
