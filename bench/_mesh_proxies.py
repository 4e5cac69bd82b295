"""Many delta xDS clients in one process, each on its own connection: ``python -m bench._mesh_proxies PORT COUNT``.

They subscribe and acknowledge as Envoy does. Equal responses are read once, so that the server is what is measured.
"""

import asyncio
import struct
import sys
from functools import lru_cache, partial
from typing import Any

from sextant.mesh.xds.messages import SCHEMA
from sextant.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES
from sextant.wire.grpc.framing import frame
from sextant.wire.http.hpack import encode_plain
from sextant.wire.limits import raise_open_files
from sextant.wire.proto.codec import Schema

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
METHOD = b"/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
HEAD = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", METHOD),
    (b":authority", b"xds"),
    (b"content-type", b"application/grpc"),
]
RESPONSE = Schema("Entry: 3 name string\nDelta: 2 resources *Entry, 4 type_url string, 5 nonce string")["Delta"]


def h2(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack("!IBI", len(payload) << 8 | kind, flags, stream) + payload


def request(type_url: str, **fields: Any) -> bytes:
    return h2(DATA, 0, 1, frame(SCHEMA["DeltaDiscoveryRequest"].encode({"type_url": type_url, **fields})))


@lru_cache(maxsize=64)
def answer(message: bytes) -> bytes:
    response = RESPONSE.decode(message)
    acknowledgement = request(response["type_url"], response_nonce=response["nonce"])
    if response["type_url"] == CLUSTER:
        names = [one["name"] for one in response["resources"] if one["name"].startswith("outbound")]
        return acknowledgement + request(ENDPOINTS, resource_names_subscribe=names) + request(LISTENER)
    return acknowledgement + (
        request(ROUTES, resource_names_subscribe=["80"]) if response["type_url"] == LISTENER else b""
    )


class Proxy(asyncio.Protocol):
    def __init__(self, number: int) -> None:
        self._node = {"id": f"sidecar~10.0.0.1~app-{number}.default~default.svc.cluster.local"}
        self._frames = self._messages = b""

    def connection_made(self, transport: Any) -> None:
        self._write = transport.write
        windows = h2(SETTINGS, 0, 0, struct.pack("!HI", 4, 1 << 28)) + h2(
            WINDOW_UPDATE, 0, 0, struct.pack("!I", 1 << 28)
        )
        self._write(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + windows
            + h2(HEADERS, 4, 1, encode_plain(HEAD))
            + request(CLUSTER, node=self._node)
        )

    def connection_lost(self, exc: Exception | None) -> None:
        sys.exit(f"a proxy has lost its connection: {exc}")

    def data_received(self, data: bytes) -> None:
        data = self._frames + data
        while len(data) >= (end := 9 + int.from_bytes(data[:3])):
            kind, flags, payload, data = data[3], data[4], data[9:end], data[end:]
            if kind == DATA:
                self._messages += payload
            elif kind in (SETTINGS, PING) and not flags:
                self._write(h2(kind, 1, 0, payload if kind == PING else b""))
        self._frames = data
        while len(self._messages) >= (end := 5 + int.from_bytes(self._messages[1:5])):
            self._write(answer(self._messages[5:end]))
            self._messages = self._messages[end:]


async def main(port: int, count: int) -> None:
    raise_open_files()
    for number in range(count):
        # one address has too few ports
        source = f"127.0.2.{1 + number // 5000}", 0
        await asyncio.get_running_loop().create_connection(partial(Proxy, number), "127.0.0.1", port, local_addr=source)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
