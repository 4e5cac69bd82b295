"""A second scheduler with plug-ins of your own, for any cluster."""

from sextant._systems.kubernetes.scheduler.program.second_scheduler import main

__all__ = ["main"]
