"""The description of simulated nodes, and its file format."""

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain, label_value, qualified_name
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section
from sextant._tools.simulation.files import read_file

MAX_NODES = 5000
DEFAULT_CAPACITY = {"cpu": "32", "memory": "128Gi", "ephemeral-storage": "1Ti", "pods": "110"}


class UnknownNodeError(SextantError):
    """The cluster has no simulated node of this name."""


class Taint(Section):
    """A taint of a simulated node."""

    key: str
    value: str = ""
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"] = "NoSchedule"


class NodeSpec(Section):
    """A simulated node. ``capacity`` is merged over DEFAULT_CAPACITY, and all of it is allocatable."""

    name: str
    zone: str = ""
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    taints: Sequence[Taint] = ()
    capacity: dict[str, str | int | float] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        _require("name", self.name, dns1123_subdomain(self.name) or label_value(self.name))
        _require("zone", self.zone, label_value(self.zone))
        for key, value in (*self.labels.items(), *((taint.key, taint.value) for taint in self.taints)):
            _require("key", key, qualified_name(key))
            _require("value", value, label_value(value))
        for resource, amount in self.capacity.items():
            is_known = resource in DEFAULT_CAPACITY or resource.startswith("hugepages-") or "/" in resource
            known = f"must be {', '.join(DEFAULT_CAPACITY)}, hugepages-SIZE or DOMAIN/NAME"
            _require("resource", resource, qualified_name(resource) if is_known else [known])
            try:
                problems = ["must not be negative"] if Quantity.parse(str(amount)).value() < 0 else []
            except ValueError as error:
                problems = [str(error)]
            _require(resource, amount, problems)


class _NodeGroup(NodeSpec):
    count: Annotated[int, msgspec.Meta(ge=0, le=MAX_NODES)] | None = None

    def nodes(self) -> list[NodeSpec]:
        names = [self.name] if self.count is None else [f"{self.name}-{index + 1}" for index in range(self.count)]
        return [NodeSpec(name, self.zone, self.labels, self.taints, self.capacity) for name in names]


class _NodesFile(ConfigFile):
    nodes: list[_NodeGroup]


def default_nodes(count: int) -> list[NodeSpec]:
    """Return ``count`` nodes named node-1, node-2 and so on, which take turns in zone-a, zone-b and zone-c."""
    _check_count(count)
    return [NodeSpec(f"node-{index + 1}", f"zone-{'abc'[index % 3]}") for index in range(count)]


def load_nodes(path: Path | str) -> list[NodeSpec]:
    """Read a file of the kind Nodes. An invalid one raises ConfigError."""
    groups = read_file(path, "Nodes", _NodesFile).nodes
    try:
        _check_count(sum(1 if group.count is None else group.count for group in groups))
        nodes = [node for group in groups for node in group.nodes()]
        check_nodes(nodes)
    except (ValueError, ConfigError) as error:
        raise ConfigError(f"{path}: {error}") from error
    return nodes


def check_nodes(nodes: Sequence[NodeSpec]) -> None:
    """Raise ConfigError if there are too many nodes, or two with the same name."""
    _check_count(len(nodes))
    for name, count in Counter(node.name for node in nodes).items():
        if count > 1:
            raise ConfigError(f"{count} nodes are named {name!r}")


def _check_count(count: int) -> None:
    if not 0 <= count <= MAX_NODES:
        raise ConfigError(f"the number of nodes must be between 0 and {MAX_NODES}, not {count}")


def _require(field: str, value: object, problems: list[str]) -> None:
    if problems:
        raise ValueError(f"invalid {field} {value!r}: {problems[0]}")
