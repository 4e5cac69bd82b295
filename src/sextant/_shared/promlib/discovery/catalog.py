"""The available service discovery mechanisms and their configuration sections."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from sextant._shared.foundation.deferred import DeferredValues
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.decode import DiscoveryConfigs, Kinds
from sextant._shared.promlib.config.fields import Settings
from sextant._shared.promlib.discovery.settings import KubernetesDiscovery, StaticGroup
from sextant._shared.promlib.discovery.target_group import KIND, Discoverer
from sextant._shared.promlib.discovery.unsupported import KINDS, UnsupportedDiscovery
from sextant._shared.promlib.discovery.vendors import VendorDiscovery

STATIC: Final = "static_configs"
_SUFFIX: Final = "_sd_configs"
BUILTIN: Final = {
    (KIND, kind): f"sextant._shared.promlib.discovery.{kind}:FACTORY"
    for kind in ("consul", "dns", "docker", "ec2", "file", "http", "kubernetes")
}
"""Factories of the built-in service discovery mechanisms."""


class UnsupportedDiscoveryError(SextantError):
    """A Prometheus service discovery mechanism is configured that Sextant parses but does not implement."""


def sections(registry: Registry) -> Kinds:
    """Return each mechanism's configuration class by YAML key: ``static_configs``, ``http_sd_configs``, …"""

    def registered(kind: str) -> Any:
        return registry.get(KIND, kind).default_config

    makers: dict[str, Callable[[], type[Settings]]] = {STATIC: lambda: StaticGroup}
    makers.update((f"{kind}{_SUFFIX}", partial(KINDS.__getitem__, kind)) for kind in KINDS)
    makers.update((f"{kind}{_SUFFIX}", partial(registered, kind)) for kind in registry.types(KIND))
    return DeferredValues(makers)  # a mechanism is imported only if a configuration has its section


def static_groups(found: DiscoveryConfigs) -> list[StaticGroup]:
    return list(found.by_key.get(STATIC, ()))


def discovery_problem(key: str, settings: Settings) -> str:
    """Return why an item of the section ``key`` can find no targets, such as a missing extra; "" if it can."""
    if isinstance(settings, UnsupportedDiscovery):
        return settings.instead
    if isinstance(settings, VendorDiscovery | KubernetesDiscovery) and (problem := settings.problem()):
        return f"{key} {problem}"
    return ""


def discoverers(found: DiscoveryConfigs, registry: Registry) -> Iterator[tuple[str, Discoverer]]:
    """Yield a (unique name, discoverer) pair for each of a job's ``*_sd_configs`` entries in ``found``.

    Raises:
        UnsupportedDiscoveryError: the job uses an unimplemented mechanism; the others are yielded first.

    """
    problems: list[str] = []
    for key, all_settings in found.by_key.items():
        if key == STATIC:
            continue
        kind = key.removesuffix(_SUFFIX)
        for place, settings in enumerate(all_settings):
            if problem := discovery_problem(key, settings):
                problems.append(problem)
                continue
            yield f"{kind}/{place}", registry.get(KIND, kind).create(settings, {})
    if problems:
        raise UnsupportedDiscoveryError("; ".join(dict.fromkeys(problems)))
