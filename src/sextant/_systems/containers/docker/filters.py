"""The ``filters`` parameter of lists, prunes and events. Upstream counterpart: moby's ``api/types/filters``.

An object must pass each named filter. It passes one by matching any of its values, but needs all values of ``label``.
"""

from collections.abc import Collection, Mapping

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.times import parse_time

_DECODER = msgspec.json.Decoder(dict[str, dict[str, bool | None] | list[str | None] | None] | None)


class Filters:
    """The filters in a parameter's ``text``. A name outside ``accepted``, if that is given, is refused."""

    def __init__(self, text: str = "", accepted: Collection[str] | None = None) -> None:
        try:
            document = _DECODER.decode(text or "{}") or {}
        except msgspec.DecodeError:
            raise InvalidParameterError("invalid filter") from None
        self._values = {name: [value or "" for value in values or ()] for name, values in document.items()}
        self._sets = {name: values for name, values in document.items() if isinstance(values, dict)}
        for name in self._values:
            if accepted is not None and name not in accepted:
                raise InvalidParameterError(f"invalid filter '{name}'")

    def get(self, name: str) -> list[str]:
        return self._values.get(name, [])

    def boolean(self, name: str) -> bool | None:
        """Return the value of a filter such as ``dangling``, or None if it is absent."""
        if name not in self._values:
            return None
        values = set(self.get(name))
        is_true = bool(values & {"1", "true"})
        is_false = bool(values & {"0", "false"})
        if is_true == is_false:
            raise InvalidParameterError(f"invalid filter '{name}=[{' '.join(self.get(name))}]'")
        return is_true

    def until(self, now: int) -> int | None:
        """Return the time before which an object must have been created to be pruned, if there is one."""
        values = self.get("until")
        if len(values) > 1:
            raise InvalidParameterError("more than one until filter specified")
        return parse_time(values[0], now) if values else None

    def matches_value(self, name: str, text: str) -> bool:
        return not self.get(name) or text in self.get(name)

    def matches_exactly(self, name: str, text: str) -> bool:
        """Like ``matches_value``, but a value that is switched off, as in ``{"none": false}``, matches nothing."""
        if switches := self._sets.get(name):
            return bool(switches.get(text))
        return self.matches_value(name, text)

    def matches_prefix(self, name: str, text: str) -> bool:
        return not self.get(name) or text.startswith(tuple(self.get(name)))

    def matches_pattern(self, name: str, text: str) -> bool:
        """Whether ``text`` equals a value of the filter, or contains a match of it as a regular expression."""
        return self.matches_exactly(name, text) or any(_is_found(pattern, text) for pattern in self.get(name))

    def matches_labels(self, labels: Mapping[str, str]) -> bool:
        """Whether ``labels`` has every entry of the filter ``label``, and not every entry of ``label!``."""
        if "label!" in self._values and all(_has_label(labels, entry) for entry in self.get("label!")):
            return False
        return all(_has_label(labels, entry) for entry in self.get("label"))


def _has_label(labels: Mapping[str, str], entry: str) -> bool:
    key, equals, value = entry.partition("=")
    return labels.get(key) == value if equals else key in labels


def _is_found(pattern: str, text: str) -> bool:
    try:
        return Regex(pattern).search(text)
    except PatternError:
        return False  # as in Docker, an invalid pattern matches only itself
