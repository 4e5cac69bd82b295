"""What a process wrote before its end reaches the client, however slow that is."""

import asyncio
import os
from unittest.mock import AsyncMock, Mock

from sextant.foundation.clock import SystemClock
from sextant.runtime.pods.execs import Exec
from sextant.runtime.streaming import server
from sextant.runtime.system.descriptors import Descriptor
from waits import until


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
