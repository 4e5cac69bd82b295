"""Group, version, kind and resource: how Kubernetes names types and endpoints."""

import re
from dataclasses import dataclass

_KUBE_VERSION = re.compile(r"v([1-9][0-9]*)(?:(alpha|beta)([1-9][0-9]*))?")
_STAGE = {"alpha": 1, "beta": 2, None: 3}


def parse_api_version(api_version: str) -> tuple[str, str]:
    """Split an apiVersion into group and version.

    ``apps/v1`` gives ``("apps", "v1")`` and ``v1`` gives ``("", "v1")``. More than one slash raises ``ValueError``.
    """
    if api_version.count("/") > 1:
        raise ValueError(f"unexpected GroupVersion string: {api_version}")
    group, slash, version = api_version.partition("/")
    return (group, version) if slash else ("", api_version)


def format_api_version(group: str, version: str) -> str:
    return f"{group}/{version}" if group else version


def version_priority_key(version: str) -> tuple[int, int, int, int, str]:
    """Sort key: the most preferred version first (v2, v1, v2beta1, v1beta2, v1alpha1, then others by name)."""
    match = _KUBE_VERSION.fullmatch(version)
    if match is None:
        return (1, 0, 0, 0, version)
    return (0, -_STAGE[match[2]], -int(match[1]), -int(match[3] or 0), version)


@dataclass(frozen=True, slots=True)
class GroupKind:
    group: str
    kind: str

    def __str__(self) -> str:
        return f"{self.kind}.{self.group}" if self.group else self.kind


@dataclass(frozen=True, slots=True)
class GroupResource:
    group: str
    resource: str

    def __str__(self) -> str:
        return f"{self.resource}.{self.group}" if self.group else self.resource


@dataclass(frozen=True, slots=True)
class GroupVersionKind:
    group: str
    version: str
    kind: str

    @classmethod
    def of(cls, api_version: str, kind: str) -> GroupVersionKind:
        return cls(*parse_api_version(api_version), kind)

    @property
    def api_version(self) -> str:
        return format_api_version(self.group, self.version)

    @property
    def group_kind(self) -> GroupKind:
        return GroupKind(self.group, self.kind)

    def __str__(self) -> str:
        return f"{self.group}/{self.version}, Kind={self.kind}"
