"""The loopback port of etcd's metrics: 2381, or one after it if another program has that.

etcd serves them on a Unix socket, and the supervisor passes on the requests of the allowed users.
"""

import asyncio
import logging
import socket
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.ports import ETCD_METRICS_PORT
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.reporting import report_progress

METRICS_SOCKET = "etcd-metrics:0"
"""The socket's name in the directory ``run``. etcd takes a Unix socket only as HOST:PORT, in its working directory."""
_CANDIDATES = 16

logger = logging.getLogger("sextant.cluster")


async def serve_etcd_metrics(layout: Layout, clock: Clock) -> None:
    """Serve the port until cancelled, and try again while it is taken."""
    from sextant._shared.wire.http.server import TCPListener
    from sextant._shared.wire.http.socket_proxy import socket_proxy

    async def serve() -> None:
        proxy = socket_proxy(TCPListener(LOOPBACK, metrics_port(layout)), layout.run / METRICS_SOCKET, clock)
        async with StandaloneHost("etcd's metrics", clock) as host:
            try:
                await proxy.start(host)
                await asyncio.Event().wait()
            finally:
                await proxy.stop()

    await guard("the port of etcd's metrics", serve, clock, Backoff(1.0, 60.0), logger)


def choose_metrics_port(layout: Layout) -> None:
    """Choose the port for this run of the cluster. Its etcd must not be running."""
    candidates = range(ETCD_METRICS_PORT, ETCD_METRICS_PORT + _CANDIDATES)
    port = next(filter(_is_free, candidates), ETCD_METRICS_PORT)
    if port == ETCD_METRICS_PORT:
        _file(layout).unlink(missing_ok=True)
    else:
        report_progress(f"etcd's metrics are on port {port}, since {ETCD_METRICS_PORT} is in use")
        write_if_changed(_file(layout), b"%d\n" % port)


def metrics_port(layout: Layout) -> int:
    return int(_file(layout).read_text()) if _file(layout).exists() else ETCD_METRICS_PORT


def _is_free(port: int) -> bool:
    try:
        socket.create_server((LOOPBACK, port)).close()
    except OSError:
        return False
    return True


def _file(layout: Layout) -> Path:
    return layout.run / "etcd-metrics-port"
