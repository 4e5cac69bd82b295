"""The stanza entry: a log record as plain values, which operators work on."""

import copy
import os
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final

NAMES: Final = ("$", "body", "attributes", "resource", "timestamp", "severity", "env")
"""The names that expressions of operators may use."""
MAY_READ_ENVIRONMENT: Final = ContextVar("may_read_environment", default=True)
"""Whether the expression function ``env()`` may read environment variables.

False applies to the task that sets it and the tasks that it starts.
"""


@dataclass(slots=True)
class Entry:
    """A log entry. Times are Unix nanoseconds, and 0 means unset."""

    body: Any = None
    attributes: dict[str, Any] = field(default_factory=dict)
    resource: dict[str, Any] = field(default_factory=dict)
    time: int = 0
    observed: int = 0
    severity: int = 0
    severity_text: str = ""
    trace_id: bytes = b""
    span_id: bytes = b""
    flags: int = 0
    scope: str = ""

    def copied(self) -> "Entry":
        """Return an entry that can be changed without changing this one."""
        return copy.deepcopy(self)

    def environment(self) -> dict[str, Any]:
        """Return the variables that operator expressions can use, such as ``body`` and ``attributes``."""
        return {
            "$": self.body,
            "body": self.body,
            "attributes": self.attributes,
            "resource": self.resource,
            "timestamp": self.time,
            "severity": self.severity,
            "env": _variable,
        }


def _variable(name: str) -> str:
    return os.environ.get(name, "") if MAY_READ_ENVIRONMENT.get() else ""
