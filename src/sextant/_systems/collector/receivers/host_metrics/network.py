"""The ``network`` scraper: interface and connection metrics."""

from collections import Counter
from typing import Any, Final

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.receivers.host_metrics.base import NameMatch, ScraperConfig, chooser
from sextant._systems.collector.receivers.host_metrics.cpu import SCOPE
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog

_STATES: Final = {
    "01": "ESTABLISHED", "02": "SYN_SENT", "03": "SYN_RECV", "04": "FIN_WAIT1", "05": "FIN_WAIT2", "06": "TIME_WAIT",
    "07": "CLOSE", "08": "CLOSE_WAIT", "09": "LAST_ACK", "0A": "LISTEN", "0B": "CLOSING",
}  # fmt: skip
_FIELDS: Final = {"io": 0, "packets": 1, "errors": 2, "dropped": 3}
_SENT: Final = 8
"""The column at which the transmit counters begin."""
_CONNTRACK: Final = "/proc/sys/net/netfilter/nf_conntrack_"


class InterfaceMatch(NameMatch, frozen=True):
    """A filter that matches network interfaces by name."""

    interfaces: list[str] = msgspec.field(default_factory=list)


class NetworkConfig(ScraperConfig, frozen=True):
    """Configuration of the ``network`` scraper."""

    catalog = catalog(
        f"{SCOPE}networkscraper",
        """
        system.network.connections | {connections} | updown int | protocol state | Connections
        -system.network.conntrack.count | {entries} | updown int | | Connections that the packet filter follows
        -system.network.conntrack.max | {entries} | updown int | | How many it can follow
        system.network.dropped | {packets} | counter int | device direction | Packets that were dropped
        system.network.errors | {errors} | counter int | device direction | Errors
        system.network.io | By | counter int | device direction | Bytes sent and received
        system.network.packets | {packets} | counter int | device direction | Packets sent and received
        """,
    )
    include: InterfaceMatch = InterfaceMatch()
    exclude: InterfaceMatch = InterfaceMatch()

    def scraper(self, files: HostFiles, clock: Clock) -> NetworkScraper:
        del clock
        return NetworkScraper(self, files)


class NetworkScraper:
    """Scrapes network metrics from /proc/1/net.

    That is the host's network namespace, even if the collector runs in another.
    """

    def __init__(self, config: NetworkConfig, files: HostFiles) -> None:
        self._files = files
        self._net = "/proc/1/net" if files.root else "/proc/net"
        self._is_chosen = chooser(
            config.include.test(config.include.interfaces, "network interface include filters"),
            config.exclude.test(config.exclude.interfaces, "network interface exclude filters"),
        )

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        for line in self._files.text(f"{self._net}/dev").splitlines()[2:]:
            name, _, rest = line.rpartition(":")
            values = list(map(int, rest.split()))
            if not self._is_chosen(name.strip()):
                continue
            for direction, begin in (("transmit", _SENT), ("receive", 0)):
                for metric, place in _FIELDS.items():
                    builder.add(
                        f"system.network.{metric}", values[begin + place], device=name.strip(), direction=direction
                    )
        if builder.is_enabled("system.network.connections"):
            self._add_connections(builder)
        for name in ("count", "max"):
            if builder.is_enabled(f"system.network.conntrack.{name}"):
                builder.add(f"system.network.conntrack.{name}", int(self._files.text(f"{_CONNTRACK}{name}")))

    def _add_connections(self, builder: MetricsRecorder) -> None:
        counts = Counter(dict.fromkeys(_STATES.values(), 0))
        for name in ("tcp", "tcp6"):
            if self._files.path(f"{self._net}/{name}").exists():
                lines = self._files.text(f"{self._net}/{name}").splitlines()[1:]
                counts.update(_STATES.get(line.split()[3], "NONE") for line in lines)
        for state, count in counts.items():
            builder.add("system.network.connections", count, protocol="tcp", state=state)
