"""Checks that a history of calls is linearizable."""

from sextant._tools.testkit.linearizability import Call, NotLinearizableError, State, Verdict, check_history

__all__ = ["Call", "NotLinearizableError", "State", "Verdict", "check_history"]
