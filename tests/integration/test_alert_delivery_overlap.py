"""``alerts test`` against the real Alertmanager, while an older notification is under way."""

import asyncio
import socket

import orjson
import pytest

from sextant._cluster.alertmanager.api import AlertmanagerClient
from sextant._cluster.alertmanager.delivery import send_test_alert
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.peers import needs_peer, peer
from tests.support.waits import becomes


@pytest.mark.long
@needs_peer("prometheus-alertmanager")
async def test_an_older_notification_is_not_taken_for_the_tests(tmp_path):
    older_arrived, test_arrived, may_accept = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def hook(request):
        is_test = b"SextantTest" in await request.body(1 << 20)
        (test_arrived if is_test else older_arrived).set()
        await (may_accept if is_test else test_arrived).wait()
        return Response(200)

    async def is_delivered(seconds):
        (delivery,) = await send_test_alert(client, {}, seconds, tmp_path / "log", SystemClock())
        return delivery.is_complete

    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    server, client = HttpServer(hook, [TCPListener()]), AlertmanagerClient(f"http://{address}")
    async with running({"hook": server}):
        receiver = {
            "name": "r",
            "webhook_configs": [{"url": f"http://127.0.0.1:{server.addresses[0][1]}", "send_resolved": False}],
        }
        route = {"receiver": "r", "group_by": ["alertname"], "group_wait": "0s", "group_interval": "1s"}
        (tmp_path / "config").write_bytes(orjson.dumps({"route": route, "receivers": [receiver]}))
        flags = [
            "--config.file=config",
            "--storage.path=data",
            "--cluster.listen-address=",
            f"--web.listen-address={address}",
        ]
        process = await asyncio.create_subprocess_exec(peer("prometheus-alertmanager"), *flags, cwd=tmp_path)
        try:
            await becomes(client.is_ready)
            await client.post_alert({"labels": {"alertname": "Older"}})
            await older_arrived.wait()
            assert not await is_delivered(3)
            may_accept.set()
            assert await is_delivered(30)
        finally:
            may_accept.set()
            process.kill()
            await process.wait()
            await client.close()
