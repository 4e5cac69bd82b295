"""Runs Prometheus' PromQL test scripts: ``python -m sextant.testing.promqltest FILE...``.

``load`` fills an in-memory storage; ``eval`` runs a query and compares its result. Every instant query is also repeated
at other times with the ``@`` modifier, and as a range query.
"""

from sextant._tools.testkit.promqltest.runner import Failure, Outcome, run_script

__all__ = ["Failure", "Outcome", "run_script"]
