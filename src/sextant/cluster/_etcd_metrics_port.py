"""The loopback port of etcd's metrics: 2381, or one after it if another program has that."""

import socket
from pathlib import Path

from sextant.cluster.layout import Layout
from sextant.cluster.ports import ETCD_METRICS_PORT
from sextant.cluster.settings import LOOPBACK
from sextant.foundation._reporting import report_progress
from sextant.foundation.files import write_if_changed

_CANDIDATES = 16


def choose_metrics_port(layout: Layout) -> None:
    """Choose the port for this run of the cluster. Its etcd must not be running."""
    candidates = range(ETCD_METRICS_PORT, ETCD_METRICS_PORT + _CANDIDATES)
    port = next(filter(is_free, candidates), ETCD_METRICS_PORT)
    if port == ETCD_METRICS_PORT:
        _file(layout).unlink(missing_ok=True)
    else:
        report_progress(f"etcd's metrics are on port {port}, since {ETCD_METRICS_PORT} is in use")
        write_if_changed(_file(layout), b"%d\n" % port)


def metrics_port(layout: Layout) -> int:
    return int(_file(layout).read_text()) if _file(layout).exists() else ETCD_METRICS_PORT


def is_free(port: int) -> bool:
    try:
        socket.create_server((LOOPBACK, port)).close()
    except OSError:
        return False
    return True


def _file(layout: Layout) -> Path:
    return layout.run / "etcd-metrics-port"
