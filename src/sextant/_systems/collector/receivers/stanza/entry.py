"""The stanza entry: a log record as plain values, which operators work on."""

import os
from contextvars import ContextVar
from dataclasses import dataclass, field, fields
from typing import Any, Final

NAMES: Final = ("$", "body", "attributes", "resource", "timestamp", "severity", "env")
"""The names that expressions of operators may use."""
MAY_READ_ENVIRONMENT: Final = ContextVar("may_read_environment", default=True)
"""Whether the expression function ``env()`` may read environment variables.

False applies to the task that sets it and the tasks that it starts.
"""
_MAX_DEPTH: Final = 200
"""Copies share what is nested deeper, where no operator's field reaches, so copying never overflows the stack."""


@dataclass(init=False, slots=True)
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

    def __init__(
        self,
        body: Any = None,
        attributes: dict[str, Any] | None = None,
        resource: dict[str, Any] | None = None,
        time: int = 0,
        observed: int = 0,
        severity: int = 0,
        severity_text: str = "",
        trace_id: bytes = b"",
        span_id: bytes = b"",
        flags: int = 0,
        scope: str = "",
    ) -> None:
        self.body = body
        self.attributes = {} if attributes is None else attributes
        self.resource = {} if resource is None else resource
        self.time = time
        self.observed = observed
        self.severity = severity
        self.severity_text = severity_text
        self.trace_id = trace_id
        self.span_id = span_id
        self.flags = flags
        self.scope = scope

    def __reduce__(self) -> tuple[Any, ...]:
        return Entry, tuple([getattr(self, one.name) for one in fields(self)])

    def copied(self) -> Entry:
        """Return an entry that can be changed without changing this one."""
        return Entry(
            copy_of(self.body),
            copy_of(self.attributes),
            copy_of(self.resource),
            self.time,
            self.observed,
            self.severity,
            self.severity_text,
            self.trace_id,
            self.span_id,
            self.flags,
            self.scope,
        )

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


def copy_of(value: Any, depth: int = 0) -> Any:
    """Return a deep copy of a field's value."""
    if depth > _MAX_DEPTH:
        return value
    if isinstance(value, dict):
        return {key: copy_of(item, depth + 1) for key, item in value.items()}
    if isinstance(value, list):
        return [copy_of(item, depth + 1) for item in value]
    return value


def _variable(name: str | None) -> str:
    return os.environ.get("" if name is None else name, "") if MAY_READ_ENVIRONMENT.get() else ""
