"""Clients of the discovery protocol that note what they are told: one of the pure core, and one over a socket."""

import asyncio
from collections.abc import Iterable, Mapping

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.proto.codec import Schema
from sextant._systems.mesh.xds.discovery_server import Discovery
from sextant._systems.mesh.xds.exchange import Exchange
from sextant._systems.mesh.xds.messages import SCHEMA, decode_delta_request, decode_request
from sextant._systems.mesh.xds.planning import Planner
from sextant._systems.mesh.xds.quarantine import Quarantine
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, Dependency, Resource, snapshot_of

ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/{}AggregatedResources"
RESPONSES = Schema("""
Any: 1 type_url string, 2 value bytes
Entry: 1 version string, 2 resource Any, 3 name string
Delta: 2 resources *Entry, 4 type_url string, 5 nonce string, 6 removed_resources *string
State: 1 version_info string, 2 resources *Any, 4 type_url string, 5 nonce string
""")


def cluster(name: str, text: str = "", *, needs_endpoints: bool = True) -> Resource:
    needs = frozenset({Dependency(ENDPOINTS, name)}) if needs_endpoints else frozenset()
    return Resource(CLUSTER, name, f"{name} {text}".encode(), needs)


def endpoints(name: str, text: str = "") -> Resource:
    return Resource(ENDPOINTS, name, f"{name} {text}".encode())


def listener(name: str, text: str = "") -> Resource:
    return Resource(LISTENER, name, f"{name} {text}".encode())


class Client:
    """``told`` has, for each response, its type, what came and what went.

    An entry without content is in parentheses.
    """

    def __init__(self, planner: Planner | None = None, *, is_delta: bool = True) -> None:
        self.exchange = Exchange(planner or Planner(), self._refused, is_delta=is_delta)
        self.refusals: list[str] = []
        self.told: list[tuple[str, list[str], list[str]]] = []
        self._is_delta = is_delta
        self._group = Quarantine()
        self._nonces: dict[str, str] = {}
        self._now = 0.0

    def _refused(self, type_url, resources, reason) -> None:
        self.refusals += [one.name for one in resources]
        self._group.refuse(resources, reason)

    def serve(self, *resources: Resource) -> None:
        self._group.want(snapshot_of(resources))
        self._take(self.exchange.changed(self._group.served, self._now))

    def wait(self, seconds: float) -> None:
        self._now += seconds
        self._take(self.exchange.changed(self._group.served, self._now) + self.exchange.heartbeats())

    def ask(
        self,
        type_url: str,
        *names: str,
        gone: Iterable[str] = (),
        has: Mapping[str, str] | None = None,
        nonce: str = "",
        error: str = "",
    ) -> None:
        fields = {"type_url": type_url, "response_nonce": nonce} | (
            {"error_detail": {"message": error}} if error else {}
        )
        if self._is_delta:
            fields |= {"resource_names_subscribe": names, "resource_names_unsubscribe": list(gone)}
            fields["initial_resource_versions"] = [{"key": key, "value": value} for key, value in (has or {}).items()]
            self._send(SCHEMA["DeltaDiscoveryRequest"].encode(fields))
        else:
            self._send(SCHEMA["DiscoveryRequest"].encode(fields | {"resource_names": names}))

    def acknowledge(self, type_url: str, *names: str, error: str = "") -> None:
        self.ask(type_url, *names, nonce=self._nonces[type_url], error=error)

    def heard(self) -> list[tuple[str, list[str], list[str]]]:
        """What came since the last time, the type by its last word."""
        told, self.told = self.told, []
        return [(type_url.rpartition(".")[2], came, went) for type_url, came, went in told]

    def close(self) -> None:
        pass

    def _send(self, request: bytes) -> None:
        self._take(
            self.exchange.received((decode_delta_request if self._is_delta else decode_request)(request), self._now)
        )
        self._take(self.exchange.changed(self._group.served, self._now))

    def _take(self, responses: list[bytes]) -> None:
        for framed in responses:
            self._note(framed[5:])

    def _note(self, response: bytes) -> None:
        found = RESPONSES["Delta" if self._is_delta else "State"].decode(response)
        self._nonces[found["type_url"]] = found["nonce"]
        if self._is_delta:
            names = [one["name"] if "resource" in one else f"({one['name']})" for one in found.get("resources", ())]
        else:
            names = [one["value"].split()[0].decode() for one in found.get("resources", ())]
        self.told.append((found["type_url"], names, found.get("removed_resources", [])))


class _SteppedClock(SystemClock):
    """Stands still, and wakes nobody who sleeps for a second or more."""

    time = 0.0

    def monotonic(self) -> float:
        return self.time

    async def sleep(self, seconds: float) -> None:
        await (asyncio.Event().wait() if seconds >= 1 else super().sleep(seconds))


class WireClient(Client):
    """After each step, calls on the same connection make sure that all responses have arrived."""

    def __init__(self, *, is_delta: bool = True) -> None:
        super().__init__(is_delta=is_delta)
        self._discovery = Discovery(refused=lambda refusal: self.refusals.extend(refusal.names))
        self._discovery.set([])
        self._clock, self._loop, connected = _SteppedClock(), asyncio.new_event_loop(), asyncio.Event()
        self._session = self._loop.create_task(self._run(connected))
        self._loop.run_until_complete(connected.wait())

    async def _run(self, connected: asyncio.Event) -> None:
        services = self._discovery.services()
        services.unary("/test.Barrier/Pass", lambda request, call: request)
        server = GrpcServer(services, [TCPListener()], clock=self._clock)
        async with running({"discovery": self._discovery, "server": server}, clock=self._clock):
            self._channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}")
            async with self._channel.stream(ADS.format("Delta" if self._is_delta else "Stream")) as self._call:
                connected.set()
                while (response := await self._call.receive()) is not None:
                    self._note(response)
            await self._channel.close()

    def _step(self, action) -> None:
        async def step() -> None:
            if asyncio.iscoroutine(result := action()):
                await result
            for _ in range(8):
                await self._channel.unary("/test.Barrier/Pass", b"")

        self._loop.run_until_complete(step())

    def serve(self, *resources: Resource) -> None:
        self._step(lambda: self._discovery.set(resources))

    def wait(self, seconds: float) -> None:
        self._clock.time += seconds
        self._step(lambda: self._discovery.clients[0].tick(self._clock.time, has_ttl=True))

    def _send(self, request: bytes) -> None:
        self._step(lambda: self._call.send(request))

    def close(self) -> None:
        self._loop.run_until_complete(self._call.end())
        self._loop.run_until_complete(self._session)
        self._loop.close()
