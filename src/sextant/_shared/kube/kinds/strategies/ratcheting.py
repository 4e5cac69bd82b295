"""Validation ratcheting for built-in kinds: an update may keep the mistakes that the stored object has."""

import re
from collections import Counter
from collections.abc import Iterable

from sextant._shared.kube.apimachinery.field import FieldError

_INDEX = re.compile(r"\[[0-9]+\]")


def new_errors(errors: list[FieldError], stored_errors: Iterable[FieldError]) -> list[FieldError]:
    """Return those ``errors`` of an updated object that the stored object does not have.

    A mistake stays the same when it moves within a list, or when another part of the struct that its error quotes
    changes. A further copy of it is new.
    """
    stored, current = {str(error): error for error in stored_errors}, set(map(str, errors))
    gone = Counter(_identity(error) for text, error in stored.items() if text not in current)
    found = []
    for error in errors:
        if str(error) in stored:
            continue
        if gone[_identity(error)] > 0:
            gone[_identity(error)] -= 1
        else:
            found.append(error)
    return found


def _identity(error: FieldError) -> tuple[str, str, str, str]:
    value = "" if isinstance(error.bad_value, dict) else repr(error.bad_value)
    return error.type, _INDEX.sub("[]", error.field), value, error.detail
