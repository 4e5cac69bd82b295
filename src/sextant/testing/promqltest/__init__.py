"""Runs Prometheus' PromQL test scripts: ``python -m sextant.testing.promqltest FILE...``.

``load`` fills a storage in memory, ``eval`` asks the engine and compares. Every instant evaluation is repeated with the
modifier ``@`` at other times, and as a range.
"""

from sextant.testing.promqltest.runner import Failure, Outcome, run_script

__all__ = ["Failure", "Outcome", "run_script"]
