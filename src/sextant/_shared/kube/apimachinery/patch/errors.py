"""Patch errors and their HTTP status codes."""

from enum import Enum
from typing import Any

from sextant._shared.kube.apimachinery.meta import DEEPEST, is_nested_deeper


class PatchKind(Enum):
    """The reason why a patch failed. The value is the HTTP status code of the response."""

    INVALID = 400
    TOO_LARGE = 413
    FAILED = 422
    UNCLASSIFIED = 500  # the mistakes in a strategic merge patch for which Kubernetes has no code


class PatchError(Exception):
    """A patch that is malformed (400 or 500), too large (413), or cannot be applied to this document (422)."""

    def __init__(self, message: str, kind: PatchKind = PatchKind.INVALID) -> None:
        super().__init__(message)
        self.kind = kind

    @property
    def code(self) -> int:
        return self.kind.value


def check_nesting(value: Any) -> None:
    if is_nested_deeper(value):
        raise PatchError(f"exceeded max depth of {DEEPEST}")
