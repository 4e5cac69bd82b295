"""A client of a container runtime's CRI."""

from sextant._shared.cri.client import RuntimeClient

__all__ = ["RuntimeClient"]
