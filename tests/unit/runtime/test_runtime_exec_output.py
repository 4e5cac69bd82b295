"""What a process wrote before its end reaches the client, however slow that is; a stream that fails is no success."""

import asyncio
import os
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._systems.containers.runtime.errors import DeadlineExceededError
from sextant._systems.containers.runtime.pods.execs import Exec, ExecService
from sextant._systems.containers.runtime.streaming import server
from sextant._systems.containers.runtime.system.descriptors import Descriptor
from tests.support.waits import delivered, until


async def test_a_slow_client_gets_the_end_of_the_output(monkeypatch):
    async def send(message):
        if not received:
            os.write(writer, b" and last")
            has_exited.set()
            await until(lambda: output.number < 0)
        received.extend(message[1:])

    async def exit_status():
        await has_exited.wait()
        return {"exitCode": 0}

    monkeypatch.setattr(server, "_DRAIN_SECONDS", 0)
    reader, writer = os.pipe()
    output, received, has_exited = Descriptor(reader), bytearray(), asyncio.Event()
    os.write(writer, b"first")
    process = Exec("e", Mock(), Mock(line=exit_status), None, output, None, tty=False)
    streaming = server.StreamingServer("127.0.0.1", Mock(), Mock(), AsyncMock(), SystemClock())
    code = await streaming._converse(Mock(send=send, receive=asyncio.Event().wait), process, {})
    os.close(writer)
    assert (code, received) == (0, b"first and last")


async def attach(talk, websocket):
    talk.line = AsyncMock(return_value={"ok": True})
    containers = Mock(link=lambda _: Mock(open=AsyncMock(return_value=talk)))
    streaming = server.StreamingServer(
        "127.0.0.1", Mock(), containers, Mock(take_direct_streams=lambda _: None), SystemClock()
    )
    await streaming._attach(websocket, {"containerId": "c", "stdin": True, "stdout": True})


async def test_an_attachment_that_breaks_is_no_success():
    websocket = AsyncMock(receive=asyncio.Event().wait)
    with pytest.raises(OSError, match="no buffer space"):
        await attach(Mock(frame=AsyncMock(side_effect=OSError("no buffer space"))), websocket)
    websocket.send.assert_not_called()


async def test_input_for_a_container_that_has_ended_costs_none_of_its_output():
    async def frame():
        await delivered()
        return next(frames, None)

    frames, typed = iter([(server.STDOUT, b"last")]), asyncio.Queue()
    typed.put_nowait(b"\0too late")
    websocket = AsyncMock(receive=typed.get)
    await attach(Mock(frame=frame, send_frame=AsyncMock(side_effect=BrokenPipeError)), websocket)
    assert [call.args[0] for call in websocket.send.call_args_list] == [b"\1last", b"\3" + server.exit_status(0)]


@pytest.mark.parametrize("does_child_end", [True, False])
async def test_the_child_of_a_timed_out_probe_can_write_for_a_while(does_child_end):
    (out, out_writer), (err, err_writer) = os.pipe(), os.pipe()
    process = Exec("e", Mock(), Mock(line=asyncio.Event().wait), None, Descriptor(out), Descriptor(err), tty=False)
    clock = VirtualClock()
    service = ExecService(Mock(), Mock(), Mock(), clock)
    service.start, service.kill = AsyncMock(return_value=process), AsyncMock()
    with pytest.raises(DeadlineExceededError):
        await service.run(Mock(), ["sh", "-c", "pg_isready"], 0.001)
    service.kill.assert_awaited_once_with(process)
    writers = Descriptor(out_writer), Descriptor(err_writer)
    for writer in writers:
        assert await writer.write(bytes(2 << 20))  # more than a pipe holds
        if does_child_end:
            writer.close()
    if not does_child_end:
        await clock.advance(61)
    await until(lambda: process.stdout.number == process.stderr.number == -1)
    for writer in writers:
        writer.close()
