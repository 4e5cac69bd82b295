"""The summary attributes that record what was redacted."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from sextant._systems.collector.ottl.values import Map

KINDS: Final = {
    "redacted": "redaction.redacted",
    "masked": "redaction.masked",
    "allowed": "redaction.allowed",
    "ignored": "redaction.ignored",
}
_ADDING_UP: Final = ("redacted", "masked")
"""The counts that accumulate when several redaction processors are chained."""
SUMMARY_KEYS: Final = frozenset(
    f"{prefix}.{suffix}"
    for kind, name in KINDS.items()
    for prefix in (name, name.replace("redaction.", "redaction.body."))
    for suffix in (("count",) if kind == "ignored" else ("count", "keys"))
)


@dataclass(slots=True)
class RedactedKeys:
    """Attribute keys, grouped by what redaction did with them."""

    redacted: list[str] = field(default_factory=list)
    masked: list[str] = field(default_factory=list)
    allowed: list[str] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)


class Summary:
    """Writes the redaction summary: counts for ``info``, keys as well for ``debug``, and otherwise nothing."""

    def __init__(self, level: str) -> None:
        self._has_keys = level == "debug"
        self.is_on = level in {"debug", "info"}

    def write(self, attributes: Map, found: RedactedKeys, names: Mapping[str, str]) -> None:
        """Add the redaction summary for the keys in ``found`` to ``attributes``.

        ``names`` maps each outcome, such as ``masked``, to the prefix of its ``.keys`` and ``.count`` attributes.
        """
        if not self.is_on:
            return
        for kind, name in names.items():
            keys, adds_up = list(getattr(found, kind)), kind in _ADDING_UP
            if not keys:
                if not adds_up:
                    attributes.remove(f"{name}.keys")
                    attributes.remove(f"{name}.count")
                continue
            count = len(keys)
            earlier, earlier_count = attributes.get(f"{name}.keys"), attributes.get(f"{name}.count")
            if self._has_keys and kind != "ignored":
                if adds_up and isinstance(earlier, str) and earlier:
                    keys += earlier.split(",")
                attributes.put(f"{name}.keys", ",".join(sorted(keys)))
            if adds_up and isinstance(earlier_count, int):
                count += earlier_count
            attributes.put(f"{name}.count", count)
