"""The CEL format library: ``format.dns1123Label().validate(name)`` is empty if the name is valid."""

import base64
import binascii
import datetime as dt
import re
from collections.abc import Callable
from typing import Final

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.urls import parse_url
from sextant._shared.kube.apimachinery.cel.values import NONE, EvaluationError, Optional, parse_timestamp
from sextant._shared.kube.apimachinery.validation import (
    dns1035_label,
    dns1123_label,
    dns1123_subdomain,
    label_value,
    qualified_name,
)

FORMATS: Final = Library()
define = FORMATS.define
KIND: Final = "kubernetes.NamedFormat"
_UUID: Final = re.compile(r"[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}", re.IGNORECASE)

type Check = Callable[[str], list[str]]


class FormatValue:
    """A named string format."""

    __slots__ = ("check", "name")
    cel_type = KIND

    def __init__(self, name: str, check: Check) -> None:
        self.name = name
        self.check = check

    def __eq__(self, other: object) -> bool:
        return isinstance(other, FormatValue) and self.name == other.name

    def __hash__(self) -> int:
        return hash(self.name)


def _prefix(check: Check) -> Check:
    """Adapt a check to a generateName prefix, which may end in a dash."""
    return lambda text: check(f"{text[:-1]}a" if text.endswith("-") else text)


def _uri(text: str) -> list[str]:
    try:
        parse_url(text)
    except EvaluationError as error:
        return [str(error)]
    return []


def _base64(text: str) -> list[str]:
    try:
        base64.b64decode(text, validate=True)
    except binascii.Error:
        return ["invalid base64"]
    return []


def _date(text: str) -> list[str]:
    try:
        dt.date.fromisoformat(text)
    except ValueError:
        return ["invalid date"]
    return [] if len(text) == 10 else ["invalid date"]


def _datetime(text: str) -> list[str]:
    try:
        parse_timestamp(text)
    except EvaluationError:
        return ["invalid datetime"]
    return []


CHECKS: Final[dict[str, Check]] = {
    "dns1123Label": dns1123_label,
    "dns1123Subdomain": dns1123_subdomain,
    "dns1035Label": dns1035_label,
    "qualifiedName": qualified_name,
    "dns1123LabelPrefix": _prefix(dns1123_label),
    "dns1123SubdomainPrefix": _prefix(dns1123_subdomain),
    "dns1035LabelPrefix": _prefix(dns1035_label),
    "labelValue": label_value,
    "uri": _uri,
    "uuid": lambda text: [] if _UUID.fullmatch(text) else ["does not match the UUID format"],
    "byte": _base64,
    "date": _date,
    "datetime": _datetime,
}
_COSTS: Final = {
    **dict.fromkeys(("dns1123Label", "dns1035Label", "dns1123LabelPrefix", "dns1035LabelPrefix"), 8),
    **dict.fromkeys(("dns1123Subdomain", "dns1123SubdomainPrefix", "qualifiedName"), 15),
    **dict.fromkeys(("uuid", "date", "datetime"), 18),
    "labelValue": 10,
    "byte": 21,
    "uri": 276,
}
"""The cost for ten characters: a quarter of the length of upstream's pattern."""
_VALUES: Final = {name: FormatValue(name, check) for name, check in CHECKS.items()}


def _constant(value: FormatValue) -> Callable[[], FormatValue]:
    return lambda: value


for _name, _value in _VALUES.items():
    define(f"format.{_name}() {KIND}")(_constant(_value))


@define(f"format.named(string) optional<{KIND}>")
def named(name: str) -> Optional:
    return Optional(_VALUES[name], has_value=True) if name in _VALUES else NONE


@define(
    f"({KIND}).validate(string) optional<list<string>>", cost=lambda one, text: (len(text) // 10 + 1) * _COSTS[one.name]
)
def validate(one: FormatValue, text: str) -> Optional:
    problems = one.check(text)
    return Optional(problems, has_value=True) if problems else NONE
