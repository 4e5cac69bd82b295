"""Validation of lists of metav1.Condition."""

import re

from sextant._shared.kube.apimachinery.validation import regex_message
from sextant._shared.kube.kinds.strategies.declarative import (
    QUALIFIED_NAME,
    REQUIRED,
    Required,
    all_of,
    each,
    enum,
    holds,
    max_bytes,
    struct,
)

_REASON = "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?"
_REASON_TEXT = regex_message(
    "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric "
    "characters or '_,:', and must end with an alphanumeric character or '_'",
    _REASON,
    "my_name",
    "MY_NAME",
    "MyName",
    "ReasonA,ReasonB",
    "ReasonA:ReasonB",
)
CONDITION = struct(
    type=Required(QUALIFIED_NAME, "is required"),
    status=Required(enum("False", "True", "Unknown")),
    observedGeneration=holds(lambda generation: generation >= 0, "must be greater than or equal to zero"),
    lastTransitionTime=REQUIRED,
    reason=Required(all_of(holds(re.compile(_REASON).fullmatch, _REASON_TEXT), max_bytes(1024))),
    message=max_bytes(32 * 1024),
)
CONDITIONS = each(CONDITION, unique=lambda condition: condition.get("type"))
