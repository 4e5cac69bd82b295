"""The base of stanza operators: the ``if`` condition, ``output`` and ``on_error``."""

import logging

from mypy_extensions import mypyc_attr

from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.expressions import condition, template
from sextant._systems.collector.receivers.stanza.operators.config import OperatorConfig

__all__ = ["Operator", "OperatorConfig", "OperatorError", "condition", "template"]


class OperatorError(Exception):
    """An operator cannot process an entry."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Operator:
    """Base class of stanza operators, which transform log entries and send them to ``outputs``."""

    def __init__(self, config: OperatorConfig, logger: logging.Logger) -> None:
        self.name = config.name
        self.output_names = config.output
        self.outputs: list[Operator] = []
        self.logger = logger
        self._error_level = logging.DEBUG if config.on_error.endswith("quiet") else logging.ERROR
        self._sends_failed = config.on_error.startswith("send")
        self._condition = condition(config.if_) if config.if_ else None

    def process(self, entry: Entry, now: int) -> None:
        """Transform an entry if the ``if`` condition holds, and send it on. Errors are handled by ``on_error``."""
        try:
            if self.applies(entry):
                entry = self.change(entry, now)
        except Exception as error:  # noqa: BLE001 - whatever it is, on_error decides
            self.fail(entry, now, error)
        else:
            self.send(entry, now)

    def applies(self, entry: Entry) -> bool:
        """Whether the ``if`` condition holds. Raises ``ExprError`` if it cannot be evaluated."""
        test = self._condition
        return test is None or test(entry.environment())

    def change(self, entry: Entry, now: int) -> Entry:
        """Return the transformed entry. ``now`` is in nanoseconds.

        Raises:
            OperatorError: the entry cannot be processed.

        """
        del now
        return entry

    def send(self, entry: Entry, now: int) -> None:
        outputs = self.outputs
        for index in range(1, len(outputs)):
            outputs[index].process(entry.copied(), now)
        if outputs:
            outputs[0].process(entry, now)

    def send_alone(self, entry: Entry, now: int) -> None:
        """Send an entry. If an overridden ``process`` lets an exception escape, no other entry is affected."""
        try:
            self.send(entry, now)
        except Exception:
            # whoever writes a line of a log must not be able to end the collector
            self.logger.exception("Failed to process entry: it is dropped")

    def fail(self, entry: Entry, now: int, error: Exception) -> None:
        """Handle a failed entry according to ``on_error``."""
        if self.survives(error):
            self.send(entry, now)

    def survives(self, error: Exception) -> bool:
        """Log an entry's failure, and return whether ``on_error`` sends it on. Only a written line is formatted."""
        if self.logger.isEnabledFor(self._error_level):
            self.logger.log(self._error_level, "Failed to process entry: operator %s: %s", self.name, error)
        return self._sends_failed

    def flush(self, now: int, *, is_end: bool = False) -> None:
        """Emit the buffered entries that have timed out, or all of them if ``is_end`` (at shutdown)."""
