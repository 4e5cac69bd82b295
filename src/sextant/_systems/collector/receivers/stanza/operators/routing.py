"""The ``router`` and ``recombine`` operators."""

import logging
from typing import Final

from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.fields import Field
from sextant._systems.collector.receivers.stanza.operators.base import Operator, OperatorError, condition, template
from sextant._systems.collector.receivers.stanza.operators.config import RecombineConfig, RouterConfig


class Router(Operator):
    """The ``router`` operator, which sends each entry to the outputs of the first matching route."""

    def __init__(self, config: RouterConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self.routes = [
            (condition(route.expr), {key: template(value) for key, value in route.attributes.items()}, route.output)
            for route in config.routes
        ]
        if config.default:
            self.routes.append((lambda _: True, {}, config.default))
        self.by_name: dict[str, Operator] = {}

    def process(self, entry: Entry, now: int) -> None:
        environment = entry.environment()
        for test, attributes, names in self.routes:
            try:
                if not test(environment):
                    continue
            except ExprError as error:
                self.logger.warning("router %s: running expression returned an error: %s", self.name, error)
                continue
            try:
                for key, value in attributes.items():
                    entry.attributes[key] = value(entry)
            except ExprError as error:
                if not self.survives(error):
                    return
            for index in range(1, len(names)):
                self.by_name[names[index]].process(entry.copied(), now)
            if names:
                self.by_name[names[0]].process(entry, now)
            return


class _Group:
    """The pending entries of one source."""

    def __init__(self, base: Entry, since: int) -> None:
        self.base = base
        self.since = since
        self.texts: list[str] = []
        self.count = 0
        self.size = 0
        self.is_matched = False


class Recombine(Operator):
    """The ``recombine`` operator, which joins consecutive entries into one."""

    def __init__(self, config: RecombineConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        assert config.combine_field is not None, "the configuration was checked"
        self._field: Field = config.combine_field
        self._source = config.source_identifier
        self._separator = config.combine_with
        self._matches = condition(config.is_first_entry or config.is_last_entry)
        self._matches_first = bool(config.is_first_entry)
        self._keeps_newest = config.overwrite_with == "newest"
        self._max_sources = config.max_sources
        self._max_size = int(config.max_log_size)
        self._max_count = config.max_batch_size
        self._max_unmatched = config.max_unmatched_batch_size
        self._period = int(config.force_flush_period * 1e9)
        self._groups: dict[str, _Group] = {}

    def change(self, entry: Entry, now: int) -> Entry:
        raise NotImplementedError

    def process(self, entry: Entry, now: int) -> None:
        try:
            applies = self.applies(entry)
            is_match = applies and self._matches(entry.environment())
        except ExprError as error:
            self.fail(entry, now, error)
            return
        if applies:
            self.combine(entry, now, is_match=is_match)
        else:
            self.send(entry, now)

    def combine(self, entry: Entry, now: int, *, is_match: bool) -> None:
        """Add an entry to its source's group. ``is_match`` is the value of ``is_first_entry`` or ``is_last_entry``."""
        is_last = is_match and not self._matches_first
        text = self._field.get(entry)
        if is_last and not self._groups and isinstance(text, str):
            self.send(entry, now)  # it is complete by itself
            return
        found = self._source.get(entry)
        source = found if isinstance(found, str) else ""
        if is_match and self._matches_first:
            self._finish(source, now)
        if isinstance(text, str):
            self._add(source, entry, text, now, is_match=is_match)
        else:
            self.fail(entry, now, OperatorError("entry does not contain the combine_field"))
        if is_last:
            self._finish(source, now)

    def _add(self, source: str, entry: Entry, text: str, now: int, *, is_match: bool) -> None:
        group = self._groups.get(source)
        if group is None:
            if len(self._groups) >= self._max_sources:
                self.logger.error("Too many sources. Flushing all batched logs. Consider increasing max_sources")
                self.flush(now, is_end=True)
            group = self._groups[source] = _Group(entry, entry.observed or now)
        elif self._keeps_newest:
            group.base = entry
        group.count += 1
        group.is_matched = group.is_matched or is_match
        if text or group.texts:
            if self._max_size:
                group.size += _size(text) + (_size(self._separator) if group.texts else 0)
            group.texts.append(text)
        if (
            0 < self._max_size < group.size
            or 0 < self._max_count <= group.count
            or (not group.is_matched and 0 < self._max_unmatched <= group.count)
        ):
            self._finish(source, now)

    def _finish(self, source: str, now: int) -> None:
        group = self._groups.pop(source, None)
        if group is not None:
            self._field.set(group.base, self._separator.join(group.texts))
            self.send_alone(group.base, now)

    def flush(self, now: int, *, is_end: bool = False) -> None:
        for source, group in list(self._groups.items()):
            if is_end or group.since <= now - self._period:
                self._finish(source, now)


def _size(text: str) -> int:
    """Return the length of a text in UTF-8."""
    return len(text) if text.isascii() else len(text.encode(errors="surrogatepass"))


ROUTING: Final = {"router": (RouterConfig, Router), "recombine": (RecombineConfig, Recombine)}
