"""Regular expression errors in the wording of Go's ``regexp`` package."""

from typing import Final

from sextant._shared.foundation.formats.regex import PatternError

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
    return go_wording(str(error).removeprefix(f"error parsing regexp {pattern!r}: "))


def go_wording(reason: str) -> str:
    """Translate an error message of RE2."""
    if reason.startswith("pattern too large"):
        return "error parsing regexp: expression too large"
    if reason.startswith("trailing \\"):
        return "error parsing regexp: trailing backslash at end of expression: ``"
    kind, _, culprit = reason.partition(": ")
    if culprit in {"(?<=", "(?<!"}:
        culprit = "(?<"
    return f"error parsing regexp: {_WORDS.get(kind, kind)}: `{culprit}`"
