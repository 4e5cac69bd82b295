"""Runs Prometheus' PromQL test scripts."""

from sextant._tools.testkit.promqltest import Failure, Outcome, run_script

__all__ = ["Failure", "Outcome", "run_script"]
