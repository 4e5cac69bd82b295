"""Exec, attach and port-forward through the streaming server, as kubectl's WebSocket client uses it."""

import asyncio
import struct
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import UpgradeRefusedError, WebSocket
from tests.support.runtimes import Cri, CRICallError, needs_containers, runtime

pytestmark = [pytest.mark.ci, *needs_containers]


@pytest.fixture
async def cri(tmp_path: Path) -> AsyncIterator[Cri]:
    async with runtime(tmp_path) as client:
        yield client


async def connect(url: str, protocol: str = "v5.channel.k8s.io") -> tuple[HttpClient, WebSocket]:
    parts = urlsplit(url)
    client = HttpClient(f"http://{parts.netloc}")
    target = parts.path + (f"?{parts.query}" if parts.query else "")
    return client, await client.websocket(target, subprotocols=[protocol])


async def collect(websocket: WebSocket) -> dict[int, bytes]:
    """All messages up to the end, joined by channel."""
    channels: dict[int, bytes] = {}
    while (message := await asyncio.wait_for(websocket.receive(), 10)) is not None:
        assert isinstance(message, bytes)
        channels[message[0]] = channels.get(message[0], b"") + message[1:]
    return channels


async def exec_url(cri: Cri, container: str, command: list[str], **streams: Any) -> str:
    streams = {"stdout": True, "stderr": not streams.get("tty"), **streams}
    return (await cri.call("Exec", containerId=container, cmd=command, **streams))["url"]


async def test_exec_separates_streams_and_tells_the_exit_code(cri: Cri) -> None:
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"])
    url = await exec_url(cri, container, ["sh", "-c", "echo out; echo err >&2; exit 3"])
    client, websocket = await connect(url)
    channels = await collect(websocket)
    assert (channels[1], channels[2]) == (b"out\n", b"err\n")
    status = orjson.loads(channels[3])
    assert status["reason"] == "NonZeroExitCode"
    assert status["details"]["causes"] == [{"reason": "ExitCode", "message": "3"}]
    with pytest.raises(UpgradeRefusedError):  # the token worked once
        await connect(url)
    await client.close()


async def test_exec_speaks_the_older_and_the_base64_protocols(cri: Cri) -> None:
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"])
    failure = b"\x03command terminated with non-zero exit code: exit status 3"
    success = "3eyJtZXRhZGF0YSI6e30sInN0YXR1cyI6IlN1Y2Nlc3MifQ=="
    for protocol, sent, expected in (
        ("channel.k8s.io", b"\x003\n", [b"\x013\n", failure]),
        ("base64.channel.k8s.io", "0MAo=", ["1MAo="]),
        ("v4.base64.channel.k8s.io", "0MAo=", ["1MAo=", success]),
    ):
        url = await exec_url(cri, container, ["sh", "-c", "read code; echo $code; exit $code"], stdin=True)
        client, websocket = await connect(url, protocol)
        await websocket.send(sent)
        assert [await websocket.receive() for _ in expected] == expected
        assert await websocket.receive() is None
        await client.close()


async def test_exec_takes_stdin_until_the_close_message(cri: Cri) -> None:
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"])
    client, websocket = await connect(await exec_url(cri, container, ["cat"], stdin=True))
    data = bytes(range(256)) * 4000
    for start in range(0, len(data), 32768):
        await websocket.send(b"\x00" + data[start : start + 32768])
    await websocket.send(b"\xff\x00")
    channels = await collect(websocket)
    assert channels[1] == data
    assert orjson.loads(channels[3])["status"] == "Success"
    await client.close()


async def test_exec_on_a_terminal_resizes_and_signals(cri: Cri) -> None:
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"])
    client, websocket = await connect(await exec_url(cri, container, ["sh"], stdin=True, tty=True))
    await websocket.send(b"\x04" + orjson.dumps({"Width": 77, "Height": 33}))
    await websocket.send(b"\x00busybox stty size; test -t 0 && echo terminal\n")
    await websocket.send(b"\x00sleep 50\n")
    await cri.running(container, "sleep 50")
    await websocket.send(b"\x00\x03")  # ^C
    await websocket.send(b"\x00exit 4\n")
    channels = await collect(websocket)
    assert b"33 77\r\n" in channels[1]
    assert b"terminal\r\n" in channels[1]
    assert orjson.loads(channels[3])["details"]["causes"][0]["message"] == "4"
    await client.close()


async def test_a_client_that_goes_takes_its_process_along(cri: Cri) -> None:
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"])
    client, websocket = await connect(await exec_url(cri, container, ["sleep", "4321"], stdin=True))
    await cri.running(container, "sleep 4321")
    await websocket.close()
    await client.close()
    for _ in range(100):
        out, _, _ = await cri.exec(container, "sh", "-c", "cat /proc/[0-9]*/cmdline")
        if "4321" not in out.replace("cat", ""):
            return
        await SystemClock().sleep(0.05)
    raise AssertionError("the process lives on")


async def test_attach_shares_a_running_container_with_its_log(cri: Cri, tmp_path: Path) -> None:
    sandbox = await cri.sandbox("p", logDirectory=str(tmp_path / "logs"))
    loop = "while read line; do echo got $line; done; echo end"
    container = await cri.run(sandbox, "c", ["sh", "-c", loop], stdin=True, stdinOnce=True, logPath="c.log")
    answer = await cri.call("Attach", containerId=container, stdin=True, stdout=True, stderr=True)
    client, websocket = await connect(answer["url"])
    await websocket.send(b"\x00one\n")
    await websocket.send(b"\x00two\n")
    await websocket.send(b"\xff\x00")
    channels = await collect(websocket)
    assert channels[1] == b"got one\ngot two\nend\n"
    assert (await cri.finished(container))["exitCode"] == 0
    logged = [line.split(" ", 3)[3] for line in (tmp_path / "logs" / "c.log").read_text().splitlines()]
    assert logged == ["got one", "got two", "end"]
    await client.close()


@pytest.mark.long
async def test_a_slow_attached_client_does_not_stall_the_container(cri: Cri, tmp_path: Path) -> None:
    sandbox = await cri.sandbox("p", logDirectory=str(tmp_path / "logs"))
    script = "sleep 0.5; dd if=/dev/zero bs=1M count=30 2>/dev/null | busybox tr '\\0' x; echo; echo done"
    container = await cri.run(sandbox, "c", ["sh", "-c", script], logPath="c.log")
    answer = await cri.call("Attach", containerId=container, stdout=True)
    client, websocket = await connect(answer["url"])  # not read
    assert (await cri.finished(container))["exitCode"] == 0
    lines = (tmp_path / "logs" / "c.log").read_bytes().splitlines()
    assert lines[-1].endswith(b" F done")
    partial = [line for line in lines if b" P " in line[:50]]
    assert len(partial) == (30 << 20) // 16384 - 1
    await websocket.close()
    await client.close()


async def test_port_forward_reaches_the_pods_loopback(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["nc", "-l", "-p", "7001", "-e", "sh", "-c", "read line; echo got $line"])
    await cri.listening(container, 7001)
    url = (await cri.call("PortForward", podSandboxId=sandbox, port=[7001, 7002]))["url"]
    client, websocket = await connect(url, "v4.channel.k8s.io")
    await websocket.send(b"\x00ping\n")
    channels = await collect(websocket)
    assert channels[0] == struct.pack("<H", 7001) + b"got ping\n"
    assert channels[2] == struct.pack("<H", 7002)
    assert channels[3].startswith(struct.pack("<H", 7002) + b"failed to connect to localhost:7002")
    assert channels[3].endswith(b": connection refused")
    await client.close()


async def test_streams_are_refused_where_they_make_no_sense(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.create(sandbox, "c", ["sleep", "60"])
    with pytest.raises(CRICallError) as caught:
        await exec_url(cri, container, ["true"])
    assert caught.value.code == "FailedPrecondition"
    await cri.call("StartContainer", containerId=container)
    with pytest.raises(CRICallError) as caught:
        await cri.call("Exec", containerId=container, cmd=["sh"], tty=True, stdout=True, stderr=True)
    assert caught.value.code == "InvalidArgument"
    client, websocket = await connect(await exec_url(cri, container, ["no-such-program"]))
    status = orjson.loads((await collect(websocket))[3])
    assert "executable file not found" in status["message"]
    await client.close()
