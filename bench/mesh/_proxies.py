"""Many simulated sidecars in one process: ``python -m bench.mesh._proxies DIRECTORY PORT PODS WORKLOADS``.

Each has a connection with its workload's certificate, and subscribes and acknowledges over delta xDS as Envoy does.
Equal responses are decoded once, so that the server is what is measured. Each line of standard input is a command,
``connect``, ``disconnect``, ``prime``, ``expect`` or ``storm``; a line of output says that it is complete.
"""

import asyncio
import random
import socket
import ssl
import struct
import sys
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import orjson
import uvloop
from google.protobuf.struct_pb2 import Struct, Value

from bench.mesh._objects import Pod
from sextant._shared.wire.grpc.framing import frame
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.http.tls_transport import SocketTLSTransport, handshake
from sextant._shared.wire.limits import raise_open_files
from sextant._shared.wire.proto.codec import Schema
from sextant._systems.mesh.generate.readiness import READINESS_LAYER
from sextant._systems.mesh.generate.tls import OWN_CERTIFICATE, ROOT_CERTIFICATE
from sextant._systems.mesh.xds.messages import SCHEMA
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES, RUNTIME, SECRET

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
FRAME_BYTES = 16384
CONNECTING = 200
"""How many proxies are between their connection attempt and their complete configuration at a time."""
METHOD = b"/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
HEAD = [
    (b":method", b"POST"),
    (b":scheme", b"https"),
    (b":path", METHOD),
    (b":authority", b"xds"),
    (b"content-type", b"application/grpc"),
]
RESPONSE = Schema(
    "Entry: 1 version string, 3 name string\nDelta: 2 resources *Entry, 4 type_url string, 5 nonce string"
)
INJECTED = Struct(
    fields=dict.fromkeys(("INJECTED", "STANDARD_METRICS"), Value(string_value="true"))
).SerializeToString()
"""The node metadata of an injected sidecar."""
Versions = tuple[tuple[str, str], ...]


def h2(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack("!IBI", len(payload) << 8 | kind, flags, stream) + payload


def data_frames(data: bytes) -> bytes:
    return b"".join(h2(DATA, 0, 1, data[at : at + FRAME_BYTES]) for at in range(0, len(data), FRAME_BYTES))


def encoded(**fields: Any) -> bytes:
    return SCHEMA["DeltaDiscoveryRequest"].encode(fields)


PREFACE = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    + h2(SETTINGS, 0, 0, struct.pack("!HI", 4, 1 << 28))
    + h2(WINDOW_UPDATE, 0, 0, struct.pack("!I", 1 << 28))
    + h2(HEADERS, 4, 1, encode_plain(HEAD))
)


class State:
    """The resources of one type that a proxy has. Proxies that received the same responses share it."""

    def __init__(self, versions: dict[str, str], history: tuple[bytes, ...] = ()) -> None:
        self.versions = versions
        self.history = history
        """The keys of the responses that led to it."""
        self.after = cache(lambda key: State(versions | dict(RESPONSES[key].versions), (*history, key)))
        self.outbound = cache(lambda: sorted(name for name in versions if name.startswith("outbound")))
        self.subscription = cache(lambda: [_subscribe_field(name) for name in self.outbound()])
        self.initial = cache(lambda: [_version_field(name, version) for name, version in versions.items()])


@cache
def _subscribe_field(name: str) -> bytes:
    return encoded(resource_names_subscribe=[name])


@cache
def _version_field(name: str, version: str) -> bytes:
    return encoded(initial_resource_versions=[{"key": name, "value": version}])


def shuffled(fields: Sequence[bytes]) -> bytes:
    """Join encoded fields in an order of their own, as each Envoy's hash tables have."""
    return b"".join(sorted(fields, key=lambda _: random.random()))


class Response(NamedTuple):
    type_url: str
    acknowledgement: bytes
    versions: Versions
    message: bytes


NOTHING = State({})
RESPONSES: dict[bytes, Response] = {}
"""Decoded responses by their last bytes, which have the type and the nonce."""
FIXED = {
    SECRET: encoded(resource_names_subscribe=[OWN_CERTIFICATE, ROOT_CERTIFICATE]),
    LISTENER: b"",
    RUNTIME: encoded(resource_names_subscribe=[READINESS_LAYER]),
    ROUTES: encoded(resource_names_subscribe=["80"]),
}


def decoded(pieces: Sequence[bytes]) -> bytes:
    """Return the key in ``RESPONSES`` of the gRPC message that ``pieces`` make up."""
    key = b"".join(piece[-96:] for piece in pieces[-2:])[-96:]
    if key not in RESPONSES:
        message = b"".join(pieces)[5:]
        found = RESPONSE["Delta"].decode(message)
        RESPONSES[key] = Response(
            found["type_url"],
            data_frames(frame(encoded(type_url=found["type_url"], response_nonce=found["nonce"]))),
            tuple((sys.intern(one["name"]), sys.intern(one["version"])) for one in found.get("resources", ())),
            message,
        )
    return key


class Proxy(asyncio.Protocol):
    """One sidecar. ``told`` is called with the type of each response."""

    def __init__(self, pod: Pod, context: ssl.SSLContext) -> None:
        self.pod, self._context = pod, context
        self.states = dict.fromkeys((CLUSTER, ENDPOINTS, *FIXED), NOTHING)
        self.told: Callable[[str], object] = len
        self.received = self.retries = 0
        self.resources = 0
        """How many resources, other than secrets, it has been sent."""

    async def connect(self, port: int) -> None:
        """Connect, and wait for the whole configuration or, with one from an earlier connection, for the secrets."""
        while True:
            try:
                return await self._attempt(port)
            except ConnectionRefusedError:  # the server has ended
                raise
            except ConnectionError, ssl.SSLEOFError:  # the server's handshake timeout, while it is busy
                self.retries += 1

    async def _attempt(self, port: int) -> None:
        sock = socket.socket()
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.bind((f"127.0.2.{1 + self.pod.number // 5000}", 0))  # one address has too few ports
        await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
        secured = self._context.wrap_socket(sock, server_hostname="localhost", do_handshake_on_connect=False)
        await handshake(secured)
        self._frames, self._pieces, self._missing = b"", list[bytes](), 0
        self._is_wanted, self._subscribed = True, set[str]()
        self._complete = complete = asyncio.get_running_loop().create_future()
        self._transport = SocketTLSTransport(secured, self, 1)
        self._transport.write(PREFACE)
        self._subscribe(CLUSTER, encoded(node={"id": self.pod.node_id, "metadata": INJECTED}))
        self.states[SECRET] = NOTHING
        self.told = lambda _: complete.set_result(None) if not complete.done() and self._advance() else None
        self._advance()
        await complete
        self.told = len

    def disconnect(self) -> None:
        self._is_wanted = False
        self._transport.abort()

    def _advance(self) -> bool:
        """Subscribe to whatever the resources so far lead to, and return whether all of it has arrived."""
        clusters = self.states[CLUSTER]
        if "PassthroughCluster" not in clusters.versions or len(clusters.outbound()) < self.pod.services:
            return False
        if ENDPOINTS not in self._subscribed:
            self._subscribe(ENDPOINTS, shuffled(clusters.subscription()))
        for type_url, names in FIXED.items():
            if type_url != ROUTES or self.states[LISTENER].versions:
                self._subscribe(type_url, names)
        return len(self.states[ENDPOINTS].versions) >= self.pod.services and NOTHING not in self.states.values()

    def _subscribe(self, type_url: str, fields: bytes) -> None:
        if type_url not in self._subscribed:
            self._subscribed.add(type_url)
            self._transport.write(
                data_frames(frame(encoded(type_url=type_url) + fields + shuffled(self.states[type_url].initial())))
            )

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._complete.done():
            self._complete.set_exception(ConnectionResetError())
        elif self._is_wanted:
            sys.exit(f"a proxy has lost its connection: {exc}")

    def data_received(self, data: bytes) -> None:
        self.received += len(data)
        data, at = self._frames + data, 0
        while len(data) >= (end := at + 9 + int.from_bytes(data[at : at + 3])):
            kind, flags = data[at + 3], data[at + 4]
            if kind == DATA:
                self._on_data(data[at + 9 : end])
            elif kind in (SETTINGS, PING) and not flags:
                self._transport.write(h2(kind, 1, 0, data[at + 9 : end] if kind == PING else b""))
            at = end
        self._frames = data[at:]

    def _on_data(self, data: bytes) -> None:
        """Take a DATA frame. The server begins each message in a frame of its own."""
        self._missing = (self._missing or 5 + int.from_bytes(data[1:5])) - len(data)
        self._pieces.append(data)
        if not self._missing:
            key, self._pieces = decoded(self._pieces), []
            type_url, acknowledgement, versions, _ = RESPONSES[key]
            if versions:
                self.states[type_url] = self.states[type_url].after(key)
                self.resources += len(versions) if type_url != SECRET else 0
            self._transport.write(acknowledgement)
            self.told(type_url)


async def connect_all(proxies: Sequence[Proxy], port: int) -> None:
    waiting = iter(proxies)

    async def lane() -> None:
        for proxy in waiting:
            await proxy.connect(port)

    await asyncio.gather(*(lane() for _ in range(CONNECTING)))


async def prime(proxies: Sequence[Proxy], workloads: int, port: int, served: Path) -> None:
    """Give all proxies their resources and leave them disconnected. One of each workload fetches them for the rest."""
    await connect_all(proxies[:workloads], port)
    write_served(proxies[:workloads], served)
    disconnect_all(proxies[:workloads])
    for number, proxy in enumerate(proxies):
        proxy.states = dict(proxies[number % workloads].states)


def write_served(proxies: Sequence[Proxy], folder: Path) -> None:
    """Write the responses for the peer to serve, and an index of their files by workload and type."""
    folder.mkdir()
    files = {key: f"{number}.pb" for number, key in enumerate(RESPONSES)}
    for key, name in files.items():
        (folder / name).write_bytes(RESPONSES[key].message)
    index = {
        proxy.pod.workload: {
            type_url: [files[key] for key in state.history] for type_url, state in proxy.states.items()
        }
        for proxy in proxies
    }
    (folder / "index.json").write_bytes(orjson.dumps(index))


def disconnect_all(proxies: Sequence[Proxy]) -> None:
    """Leave a server for good. The proxies keep their resources."""
    for proxy in proxies:
        proxy.disconnect()
        proxy.received = proxy.resources = proxy.retries = 0
    RESPONSES.clear()  # the next server uses the same nonces


async def endpoints_arrive(proxies: Sequence[Proxy]) -> None:
    waiting, done = set(proxies), asyncio.Event()

    def told(proxy: Proxy) -> Callable[[str], object]:
        def note(type_url: str) -> None:
            if type_url == ENDPOINTS:
                waiting.discard(proxy)
            if not waiting:
                done.set()

        return note

    for proxy in proxies:
        proxy.told = told(proxy)
    say("expecting")
    await done.wait()


def say(line: object) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


async def main(directory: Path, port: int, pods: int, workloads: int) -> None:
    raise_open_files()
    contexts = [ssl.create_default_context(cafile=directory / "roots.pem") for _ in range(workloads)]
    for number, context in enumerate(contexts):
        context.load_cert_chain(directory / f"{number}.pem")
        context.set_alpn_protocols(["h2"])
        context.set_ecdh_curve("X25519")  # Envoy's first choice, whatever this machine's OpenSSL prefers
    proxies = [Proxy(Pod(number, workloads), contexts[number % workloads]) for number in range(pods)]
    while command := (await asyncio.to_thread(sys.stdin.readline)).strip():
        if command == "connect":
            await connect_all(proxies, port)
        elif command == "prime":
            await prime(proxies, workloads, port, directory / "served")
        elif command == "disconnect":
            disconnect_all(proxies)
        elif command == "expect":
            await endpoints_arrive(proxies)
        else:
            staying, leaving = proxies[: pods // 2], proxies[pods // 2 :]
            for proxy in leaving:
                proxy.disconnect()
            storm = asyncio.create_task(connect_all(leaving, port))
            await endpoints_arrive(staying)
            say("arrived")
            await storm
        megabytes = sum(proxy.received for proxy in proxies) / pods / 1e6
        resources, retries = max(proxy.resources for proxy in proxies), sum(proxy.retries for proxy in proxies)
        say(f"{resources} resources and {megabytes:.3f} MB to each, {retries} retries")


if __name__ == "__main__":
    uvloop.run(main(Path(sys.argv[1]), *map(int, sys.argv[2:])))
