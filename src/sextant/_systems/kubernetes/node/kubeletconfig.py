"""Parsing the supported fields of a KubeletConfiguration file. Any other field is rejected."""

import posixpath
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from sextant._shared.cri.sysctls import dotted, namespace_of
from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.node.pod.resources import amount
from sextant._systems.kubernetes.node.thresholds import DEFAULT_HARD, Threshold, parse_thresholds

DEFAULT_MAX_PODS = 110
_Reserved = dict[Literal["cpu", "memory", "ephemeral-storage", "pid"], str | int | float]


@dataclass(frozen=True, slots=True)
class KubeletConfiguration:
    """A parsed KubeletConfiguration.

    CPU is in millicores; a ``kube_reserved`` of None means the default reservation.
    """

    allowed_unsafe_sysctls: tuple[str, ...] = ()
    default_pod_sysctls: Mapping[str, str] = field(default_factory=dict)
    thresholds: tuple[Threshold, ...] = DEFAULT_HARD
    pressure_transition_seconds: float = 300.0
    max_pod_grace_seconds: int = 0
    kube_reserved: Mapping[str, int] | None = None
    system_reserved: Mapping[str, int] = field(default_factory=dict)
    enforces_allocatable: bool = True
    cgroup_root: str = "/"
    max_pods: int = DEFAULT_MAX_PODS
    pod_pids_limit: int = -1
    container_log_max_bytes: int = 10 << 20
    container_log_max_files: int = 5

    @property
    def pods_cgroup(self) -> str:
        return posixpath.join(self.cgroup_root, "kubepods")


class _Document(msgspec.Struct, rename="camel"):
    allowed_unsafe_sysctls: list[str] = []
    default_pod_sysctls: dict[str, str] = {}
    eviction_hard: dict[str, str | int] | None = None
    eviction_soft: dict[str, str | int] = {}
    eviction_soft_grace_period: dict[str, str] = {}
    eviction_minimum_reclaim: dict[str, str | int] = {}
    eviction_pressure_transition_period: str = "5m"
    eviction_max_pod_grace_period: Annotated[int, msgspec.Meta(ge=0)] = 0
    merge_default_eviction_settings: bool = False
    kube_reserved: _Reserved | None = None
    system_reserved: _Reserved = {}
    enforce_node_allocatable: list[Literal["pods", "none"]] = msgspec.field(default_factory=lambda: ["pods"])
    cgroup_root: str = "/"
    max_pods: Annotated[int, msgspec.Meta(ge=0)] = DEFAULT_MAX_PODS
    pod_pids_limit: int = -1
    container_log_max_size: str | int = "10Mi"
    container_log_max_files: Annotated[int, msgspec.Meta(ge=2)] = 5


def read_kubelet_configuration(file: Path) -> KubeletConfiguration:
    """Read a KubeletConfiguration file. If it does not exist, return the defaults.

    Raises:
        ConfigError: a field is unsupported or invalid.

    """
    given = read_mapping(file, missing_ok=True)
    known = _Document.__struct_encode_fields__
    if others := [str(key) for key in given if key not in ("apiVersion", "kind", *known)]:
        raise ConfigError(f"{file}: not supported: {', '.join(others)} (valid values: {', '.join(known)})")
    try:
        return _parsed(msgspec.convert({key: value for key, value in given.items() if value is not None}, _Document))
    except (msgspec.ValidationError, ValueError) as error:
        raise ConfigError(f"{file}: {error}") from error


def _parsed(document: _Document) -> KubeletConfiguration:
    thresholds = parse_thresholds(
        None if document.eviction_hard is None else _texts(document.eviction_hard),
        _texts(document.eviction_soft),
        document.eviction_soft_grace_period,
        _texts(document.eviction_minimum_reclaim),
        merges_defaults=document.merge_default_eviction_settings,
    )
    if (log_bytes := Quantity.parse(document.container_log_max_size).value()) <= 0:
        raise ValueError("containerLogMaxSize must be positive")
    sysctls = {dotted(name): value for name, value in document.default_pod_sysctls.items()}
    if shared := [name for name in sysctls if not namespace_of(name)]:
        raise ValueError(f"defaultPodSysctls: {shared[0]} is not known to be namespaced: set it on the host")
    return KubeletConfiguration(
        default_pod_sysctls=sysctls,
        allowed_unsafe_sysctls=tuple(document.allowed_unsafe_sysctls),
        thresholds=thresholds,
        # As in the kubelet, 0s means the default.
        pressure_transition_seconds=parse_seconds(document.eviction_pressure_transition_period) or 300.0,
        max_pod_grace_seconds=document.eviction_max_pod_grace_period,
        kube_reserved=None if document.kube_reserved is None else _reserved(document.kube_reserved),
        system_reserved=_reserved(document.system_reserved),
        enforces_allocatable="pods" in document.enforce_node_allocatable,
        cgroup_root=posixpath.normpath("/" + document.cgroup_root.lstrip("/")),
        max_pods=document.max_pods or DEFAULT_MAX_PODS,
        pod_pids_limit=document.pod_pids_limit,
        container_log_max_bytes=log_bytes,
        container_log_max_files=document.container_log_max_files,
    )


def _texts(values: Mapping[str, str | int]) -> dict[str, str]:
    return {signal: str(value) for signal, value in values.items()}


def _reserved(values: _Reserved) -> dict[str, int]:
    amounts: dict[str, int] = {name: amount(name, text) for name, text in values.items()}
    if negative := [name for name, reserve in amounts.items() if reserve < 0]:
        raise ValueError(f"the reserve of {negative[0]} is negative")
    return amounts
