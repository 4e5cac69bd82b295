"""Configuration of the ``k8s_objects`` receiver."""

from typing import Any, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.cluster import ClusterAccess
from sextant._systems.collector.component import Config, Duration

_HOUR = Duration(3600)


class ExcludedNamespace(Config, frozen=True):
    """A pattern of namespaces to exclude."""

    regex: str = ""

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        """Accept the deprecated key ``regexp``."""
        return {"regex": raw["regexp"]} if set(raw) == {"regexp"} else raw

    def __post_init__(self) -> None:
        try:
            Regex(self.regex)
        except PatternError as error:
            raise ValueError(f"failed to compile regex {self.regex}: {error}") from error


class ObjectConfig(Config, frozen=True):
    """One entry of ``objects``: a Kubernetes resource to list periodically (``pull``) or to ``watch`` for changes."""

    name: str = ""
    group: str = ""
    namespaces: list[str] = msgspec.field(default_factory=list)
    exclude_namespaces: list[ExcludedNamespace] = msgspec.field(default_factory=list)
    mode: str = "pull"
    label_selector: str = ""
    field_selector: str = ""
    interval: Duration = Duration(0)
    initial_delay: Duration = Duration(0)
    resource_version: str = ""
    exclude_watch_type: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if self.mode not in ("pull", "watch"):
            raise ValueError(f"invalid mode: {self.mode}")
        if self.interval < 0:
            raise ValueError("objects[*].interval must not be negative")
        if self.mode == "pull" and self.exclude_watch_type:
            raise ValueError("the Exclude config can only be used with watch mode")
        if self.mode == "watch" and self.initial_delay:
            raise ValueError("initial_delay can only be used with pull mode")
        if self.namespaces and self.exclude_namespaces:
            raise ValueError("namespaces and exclude_namespaces cannot both be set at the same time")


class K8sObjectsConfig(ClusterAccess, frozen=True):
    """The cluster and the resources to collect. ``storage`` names an extension that persists watch positions."""

    objects: list[ObjectConfig] = msgspec.field(default_factory=list)
    interval: Duration = Duration(0)
    storage: str | None = None
    error_mode: Literal["propagate", "ignore", "silent"] = "propagate"
    include_initial_state: bool = False
    cache_sync_timeout: Duration = Duration(10)
    k8s_leader_elector: str = ""

    def __post_init__(self) -> None:
        if self.interval < 0:
            raise ValueError("interval must not be negative")
        for watched in self.objects:
            if watched.mode == "pull" and 0 < self.interval_of(watched) <= watched.initial_delay:
                raise ValueError("initial_delay must be less than interval")
            if watched.mode == "pull" and self.include_initial_state:
                raise ValueError("include_initial_state can only be used with watch mode")
            if self.storage is not None and watched.resource_version:
                raise ValueError(
                    "resource_version cannot be set on an object when storage is configured for persistence"
                )

    def interval_of(self, one: ObjectConfig) -> Duration:
        """Return the pull interval of an entry of ``objects``: its own, else the receiver's, else one hour."""
        return one.interval or self.interval or _HOUR
