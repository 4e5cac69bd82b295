"""Mistakes in operators' settings that otelcol ignores. Here they are warnings, so that the logs still flow."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from sextant._systems.collector.component import Config

_MISTAKES: Final[ContextVar[list[str]]] = ContextVar("tolerated_mistakes")


@contextmanager
def tolerated() -> Iterator[list[str]]:
    """Yield a list that collects what is passed to ``tolerate`` within the block, without duplicates."""
    token = _MISTAKES.set([])
    try:
        yield _MISTAKES.get()
    finally:
        _MISTAKES.reset(token)


def tolerate(mistake: str) -> None:
    """Report a mistake to the enclosing ``tolerated`` block. Code that only validates settings has none."""
    mistakes = _MISTAKES.get([])
    if mistake not in mistakes:
        mistakes.append(mistake)


class TolerantConfig(Config, frozen=True):
    """Settings whose unknown keys are reported to ``tolerate`` and ignored."""

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Remove the unknown keys."""
        known = cls.__struct_encode_fields__
        if unknown := sorted(raw.keys() - known):
            tolerate(f"invalid keys are ignored: {', '.join(unknown)} (valid values: {', '.join(sorted(known))})")
        return {key: value for key, value in raw.items() if key in known}
