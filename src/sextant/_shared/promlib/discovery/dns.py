"""``dns_sd_configs``: targets from DNS records."""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.discovery.dns_client import SETTINGS_FILE, ResolutionError, ResolverSettings, resolve
from sextant._shared.promlib.discovery.dns_messages import Record
from sextant._shared.promlib.discovery.metrics import DNS_LOOKUP_FAILURES
from sextant._shared.promlib.discovery.refresh import refresh_loop
from sextant._shared.promlib.discovery.settings import DnsDiscovery
from sextant._shared.promlib.discovery.target_group import ADDRESS, KIND, Publish, TargetGroup

_LOGGER = logging.getLogger("sextant.scrape.discovery")


class DnsDiscoverer:
    """Resolves all names at every refresh interval. A name whose lookup fails keeps its previous targets."""

    def __init__(self, settings: DnsDiscovery, resolver: ResolverSettings | Path = SETTINGS_FILE) -> None:
        self._settings = settings
        self._resolver = resolver

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Refresh the targets until cancelled."""
        await refresh_loop("dns", self._settings.refresh_interval, self._refresh, publish, clock)

    async def _refresh(self) -> Sequence[TargetGroup]:
        known = self._resolver
        resolver = ResolverSettings.read(known) if isinstance(known, Path) else known
        groups = await asyncio.gather(*(self._group(name, resolver) for name in self._settings.names))
        return [group for group in groups if group is not None]

    async def _group(self, name: str, resolver: ResolverSettings) -> TargetGroup | None:
        try:
            records = await resolve(name, self._settings.type.upper(), resolver)
        except ResolutionError as error:
            DNS_LOOKUP_FAILURES.inc()
            _LOGGER.warning("Error refreshing DNS targets", extra={"err": str(error)})
            return None
        return TargetGroup(name, [self._labels(name, record) for record in records])

    def _labels(self, name: str, record: Record) -> dict[str, str]:
        host = f"[{record.target}]" if ":" in record.target else record.target.rstrip(".")
        labels = {ADDRESS: f"{host}:{record.port or self._settings.port}", "__meta_dns_name": name}
        if record.type == "SRV":
            labels["__meta_dns_srv_record_target"] = record.target
            labels["__meta_dns_srv_record_port"] = str(record.port)
        elif record.type in {"MX", "NS"}:
            labels[f"__meta_dns_{record.type.lower()}_record_target"] = record.target
        return labels


FACTORY: Final = Factory(
    KIND, "dns", DnsDiscovery, lambda settings, _: DnsDiscoverer(settings), stability=Stability.BETA
)
