"""The rollout status, for modules that do not import it from ``api`` yet."""

from sextant.api._workloads.rollout import condition, find_problem, is_rolled_out

__all__ = ["condition", "find_problem", "is_rolled_out"]
