"""Prometheus merging: points a pod's scrape annotations at the proxy, which scrapes the application in turn."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote

from sextant._systems.mesh.inject.agent import METRICS_PATH, PROBE_PORT, ScrapeTarget
from sextant._systems.mesh.inject.capture import InjectionError, flag

_MERGE: Final = "prometheus.istio.io/merge-metrics"
_SCRAPE, _PORT, _PATH = (f"prometheus_io_{name}" for name in ("scrape", "port", "path"))
_TARGETS: Final = "prometheus_istio_io_scrape_targets"
_PROXY_PORTS: Final = (15000, 15001, 15004, 15006, 15008, 15020, 15021, 15053, 15090)


def merge_metrics(annotations: Mapping[str, str], *, by_default: bool) -> tuple[dict[str, str], list[ScrapeTarget]]:
    """Return a pod's annotations with the proxy as its scrape target, and the targets that they named before.

    Nothing changes if the pod opts out of scraping or merging, or already names the proxy's port.

    Raises:
        InjectionError: a target's port is invalid or is one of the proxy's own.

    """
    # Prometheus does not distinguish prometheus.io/port from prometheus.io.port
    names = {key: re.sub(r"\W", "_", key, flags=re.ASCII) for key in annotations}
    given = {name: annotations[key] for key, name in names.items() if name in (_SCRAPE, _PORT, _PATH, _TARGETS)}
    is_wanted = flag(given.get(_SCRAPE), default=True) and flag(annotations.get(_MERGE), default=by_default)
    if not is_wanted or given.get(_PORT) == str(PROBE_PORT):
        return dict(annotations), []
    listed = [entry.partition(":")[::2] for entry in given.get(_TARGETS, "").split(",") if entry.strip()]
    if not listed and any(given.values()):
        listed = [(given.get(_PORT) or "80", given.get(_PATH, ""))]
    kept = {key: value for key, value in annotations.items() if names[key] not in given}
    ours = {"prometheus.io/scrape": "true", "prometheus.io/port": str(PROBE_PORT), "prometheus.io/path": METRICS_PATH}
    return kept | ours, [_target(port.strip(), path.strip()) for port, path in listed]


def _target(port: str, path: str) -> ScrapeTarget:
    if not (port.isascii() and port.isdecimal() and len(port) < 10 and 0 < int(port) <= 65535):
        raise InjectionError(f"invalid prometheus scrape configuration: invalid port {port!r}")
    if int(port) in _PROXY_PORTS:
        raise InjectionError(
            f"invalid prometheus scrape configuration: port {port} is the proxy's own, and its metrics are merged; "
            f'name the application\'s port, or set the annotation {_MERGE} to "false"'
        )
    return ScrapeTarget(int(port), quote("/" + (path or "/metrics").removeprefix("/"), safe="/?&=%:,"))
