"""Health, readiness and metrics as every server answers them."""

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.pages import StatusPages
from sextant._shared.wire.http.server import HttpServer, TCPListener


@pytest.mark.parametrize(
    ("target", "status", "beginning"),
    [
        ("/livez", 200, "ok"),
        ("/readyz", 500, "[+]ping ok\n[-]cache failed: reason withheld\nreadyz check failed\n"),
        ("/readyz?exclude=cache&verbose", 200, "[+]ping ok\n[+]cache excluded: ok\nreadyz check passed\n"),
        ("/readyz/cache", 500, "internal server error: not synced"),
        ("/readyz/other", 404, "404 page not found\n"),
        ("/other", 404, "404 page not found\n"),
        ("/metrics", 200, "ships 3\n# HELP process_cpu_seconds_total"),
    ],
)
async def test_status_pages(target, status, beginning):
    pages = StatusPages({"cache": lambda: "not synced"}, lambda: ["ships 3"])
    server = HttpServer(pages, [TCPListener()])
    async with running({"server": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")
        reply = await client.request("GET", target)
        await client.close()
    assert (reply.status, reply.body.decode()[: len(beginning)]) == (status, beginning)
