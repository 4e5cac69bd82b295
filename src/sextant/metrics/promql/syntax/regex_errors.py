"""Regular expression errors in the wording of Go's ``regexp`` package, as Prometheus reports them."""

from typing import Final

from sextant.foundation.regex import PatternError

_WORDS: Final = {
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "bad repetition operator": "invalid nested repetition operator",
    "invalid repetition size": "invalid repeat count",
    "invalid named capture group": "invalid named capture",
    "invalid perl operator": "invalid or unsupported Perl syntax",
}


def go_fault(pattern: str, error: PatternError) -> str:
    """Reword ``error``, raised by compiling the regular expression ``pattern``, as Go's ``regexp`` package would."""
    reason = str(error).removeprefix(f"error parsing regexp {pattern!r}: ")
    if reason.startswith("trailing \\"):
        return "error parsing regexp: trailing backslash at end of expression: ``"
    kind, _, culprit = reason.partition(": ")
    return f"error parsing regexp: {_WORDS.get(kind, kind)}: `{culprit}`"
