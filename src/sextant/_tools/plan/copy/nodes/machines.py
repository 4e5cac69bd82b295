"""A stand-in for a cloud's catalogue of machine types, which a cluster does not show.

Clouds sell the same usual shapes: 1 to 192 CPUs with 2, 4 or 8 GiB each, which AWS calls the categories c, m and r.
A special shape is an upper bound for all other types with that many CPUs: it has much memory, and any device.
"""

import re
from dataclasses import dataclass

INSTANCE_TYPE = "node.kubernetes.io/instance-type"
_PROPERTY = re.compile(r"(?:karpenter\.[\w.]+|eks\.amazonaws\.com|node\.kubernetes\.io)/(?:instance|sku)-(.+)")
_USUAL_NAME = re.compile(r"([cmr])(?:\d[\w-]*)?(?:\.(medium|large|\d*xlarge))?")
_CPUS = (1, 2, 4, 8, 16, 32, 36, 48, 64, 72, 96, 128, 192)
_GIB_PER_CPU = {"c": 2, "m": 4, "r": 8}
_ALLOCATABLE_MEMORY = 0.88
_RESERVED_MILLICORES = 100


def property_of(label: str) -> str:
    """Return what a label tells of the machine, such as "cpu" or "family", or ""."""
    match = _PROPERTY.fullmatch(label)
    return match[1] if match else ""


@dataclass(frozen=True, slots=True)
class Shape:
    """The size of a machine. A special one has no ``category``."""

    cpus: int
    gibibytes: int
    category: str = ""

    @property
    def capacity(self) -> dict[str, int]:
        return {"cpu": self.cpus * 1000, "memory": self.gibibytes << 30, "pods": 110}

    @property
    def allocatable(self) -> dict[str, int]:
        memory = int((self.gibibytes << 10) * _ALLOCATABLE_MEMORY) << 20
        return self.capacity | {"cpu": self.cpus * 1000 - _RESERVED_MILLICORES, "memory": memory}

    @property
    def size(self) -> str:
        return {1: "medium", 2: "large", 4: "xlarge"}.get(self.cpus, f"{self.cpus // 4}xlarge")

    def values(self, label: str, named: list[str]) -> list[str]:
        """Return the values that such a machine may have for a label, given the ``named`` ones of requirements."""
        match property_of(label):
            case "cpu":
                return [str(self.cpus)]
            case "memory":
                return [str(self.gibibytes << 10)]
            case "size":
                return [self.size] if self.category else [self.size, *(one for one in named if "large" not in one)]
            case "category" | "family" | "type" | "name":
                return [*filter(self._may_be_called, named), self.category or "special"]
        return named

    def _may_be_called(self, name: str) -> bool:
        azure_families = {"F": "c", "D": "m", "E": "r"}
        if match := _USUAL_NAME.fullmatch(azure_families.get(name, name)):
            return match[1] == self.category and match[2] in {None, self.size}
        return not self.category


USUAL = [Shape(cpus, cpus * ratio, category) for cpus in _CPUS for category, ratio in _GIB_PER_CPU.items()]
SPECIAL = [Shape(cpus, cpus * ratio) for cpus in (*_CPUS, 448) for ratio in (4, 32)]
