"""The cluster as arrays with one slot per node: what plug-ins read."""

from sextant.scheduler.columns.sparse_sums import Numbers
from sextant.scheduler.columns.table import FIRST_CAPACITY, PODS, Columns, CsiState, Mask, NodeSlot

__all__ = ["FIRST_CAPACITY", "PODS", "Columns", "CsiState", "Mask", "NodeSlot", "Numbers"]
