"""The ``redaction`` processor."""

from typing import Any, Final

from sextant.telemetry.component import Consumer, Payload, Signal
from sextant.telemetry.isolation import StatelessProcessor
from sextant.telemetry.ottl.values import Map, Slice, get_value, set_value, to_text
from sextant.telemetry.ottl.walk import ITEMS, RESOURCES, SCOPES, points_of
from sextant.telemetry.processors.redaction.config import RedactionConfig
from sextant.telemetry.processors.redaction.masking import Masker, database_system
from sextant.telemetry.processors.redaction.summary import KINDS, SUMMARY_KEYS, RedactedKeys, Summary

_DEEPEST: Final = 64


class Redaction(StatelessProcessor):
    """The ``redaction`` processor. It covers resource, scope and item attributes, span names and log bodies."""

    def __init__(self, signal: Signal, config: RedactionConfig, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._allowed = frozenset(config.allowed_keys)
        self._ignored = frozenset(config.ignored_keys)
        self._ignored_patterns = config.patterns("ignored_key_patterns")
        self._blocked_keys = config.patterns("blocked_key_patterns")
        self._allowed_values = config.patterns("allowed_values")
        self._masker = Masker(config, signal)
        self._summary = Summary(config.summary)

    def process(self, payload: Payload) -> Payload | None:
        message = payload.editable()
        signal = payload.signal
        for holder in getattr(message, RESOURCES[signal]):
            self._attributes(holder.resource.attributes)
            for scope in getattr(holder, SCOPES[signal]):
                self._attributes(scope.scope.attributes)
                for item in getattr(scope, ITEMS[signal]):
                    self._item(signal, item)
        return payload.replaced(message)

    def _item(self, signal: Signal, item: Any) -> None:
        if signal is Signal.METRICS:
            for point in points_of(item):
                self._attributes(point.attributes)
            return
        self._attributes(item.attributes)
        if signal is Signal.LOGS:
            self._body(item)
            return
        for event in item.events:
            self._attributes(event.attributes)
        if not self._allows_value(item.name):
            item.name = self._masker.name(item)

    def _attributes(self, pairs: Any) -> None:
        if not pairs and not self._summary.is_on:
            return
        system, found = database_system(pairs), RedactedKeys()
        for pair in pairs:
            key = pair.key
            if key in SUMMARY_KEYS:
                if not self._summary.is_on and not self._allows_key(key):
                    found.redacted.append(key)
            elif self._ignores(key):
                found.ignored.append(key)
            elif not self._allows_key(key):
                found.redacted.append(key)
            else:
                self._value(pair, system, found)
        attributes = Map(pairs)
        if found.redacted:
            gone = set(found.redacted)
            attributes.keep_if(lambda pair: pair.key not in gone)
        self._summary.write(attributes, found, KINDS)

    def _value(self, pair: Any, system: str, found: RedactedKeys) -> None:
        value = get_value(pair.value)
        text = to_text(value) if self._config.redact_all_types or isinstance(value, str) else ""
        if self._allows_value(text):
            found.allowed.append(pair.key)
            return
        is_blocked = self._blocks(pair.key)
        changed = self._masker.hidden(text) if is_blocked else self._masker.attribute(text, pair.key, system)
        if is_blocked or changed != text:
            found.masked.append(pair.key)
            set_value(pair.value, changed)

    def _body(self, record: Any) -> None:
        found = RedactedKeys()
        self._inner(record.body, "", found, 0)
        body_kinds = {name: keys.replace("redaction.", "redaction.body.") for name, keys in KINDS.items()}
        self._summary.write(Map(record.attributes), found, body_kinds)

    def _inner(self, value: Any, path: str, found: RedactedKeys, depth: int) -> None:
        """Redact a log body recursively, recording the affected keys in ``found``.

        ``path`` is the dotted key of ``value`` within the body. Values beyond the depth limit are masked.
        """
        content = get_value(value)
        if isinstance(content, Map) and depth < _DEEPEST:
            gone: set[str] = set()
            for pair in content:
                inner = f"{path}.{pair.key}" if path else pair.key
                if self._ignores(pair.key):
                    found.ignored.append(inner)
                elif not self._allows_key(pair.key):
                    gone.add(pair.key)
                    found.redacted.append(inner)
                elif self._blocks(pair.key):
                    found.masked.append(inner)
                    text = get_value(pair.value)
                    set_value(pair.value, self._masker.hidden(text if isinstance(text, str) else ""))
                else:
                    self._inner(pair.value, inner, found, depth + 1)
            content.keep_if(lambda pair: pair.key not in gone)
        elif isinstance(content, Slice) and depth < _DEEPEST:
            for index, item in enumerate(content):
                self._inner(item, f"{path}.[{index}]" if path else f"[{index}]", found, depth + 1)
        else:
            self._text(value, to_text(content), path or "body", found)

    def _text(self, value: Any, text: str, path: str, found: RedactedKeys) -> None:
        if self._allows_value(text):
            found.allowed.append(path)
            return
        changed = self._masker.body(text)
        if changed != text:
            found.masked.append(path)
            set_value(value, changed)

    def _allows_key(self, key: str) -> bool:
        return self._config.allow_all_keys or key in self._allowed

    def _ignores(self, key: str) -> bool:
        return key in self._ignored or any(pattern.search(key) for pattern in self._ignored_patterns)

    def _blocks(self, key: str) -> bool:
        return any(pattern.search(key) for pattern in self._blocked_keys)

    def _allows_value(self, text: str) -> bool:
        return any(pattern.search(text) for pattern in self._allowed_values)
