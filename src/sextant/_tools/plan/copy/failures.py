"""Collects the errors that the copy's own controllers log.

Its components log them and go on, which would leave a wrong verdict unnoticed.
"""

import logging
from collections.abc import Callable

from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.model import PlanError


class FailureLog(logging.Handler):
    """Keeps the first logged exception, and passes other errors to ``note``. Lower levels tell only of retries."""

    def __init__(self, note: Callable[[Caveat], None]) -> None:
        super().__init__(logging.ERROR)
        self._note = note
        self._failure: tuple[str, BaseException] | None = None

    def emit(self, record: logging.LogRecord) -> None:
        component = record.name.removeprefix("sextant.")
        key = getattr(record, "key", "")
        summary = f"the copy's {component} failed{key and f' on {key}'}"
        if record.exc_info and (error := record.exc_info[1]):
            self._failure = self._failure or (summary, error)
        else:
            self._note(Caveat(f"The report may be incomplete, since {summary}: {record.getMessage()}"))

    def raise_failure(self) -> None:
        """Raise PlanError if an exception was logged."""
        if self._failure:
            summary, error = self._failure
            raise PlanError(f"no verdict, since {summary}: {type(error).__name__}: {error}") from error
