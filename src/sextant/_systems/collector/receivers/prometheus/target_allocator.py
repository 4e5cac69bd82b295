"""The Target Allocator client, which fetches the scrape jobs assigned to this collector."""

import logging
import os
from typing import Any, Final
from urllib.parse import quote_plus, urlsplit

import yaml

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.limits import ClientLimits
from sextant._systems.collector.component import Settings
from sextant._systems.collector.net.config import ClientTLSConfig
from sextant._systems.collector.receivers.prometheus.config import PrometheusReceiverConfig, jobs_of, part_of

_MOST_BYTES: Final = 64 << 20
_TIMEOUT: Final = 30.0
_DISCOVERY: Final = ("static_configs", "_sd_configs")


class AllocationError(SextantError):
    """The Target Allocator did not return valid scrape jobs."""


class TargetAllocatorClient:
    """Polls the Target Allocator, and has ``manager`` scrape its jobs in addition to the configured ones."""

    def __init__(self, config: PrometheusReceiverConfig, manager: ScrapeManager, settings: Settings) -> None:
        assert config.target_allocator is not None
        self._given = config.config or {}
        self._config = config.target_allocator
        self._manager = manager
        self._settings = settings
        self._client: HttpClient | None = None
        self._answer = b""

    async def run(self, host: Host) -> None:
        """Poll until cancelled."""
        url = urlsplit(self._config.endpoint)
        tls = self._config.tls.made() if url.scheme == "https" else None
        limits = ClientLimits(response_bytes=_MOST_BYTES)
        self._client = HttpClient(f"{url.scheme}://{url.netloc}", tls, limits=limits, clock=host.clock)
        async for attempt in every(
            self._config.interval,
            "target allocation",
            self._settings.clock,
            self._settings.logger,
            first_after=0,
            foreseen=ValueError,
            complaint="Failed to retrieve job list",
            level=logging.ERROR,
        ):
            with attempt:
                await self._ask(self._client, url.path.rstrip("/"))

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()

    async def _ask(self, client: HttpClient, path: str) -> None:
        timeout = self._config.timeout or _TIMEOUT
        headers = [(name.lower(), str(value)) for name, value in self._config.headers.items()]
        reply = await client.request("GET", f"{path}/scrape_configs", headers=headers, timeout_seconds=timeout)
        if reply.status != 200:
            raise AllocationError(f"{self._config.endpoint}/scrape_configs answered {reply.status}")
        if reply.body == self._answer:
            return
        try:
            found = yaml.safe_load(reply.body.replace(b"$(SHARD)", os.environ.get("SHARD", "0").encode())) or {}
        except yaml.YAMLError as error:
            raise AllocationError(f"{self._config.endpoint}/scrape_configs is no YAML: {error}") from error
        jobs = [self._job(name, job) for name, job in found.items() if isinstance(job, dict)]
        part = part_of({**self._given, "scrape_configs": [*(self._given.get("scrape_configs") or []), *jobs]})
        self._manager.apply(jobs_of(part), part.global_.external_labels)
        self._answer = reply.body

    def _job(self, name: str, job: dict[str, Any]) -> dict[str, Any]:
        """Return a job that discovers its targets from the Target Allocator."""
        config = self._config
        url = f"{config.endpoint}/jobs/{quote_plus(name)}/targets?collector_id={config.collector_id}"
        discovery = {"refresh_interval": "30s", **(config.http_sd_config or {}), "url": url, "follow_redirects": False}
        if urlsplit(url).scheme == "https":
            discovery.setdefault("tls_config", _tls_config(config.tls))
        kept = {key: value for key, value in job.items() if not key.endswith(_DISCOVERY)}
        return {"job_name": name, **kept, **(config.http_scrape_config or {}), "http_sd_configs": [discovery]}


def _tls_config(tls: ClientTLSConfig) -> dict[str, Any]:
    """Convert the collector's client TLS settings to Prometheus' ``tls_config``."""
    converted = {
        "ca": tls.ca_pem,
        "ca_file": tls.ca_file,
        "cert": tls.cert_pem,
        "cert_file": tls.cert_file,
        "key": tls.key_pem,
        "key_file": tls.key_file,
        "server_name": tls.server_name_override,
        "insecure_skip_verify": tls.insecure_skip_verify,
        "min_version": "TLS13" if tls.min_version == "1.3" else "",
        "max_version": "TLS12" if tls.max_version == "1.2" else "",
    }
    return {key: value for key, value in converted.items() if value}
