"""What listens on the node's loopback is out of the pods' reach, although host ports need loopback to be routed."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import output_of
from sextant._tools.testkit.ports import free_port
from tests.support.runtimes import config_for, needs_containers, runtime

pytestmark = needs_containers

ANY_IPV4 = 0x0800


@contextlib.contextmanager
def listener() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        sock.settimeout(1)
        yield sock


def checksum(data: bytes) -> int:
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def frame(bridge: bytes, source: str, port: int) -> bytes:
    """A datagram for 127.0.0.1 that no routing table of a pod would send, addressed to the bridge itself."""
    payload = struct.pack("!HHHH", 40000, port, 13, 0) + b"hello"
    head = struct.pack(
        "!BBHHHBBH4s4s", 0x45, 0, 20 + len(payload), 1, 0, 64, 17, 0, socket.inet_aton(source), b"\x7f\0\0\1"
    )
    head = head[:10] + struct.pack("!H", checksum(head)) + head[12:]
    return bridge + b"\x02\0\0\0\0\1" + struct.pack("!H", ANY_IPV4) + head + payload


async def test_a_pod_that_makes_its_own_packets_does_not_reach_loopback(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(TableSeal, "is_broken", lambda _seal: False)  # the rule that is deleted below stays away
    config = config_for(tmp_path)
    async with runtime(tmp_path, config) as cri:
        sandbox = await cri.sandbox("p")
        status = await cri.call("PodSandboxStatus", podSandboxId=sandbox)
        address = status["status"]["network"]["ip"]
        name = config.network.name
        link = orjson.loads(await output_of("ip", "-json", "link", "show", name))[0]
        mac = bytes.fromhex(link["address"].replace(":", ""))
        pin = config.root / "sandboxes" / sandbox / "ns" / "net"
        raw = await asyncio.to_thread(open_socket, pin, socket.AF_PACKET, socket.SOCK_RAW)
        with raw, listener() as near:
            raw.bind(("eth0", ANY_IPV4))
            sent = frame(mac, address, near.getsockname()[1])
            raw.send(sent)
            with pytest.raises(TimeoutError):
                await asyncio.to_thread(near.recv, 100)
            # Without the rule it arrives: the frame is right, and the rule is what holds it.
            await output_of("nft", "delete", "chain", "ip", f"sextant-pods-{name}", "input")
            raw.send(sent)
            assert await asyncio.to_thread(near.recv, 100) == b"hello"


async def test_a_host_port_answers_on_loopback(tmp_path: Path) -> None:
    async with runtime(tmp_path) as cri:
        port = free_port()
        mapping = {"hostPort": port, "containerPort": 80, "protocol": "TCP"}
        sandbox = await cri.sandbox("p", portMappings=[mapping])
        await cri.run(sandbox, "c", ["sh", "-c", "while true; do echo here | nc -l -p 80; done"])
        assert await answer(port) == b"here\n"


async def answer(port: int) -> bytes:
    clock = SystemClock()
    for _ in range(50):
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            try:
                async with asyncio.timeout(2):
                    return await reader.readline()
            finally:
                writer.close()
        await clock.sleep(0.1)
    raise AssertionError("the host port does not answer")
