"""A test cluster in a thread, as the fixture ``cluster`` gives it."""

from sextant._tools.testkit.background import BackgroundCluster
from sextant._tools.testkit.operator import RunningOperator

__all__ = ["BackgroundCluster", "RunningOperator"]
