"""The valid settings of a ``prometheus.yml`` that will not work. ``promtool`` and the server both report them."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from sextant.foundation.deferred import DeferredModule
from sextant.metrics.config.document import Config
from sextant.metrics.config.sections import RemoteWrite
from sextant.prometheus.config.decode import DiscoveryConfigs
from sextant.prometheus.config.fields import Settings, declared
from sextant.prometheus.discovery.catalog import discovery_problem
from sextant.prometheus.discovery.settings import KubernetesDiscovery
from sextant.prometheus.scrape.config import ScrapeConfig
from sextant.prometheus.textparse.formats import Protocol

if TYPE_CHECKING:
    from sextant.foundation import extras
else:
    extras = DeferredModule("sextant.foundation.extras")


_USE_A_PROXY = "use a proxy that signs requests"


def config_warnings(config: Config, jobs: Sequence[ScrapeConfig]) -> list[str]:
    """Return a warning for each setting of ``config`` and its ``jobs`` that has no effect or cannot work here.

    It makes no connection and reads no credentials.
    """
    found = [f'scrape job "{job.job_name}": {text}' for job in jobs for text in _job_problems(job)]
    for index, alertmanager in enumerate(config.alerting.alertmanagers):
        texts = list(_problems(alertmanager, alertmanager.discovery))
        if alertmanager.sigv4 is not None:
            texts.append(f"sigv4 is not supported; {_USE_A_PROXY}")
        found += [f"alertmanagers[{index}]: {text}" for text in texts]
    for index, writer in enumerate(config.remote_write):
        ignored = ("round_robin_dns", "failed_request_logging", "convert_nhcb_to_classic")
        texts = [signing_problem(writer), *_secret_references(writer), *_without_effect(writer, *ignored)]
        if writer in config.remote_write[:index]:
            texts.append("an identical entry comes before this one, which has no effect")
        found += [f"remote_write {writer.url}: {text}" for text in texts if text]
    found += [
        f"remote_read {reader.url}: {text}" for reader in config.remote_read for text in _secret_references(reader)
    ]
    tsdb = config.storage.tsdb
    found += [f"storage.tsdb: {text}" for text in _without_effect(tsdb, "stale_series_compaction_threshold")]
    found += [f"storage.tsdb.chunk_encoding: {text}" for text in _without_effect(tsdb.chunk_encoding, "floats")]
    if config.runtime.log_level != "info":
        found.append("runtime: log_level has no effect")
    if config.tracing is not None:
        found.append("tracing is not supported: the server sends no traces")
    return list(dict.fromkeys(found))


def signing_problem(writer: RemoteWrite) -> str:
    """Return why the requests of a remote-write endpoint cannot be signed as configured, or "" if they can."""
    for name in ("azuread", "google_iam"):
        if getattr(writer, name) is not None:
            return f"{name} is not supported; {_USE_A_PROXY}"
    if writer.sigv4 is not None and (missing := extras.missing_extra("aws")):
        return f"sigv4 {missing}"
    return ""


def _job_problems(job: ScrapeConfig) -> Iterator[str]:
    yield from _problems(job, job.discovery)
    if Protocol.OPENMETRICS_2_0_0 in job.protocols:
        yield f"{Protocol.OPENMETRICS_2_0_0} in scrape_protocols has no effect: targets are not asked for it"


def _problems(section: Settings, discovery: DiscoveryConfigs) -> Iterator[str]:
    yield from _secret_references(section)
    for key, mechanisms in discovery.by_key.items():
        for settings in mechanisms:
            yield from filter(None, [discovery_problem(key, settings)])
            yield from _secret_references(settings)
            if isinstance(settings, KubernetesDiscovery):
                ignored = _without_effect(settings.http.tls_config, "min_version", "max_version")
                yield from (f"{key}: tls_config.{text}" for text in ignored)


def _secret_references(section: Settings) -> Iterator[str]:
    """Yield a warning for each ``*_ref`` field that is set. These name entries of a secret manager."""
    for item in declared(type(section)):
        value = getattr(section, item.name)
        if isinstance(value, Settings):
            yield from _secret_references(value)
        elif item.key.endswith("_ref") and value:
            yield f"{item.key} has no effect: there is no secret manager"


def _without_effect(section: Settings, *names: str) -> Iterator[str]:
    return (f"{name} has no effect" for name in names if getattr(section, name))
