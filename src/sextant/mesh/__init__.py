"""Patches of the proxies' configuration."""

from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.workloads import Workload

__all__ = ["Patch", "Workload"]
