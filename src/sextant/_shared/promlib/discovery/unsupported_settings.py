"""Finds the valid settings of a scrape job or a client with which it would miss targets or drop a protection."""

from collections.abc import Iterator

from sextant._shared.promlib.config.decode import DiscoveryConfigs
from sextant._shared.promlib.config.fields import Settings, declared
from sextant._shared.promlib.discovery.catalog import discovery_problem
from sextant._shared.promlib.discovery.settings import KubernetesDiscovery


def unsupported_settings(section: Settings, discovery: DiscoveryConfigs) -> Iterator[str]:
    """Yield why a section, whose targets come from ``discovery``, cannot work as it is written."""
    yield from secret_references(section)
    for key, mechanisms in discovery.by_key.items():
        for settings in mechanisms:
            yield from filter(None, [discovery_problem(key, settings)])
            yield from secret_references(settings)
            if isinstance(settings, KubernetesDiscovery):
                given = [name for name in ("min_version", "max_version") if getattr(settings.http.tls_config, name)]
                yield from (f"{key}: tls_config.{name} is not supported" for name in given)


def secret_references(section: Settings) -> Iterator[str]:
    """Yield a problem for each ``*_ref`` field that is set. These name entries of a secret manager."""
    for item in declared(type(section)):
        value = getattr(section, item.name)
        if isinstance(value, Settings):
            yield from secret_references(value)
        elif item.key.endswith("_ref") and value:
            yield f"{item.key} is not supported: there is no secret manager"
