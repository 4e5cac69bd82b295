"""Validation of metric and label names under the UTF-8 and legacy schemes."""

import re
from enum import StrEnum
from typing import Final

_LEGACY_LABEL: Final = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_LEGACY_METRIC: Final = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")


class ValidationScheme(StrEnum):
    """The ``metric_name_validation_scheme``: whether names may be any UTF-8 or only legacy characters."""

    LEGACY = "legacy"
    UTF8 = "utf8"

    @classmethod
    def _missing_(cls, value: object) -> ValidationScheme:
        raise ValueError(f'unrecognized ValidationScheme: "{value}"')

    def takes_label(self, name: str) -> bool:
        if self is ValidationScheme.LEGACY:
            return _LEGACY_LABEL.fullmatch(name) is not None
        return bool(name) and is_text(name)

    def takes_metric(self, name: str) -> bool:
        if self is ValidationScheme.LEGACY:
            return _LEGACY_METRIC.fullmatch(name) is not None
        return bool(name) and is_text(name)


class Escaping(StrEnum):
    """``metric_name_escaping_scheme``: how a target is asked to escape names outside the legacy character set."""

    ALLOW_UTF8 = "allow-utf-8"
    UNDERSCORES = "underscores"
    DOTS = "dots"
    VALUES = "values"


def is_text(value: str) -> bool:
    """Whether a string can be encoded as UTF-8."""
    if value.isascii():
        return True
    try:
        value.encode()
    except UnicodeEncodeError:
        return False
    return True
