"""A disk that fails on demand, for tests of a store."""

from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk

__all__ = ["Fault", "FaultKind", "FaultyDisk"]
