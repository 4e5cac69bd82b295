"""The CEL semantic version library: ``semver('1.2.3')``."""

import re
from typing import Any, Final

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import text_cost
from sextant._shared.kube.apimachinery.cel.values import EvaluationError

VERSIONS: Final = Library()
define = VERSIONS.define
KIND: Final = "kubernetes.Semver"
_NUMBER: Final = r"(0|[1-9]\d*)"
_LABEL: Final = r"(?:0|[1-9]\d*|\d*[a-zA-Z-][0-9a-zA-Z-]*)"
_VERSION: Final = re.compile(
    rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-({_LABEL}(?:\.{_LABEL})*))?(?:\+([0-9a-zA-Z-]+(?:\.[0-9a-zA-Z-]+)*))?",
    re.ASCII,
)


class VersionValue:
    """A semantic version. Build metadata after ``+`` is ignored in comparisons."""

    __slots__ = ("key", "numbers")
    cel_type = KIND

    def __init__(self, numbers: tuple[int, int, int], label: str) -> None:
        self.numbers = numbers
        # a release comes after what leads to it, numbers before words, and numbers by value
        parts = [(0, int(part), "") if part.isdecimal() else (1, 0, part) for part in label.split(".")] if label else []
        self.key: tuple[Any, ...] = (*numbers, not label, parts)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VersionValue) and self.key == other.key

    def __hash__(self) -> int:
        return hash(self.numbers)


def _parse(text: str, normalize: bool) -> VersionValue | None:
    if normalize:
        main, mark, rest = re.fullmatch(r"v?([\d.]*)([-+]?)(.*)", text, re.DOTALL).groups()  # type: ignore[union-attr]
        numbers = [part.lstrip("0") or ("0" if part else "") for part in main.split(".")]
        text = ".".join([*numbers, "0", "0"][: max(len(numbers), 3)]) + mark + rest
    match = _VERSION.fullmatch(text)
    if match is None:
        return None
    return VersionValue((int(match[1]), int(match[2]), int(match[3])), match[4] or "")


@define(f"semver(string) {KIND}", f"semver(string,bool) {KIND}", cost=text_cost)
def semver(text: str, normalize: bool = False) -> VersionValue:
    found = _parse(text, normalize)
    if found is None:
        raise EvaluationError(f'"{text}" is no semantic version')
    return found


@define("isSemver(string) bool", "isSemver(string,bool) bool", cost=text_cost)
def is_semver(text: str, normalize: bool = False) -> bool:
    return _parse(text, normalize) is not None


@define(f"({KIND}).major() int")
def major(one: VersionValue) -> int:
    return one.numbers[0]


@define(f"({KIND}).minor() int")
def minor(one: VersionValue) -> int:
    return one.numbers[1]


@define(f"({KIND}).patch() int")
def patch(one: VersionValue) -> int:
    return one.numbers[2]


@define(f"({KIND}).isLessThan({KIND}) bool")
def is_less(one: VersionValue, other: VersionValue) -> bool:
    return bool(one.key < other.key)


@define(f"({KIND}).isGreaterThan({KIND}) bool")
def is_greater(one: VersionValue, other: VersionValue) -> bool:
    return bool(one.key > other.key)


@define(f"({KIND}).compareTo({KIND}) int")
def compare(one: VersionValue, other: VersionValue) -> int:
    return (one.key > other.key) - (one.key < other.key)
