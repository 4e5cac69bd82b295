"""The ``router`` and ``recombine`` operators."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from sextant.telemetry.component import Config, Duration
from sextant.telemetry.expr.tokens import ExprError
from sextant.telemetry.receivers.stanza.entry import Entry
from sextant.telemetry.receivers.stanza.fields import Field
from sextant.telemetry.receivers.stanza.operators.base import Operator, OperatorConfig, condition, template
from sextant.telemetry.receivers.stanza.sizes import ByteSize


class Route(Config, frozen=True):
    """A route of the ``router`` operator: entries that match ``expr`` go to ``output``."""

    expr: str = ""
    output: list[str] = msgspec.field(default_factory=list)
    attributes: dict[str, str] = msgspec.field(default_factory=dict)

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Accept a single ``output`` in place of a list."""
        return OperatorConfig.prepared(raw)

    def __post_init__(self) -> None:
        condition(self.expr)
        for value in self.attributes.values():
            template(value)


class RouterConfig(OperatorConfig, frozen=True):
    """Configuration of the ``router`` operator. Routes are tried in order, and unmatched entries go to ``default``."""

    routes: list[Route] = msgspec.field(default_factory=list)
    default: list[str] = msgspec.field(default_factory=list)

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Accept a single ``default`` in place of a list."""
        default = raw.get("default")
        return {**super().prepared(raw), **({"default": [default]} if isinstance(default, str) else {})}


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
                entry.attributes |= {key: value(entry) for key, value in attributes.items()}
            except ExprError as error:
                self.logger.warning("router %s: running expression returned an error: %s", self.name, error)
                continue
            for name in names[1:]:
                self.by_name[name].process(entry.copied(), now)
            self.by_name[names[0]].process(entry, now)
            return


class RecombineConfig(OperatorConfig, frozen=True):
    """Configuration of ``recombine``: how to recognize a record's first or last entry, and when to flush."""

    is_first_entry: str = ""
    is_last_entry: str = ""
    max_batch_size: int = 1000
    max_unmatched_batch_size: int = 100
    combine_field: Field | None = None
    combine_with: str = "\n"
    source_identifier: Field = Field("attributes", ("log.file.path",))
    overwrite_with: str = "oldest"
    force_flush_period: Duration = Duration(5)
    max_sources: int = 1000
    max_log_size: ByteSize = ByteSize(0)

    def __post_init__(self) -> None:
        super().__post_init__()
        if bool(self.is_first_entry) == bool(self.is_last_entry):
            problem = "only one of is_first_entry and is_last_entry can be set"
            raise ValueError(problem if self.is_first_entry else "one of is_first_entry and is_last_entry must be set")
        condition(self.is_first_entry or self.is_last_entry)
        if self.combine_field is None:
            raise ValueError("missing required argument 'combine_field'")
        if self.overwrite_with not in {"", "newest", "oldest"}:
            raise ValueError(f"invalid value '{self.overwrite_with}' for parameter 'overwrite_with'")


@dataclass(slots=True)
class _Group:
    """The pending entries of one source."""

    base: Entry
    since: int
    texts: list[str] = field(default_factory=list)
    count: int = 0
    size: int = 0
    is_matched: bool = False


class Recombine(Operator):
    """The ``recombine`` operator, which joins consecutive entries into one."""

    def __init__(self, config: RecombineConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._config = config
        self._groups: dict[str, _Group] = {}
        self._matches = condition(config.is_first_entry or config.is_last_entry)

    def change(self, entry: Entry, now: int) -> Entry:
        raise NotImplementedError

    def process(self, entry: Entry, now: int) -> None:
        try:
            if self._condition is not None and not self._condition(entry.environment()):
                self.send(entry, now)
                return
            is_match = self._matches(entry.environment())
        except ExprError as error:
            self.fail(entry, now, error)
            return
        source = self._config.source_identifier.get(entry)
        source = source if isinstance(source, str) else ""
        if is_match and self._config.is_first_entry:
            self._finish(source, now)
        self._add(source, entry, now, is_match=is_match)
        if is_match and self._config.is_last_entry:
            self._finish(source, now)

    def _add(self, source: str, entry: Entry, now: int, *, is_match: bool) -> None:
        config = self._config
        group = self._groups.get(source)
        if group is None:
            if len(self._groups) >= config.max_sources:
                self.logger.error("Too many sources. Flushing all batched logs. Consider increasing max_sources")
                self.flush(now, is_end=True)
            group = self._groups[source] = _Group(entry, entry.observed or now)
        elif config.overwrite_with == "newest":
            group.base = entry
        group.count += 1
        group.is_matched = group.is_matched or is_match
        assert config.combine_field is not None, "the configuration was checked"
        text = config.combine_field.get(entry)
        if not isinstance(text, str):
            self.logger.error("recombine %s: entry does not contain the combine_field", self.name)
            return
        group.texts.append(text)
        group.size += len(text) + (len(config.combine_with) if len(group.texts) > 1 else 0)
        if (
            0 < config.max_log_size < group.size
            or 0 < config.max_batch_size <= group.count
            or (not group.is_matched and 0 < config.max_unmatched_batch_size <= group.count)
        ):
            self._finish(source, now)

    def _finish(self, source: str, now: int) -> None:
        group = self._groups.pop(source, None)
        if group is None:
            return
        assert self._config.combine_field is not None, "the configuration was checked"
        self._config.combine_field.set(group.base, self._config.combine_with.join(group.texts))
        self.send(group.base, now)

    def flush(self, now: int, *, is_end: bool = False) -> None:
        oldest = now - int(self._config.force_flush_period * 1e9)
        for source, group in list(self._groups.items()):
            if is_end or group.since <= oldest:
                self._finish(source, now)


ROUTING: Final = {"router": (RouterConfig, Router), "recombine": (RecombineConfig, Recombine)}
