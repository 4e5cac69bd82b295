"""Messages of syslog over the network."""

import asyncio
import socket
import ssl
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.selfsigned import self_signed
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.receivers.sockets.streams import ConnectionAddresses, StreamServer
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import configured, items, receiver
from tests.support.waits import delivered, until

NEW = "<34>1 2003-10-11T22:14:15.003Z host su - ID47 - hello"
OLD = "<34>Oct 11 22:14:15 host su: hello"


async def received(config: str, data: list[bytes], port: int, *, is_tcp: bool) -> list[dict[str, Any]]:
    sink = Sink()
    async with StandaloneHost("test", SystemClock()) as host:
        stage = receiver("syslog", config, {Signal.LOGS: sink})
        await stage.start(host)
        try:
            if is_tcp:
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                for part in data:
                    writer.write(part)
                    await writer.drain()
                writer.close()
                await writer.wait_closed()
            else:
                with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
                    for part in data:
                        sender.sendto(part, ("127.0.0.1", port))
            await delivered()
        finally:
            await stage.stop()
    return [record for one in sink.payloads for record in items(one)]


async def test_streams() -> None:
    port = free_port()
    config = f"protocol: rfc5424\ntcp: {{listen_address: '127.0.0.1:{port}', add_attributes: true}}"
    data = [NEW.encode() + b"\n" + NEW.encode()[:10], NEW.encode()[10:]]
    records = await received(config, data, port, is_tcp=True)
    assert [record["attributes"]["message"] for record in records] == ["hello", "hello"]
    assert records[0]["attributes"]["net.transport"] == "IP.TCP"
    assert records[0]["attributes"]["net.host.port"] == str(port)
    assert records[0]["time_unix_nano"] == 1065910455003000000
    assert records[0]["severity_number"] == 18


async def test_new_connections_get_a_renewed_certificate(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def serve(reader: asyncio.StreamReader, _: ConnectionAddresses) -> None:
        lines.append(await reader.readline())

    lines: list[bytes] = []
    clock, file = VirtualClock(), tmp_path / "own.pem"
    old, new = (self_signed(["127.0.0.1"], SystemClock().now(), owner=name, valid=timedelta(1)) for name in "ab")
    file.write_bytes(b"".join(old))
    server = StreamServer(settings_for("syslog", clock=clock), "127.0.0.1:0", serve, ServerTLS(str(file), str(file)))
    await server.start()
    try:
        writers = []
        for content, served in ((b"".join(old), old), (new[0], old), (b"".join(new), new)):
            file.write_bytes(content)
            await clock.advance(2)
            trust = ssl.create_default_context(cadata=served[0].decode())
            writers.append((await asyncio.open_connection(*server.address, ssl=trust))[1])
        for writer in writers:
            writer.write(b"still open\n")
        await until(lambda: lines == [b"still open\n"] * 3)
        for writer in writers:
            writer.close()
            await writer.wait_closed()
    finally:
        await server.stop()
    assert caplog.text.count("the old one stays in use") == 1


async def test_a_renewal_that_keeps_failing_leaves_no_socket_open(tmp_path, monkeypatch):
    async def refuse(_serve, *, sock, **_):
        given.append(sock)
        raise OSError("no memory")

    given, clock, file = [], VirtualClock(), tmp_path / "own.pem"
    old, new = (self_signed(["127.0.0.1"], SystemClock().now(), owner=name, valid=timedelta(1)) for name in "ab")
    file.write_bytes(b"".join(old))
    server = StreamServer(settings_for("syslog", clock=clock), "127.0.0.1:0", None, ServerTLS(str(file), str(file)))
    await server.start()
    file.write_bytes(b"".join(new))
    with monkeypatch.context() as patches:
        patches.setattr(asyncio, "start_server", refuse)
        await clock.advance(3)
    await server.stop()
    assert len(given) > 1
    assert {sock.fileno() for sock in given} == {-1}


async def test_counted_octets() -> None:
    port = free_port()
    config = f"protocol: rfc5424\nenable_octet_counting: true\ntcp: {{listen_address: '127.0.0.1:{port}'}}"
    text = NEW.replace("hello", "two\nlines")
    frame = f"{len(text)} {text}".encode()
    records = await received(config, [frame + frame[:7], frame[7:]], port, is_tcp=True)
    assert [record["attributes"]["message"] for record in records] == ["two\nlines"] * 2


async def test_datagrams() -> None:
    port = free_port()
    config = f"protocol: rfc3164\nudp: {{listen_address: '127.0.0.1:{port}'}}\nattributes: {{a: b}}"
    records = await received(config, [f"{OLD}\n\0".encode(), b"none"], port, is_tcp=False)
    assert records[0]["attributes"]["message"] == "hello"
    assert records[0]["attributes"]["a"] == "b"
    assert records[1]["body"] == "none"


def test_wrong_configurations() -> None:
    for config, message in (
        ("protocol: rfc5424", "need tcp config or udp config"),
        ("protocol: rfc5424\nudp: {}", "missing required parameter 'listen_address'"),
        ("udp: {listen_address: ':1'}", "missing field 'protocol'"),
        (
            "protocol: rfc5424\nenable_octet_counting: true\nudp: {listen_address: ':1'}",
            "octet_counting and non_transparent_framing is not compatible with UDP",
        ),
    ):
        with pytest.raises(InvalidError, match=message):
            configured("telemetry.receiver", "syslog", config)


def with_nul_trailer(port: int, settings: str = "") -> str:
    tcp = f"{{listen_address: '127.0.0.1:{port}', {settings}}}"
    return f"protocol: rfc5424\nnon_transparent_framing_trailer: NUL\ntcp: {tcp}"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16le"])
@pytest.mark.parametrize("end", ["\0", "\n", "\0\n", "\0\r\n", "\n\0"])
async def test_with_a_nul_trailer_a_message_ends_there_or_at_a_line_end(end: str, encoding: str) -> None:
    port, frame = free_port(), (NEW + end).encode(encoding)
    config = with_nul_trailer(port, f"encoding: {encoding}")
    records = await received(config, [frame + frame[:7], frame[7:]], port, is_tcp=True)
    assert [record["attributes"]["message"] for record in records] == ["hello"] * 2


async def test_a_nul_trailer_that_a_pattern_splits_at_is_in_the_body_but_not_in_the_message() -> None:
    port, frame = free_port(), NEW.replace("hello", "two\nlines") + "\0"
    config = with_nul_trailer(port, r"multiline: {line_end_pattern: '\x00'}")
    records = await received(config, [frame.encode() * 2], port, is_tcp=True)
    assert [record["attributes"]["message"] for record in records] == ["two\nlines"] * 2
    assert [record["body"] for record in records] == [frame] * 2


def test_a_limit_that_would_not_hold_is_refused() -> None:
    config = "protocol: rfc5424\ntcp: {listen_address: '127.0.0.1:0'}\nmax_octets: 100"
    with pytest.raises(InvalidError, match="'max_octets' is not supported"):
        receiver("syslog", config, {Signal.LOGS: Sink()})


def test_udp_beside_tcp_is_warned_of(caplog: pytest.LogCaptureFixture) -> None:
    config = "protocol: rfc5424\ntcp: {listen_address: '127.0.0.1:0'}\nudp: {listen_address: '127.0.0.1:0'}"
    receiver("syslog", config, {Signal.LOGS: Sink()})
    (message,) = caplog.messages
    assert "'udp' has no effect" in message
