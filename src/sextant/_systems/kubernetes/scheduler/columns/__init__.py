"""The scheduler cache in columnar form: NumPy arrays with one slot per node, which plug-ins read."""

from sextant._systems.kubernetes.scheduler.columns.sparse_sums import Numbers
from sextant._systems.kubernetes.scheduler.columns.table import FIRST_CAPACITY, PODS, Columns, CsiState, Mask, NodeSlot

__all__ = ["FIRST_CAPACITY", "PODS", "Columns", "CsiState", "Mask", "NodeSlot", "Numbers"]
