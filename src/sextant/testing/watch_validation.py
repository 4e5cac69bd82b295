"""Checks recorded watches against etcd's guarantees."""

from sextant._tools.testkit.watch_validation import (
    GUARANTEES,
    Committed,
    GuaranteeError,
    Seen,
    Violation,
    validate,
    validate_all,
)

__all__ = ["GUARANTEES", "Committed", "GuaranteeError", "Seen", "Violation", "validate", "validate_all"]
