"""Deadlines follow the clock that a client or a server was given."""

import asyncio

import pytest

from sextant._shared.foundation.clock import VirtualClock, timeout
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, GrpcServer, Services, Status
from sextant._shared.wire.http.server import UnixListener


async def test_a_timeout_ends_when_its_clock_says_so():
    clock = VirtualClock()

    async def wait():
        async with timeout(clock, 3600):
            await asyncio.Event().wait()

    waiting = asyncio.create_task(wait())
    await clock.advance(3599)
    assert not waiting.done()
    await clock.advance(1)
    with pytest.raises(TimeoutError):
        await waiting


@pytest.mark.parametrize("side", ["client", "server"])
async def test_virtual_time_ends_a_call(side, tmp_path):
    clocks, asked = {side: VirtualClock()}, asyncio.Event()

    async def never(request, call):
        asked.set()
        await asyncio.Event().wait()

    services = Services()
    services.unary("/t.T/Never", never)
    server = GrpcServer(services, [UnixListener(str(tmp_path / "s"))], clock=clocks.get("server"))
    async with running({"server": server}):
        channel = GrpcChannel(f"unix://{tmp_path}/s", clock=clocks.get("client"))
        call = asyncio.create_task(channel.unary("/t.T/Never", b"", timeout_seconds=100))
        await asked.wait()
        await clocks[side].advance(101)
        with pytest.raises(GrpcError) as ended:
            await call
        await channel.close()
    assert ended.value.code is Status.DEADLINE_EXCEEDED
