"""Admission configuration: the enabled and disabled plug-ins, and their settings."""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory, Registry
from sextant._shared.kube.apimachinery.admission import KIND, AdmissionRule
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, read_config_file

# Upstream's names for the parts of SignerPermission, and what is no plug-in there.
_ALWAYS_ON = frozenset(
    {"CertificateApproval", "CertificateSigning", "CertificateSubjectRestriction", "ClusterTrustBundleAttest"}
    | {"CertificateRequester", "RBACEscalation"}
)
_ABSENT = frozenset({"AlwaysAdmit"})
_log = logging.getLogger("sextant.apiserver")


@dataclass(frozen=True, slots=True)
class AdmissionConfig:
    """Admission settings, by plug-in name.

    ``rules`` run unless ``disabled``; ``enabled`` adds built-in plug-ins that are off by default.
    """

    rules: Sequence[Factory[Any, AdmissionRule]] = ()
    settings: Mapping[str, JSONObject] = field(default_factory=dict)
    enabled: frozenset[str] = frozenset()
    disabled: frozenset[str] = frozenset()

    def check_names(self, known: set[str]) -> None:
        """Raise ConfigError if an enabled, disabled or configured plug-in is unknown."""
        known = known | _ALWAYS_ON
        if unknown := (self.enabled | (self.disabled - _ABSENT) | self.settings.keys()) - known:
            raise ConfigError(f"unknown admission plugin {min(unknown)!r} (valid values: {', '.join(sorted(known))})")
        if kept := self.disabled & _ALWAYS_ON:
            raise ConfigError(f"admission plugin {min(kept)!r} cannot be disabled on this server")

    def warn_of_ignored_settings(self, configurable: set[str]) -> None:
        """Log a warning for each plug-in that has settings, but is neither a rule nor ``configurable``."""
        for name in sorted(self.settings.keys() - configurable - {rule.type for rule in self.rules}):
            if keys := sorted(map(str, self.settings[name].keys() - {"apiVersion", "kind"})):
                _log.warning("admission plugin %s has no settings on this server; ignoring %s", name, ", ".join(keys))


def installed_rules(registry: Registry) -> list[Factory[Any, AdmissionRule]]:
    return [registry.get(KIND, name) for name in registry.types(KIND)]


class _Plugin(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    path: str = ""
    configuration: JSONObject | None = None


class _File(ConfigFile):
    plugins: list[_Plugin] = msgspec.field(default_factory=list)


def read_admission_settings(file: Path) -> dict[str, JSONObject]:
    """Read an AdmissionConfiguration file and return each plug-in's settings, keyed by plug-in name.

    Raises:
        ConfigError: the file, or one that it names, is wrong.

    """
    return {
        plugin.name: plugin.configuration or (read_mapping(file.parent / plugin.path) if plugin.path else {})
        for plugin in read_config_file(file, "AdmissionConfiguration", _File).plugins
    }
