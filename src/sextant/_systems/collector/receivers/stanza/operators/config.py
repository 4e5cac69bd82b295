"""The settings of all operators, and of those that are not parsers.

Settings are apart from their operators because mypyc, which compiles those, would erase their fields' types.
"""

from collections.abc import Mapping
from typing import Any, Final, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Duration
from sextant._systems.collector.receivers.stanza.expressions import condition, template
from sextant._systems.collector.receivers.stanza.fields import Field, RootableField
from sextant._systems.collector.receivers.stanza.sizes import ByteSize
from sextant._systems.collector.receivers.stanza.tolerance import TolerantConfig, tolerate

_ANSI: Final = r"\x1B\[[\x30-\x3F]*[\x20-\x2F]*[\x40-\x7E]"
_CLOSED: Final = RootableField("body", ("",))
"""Stands for a field that was not configured."""


class OperatorConfig(TolerantConfig, frozen=True):
    """Settings common to all stanza operators.

    ``output`` names the downstream operators, and defaults to the next one in the list.
    """

    type: str = ""
    id: str = ""
    output: list[str] = msgspec.field(default_factory=list)
    on_error: Literal["send", "send_quiet", "drop", "drop_quiet"] = "send"
    if_: str = msgspec.field(default="", name="if")

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Accept a single ``output`` in place of a list."""
        output = raw.get("output")
        return super().prepared({**raw, "output": [output]} if output and isinstance(output, str) else raw)

    def __post_init__(self) -> None:
        if self.if_:
            condition(self.if_)

    @property
    def name(self) -> str:
        return self.id or self.type


def _required(field: Field, name: str) -> None:
    if field == _CLOSED:
        raise ValueError(f"missing required field '{name}'")


class AddConfig(OperatorConfig, frozen=True):
    """Configuration of the ``add`` operator. A string value may contain ``EXPR(...)`` expressions."""

    field: RootableField = _CLOSED
    value: Any = None

    def __post_init__(self) -> None:
        super().__post_init__()
        _required(self.field, "field")
        template(self.value)
        if self.value is None:
            tolerate("'value' is missing, so every entry fails")


class FieldConfig(OperatorConfig, frozen=True):
    """Configuration of an operator that acts on a single field."""

    field: RootableField = _CLOSED

    def __post_init__(self) -> None:
        super().__post_init__()
        _required(self.field, "field")


class SanitizeConfig(FieldConfig, frozen=True):
    """Configuration of ``sanitize_utf8``, whose field defaults to the body."""

    field: RootableField = RootableField("body")


class FromToConfig(OperatorConfig, frozen=True):
    """Configuration of an operator with a source and a destination field."""

    from_: RootableField = msgspec.field(default=_CLOSED, name="from")
    to: RootableField = _CLOSED

    def __post_init__(self) -> None:
        super().__post_init__()
        _required(self.from_, "from")
        _required(self.to, "to")


class AssignKeysConfig(FieldConfig, frozen=True):
    """Configuration of ``assign_keys``: the keys to give to a list's elements."""

    keys: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.keys:
            raise ValueError("assign_keys missing required field keys")


class RegexReplaceConfig(FieldConfig, frozen=True):
    """Configuration of ``regex_replace``. The pattern is a ``regex``, or a predefined one named by ``regex_name``."""

    regex: str = ""
    regex_name: str = ""
    replace_with: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.pattern()

    def pattern(self) -> Regex:
        """Compile the pattern.

        Raises:
            ValueError: it is invalid, or not exactly one of ``regex`` and ``regex_name`` is set.

        """
        if bool(self.regex) == bool(self.regex_name):
            raise ValueError("either regex or regex_name must be set")
        if self.regex_name not in {"", "ansi_control_sequences"}:
            raise ValueError(f"regex_name {self.regex_name} is unknown (valid values: ansi_control_sequences)")
        try:
            return Regex(self.regex or _ANSI)
        except PatternError as error:
            raise ValueError(str(error)) from error


class RetainConfig(OperatorConfig, frozen=True):
    """Configuration of the ``retain`` operator: the fields to keep."""

    fields: list[RootableField] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.fields:
            raise ValueError("retain: 'fields' is empty")


class FilterConfig(OperatorConfig, frozen=True):
    """Configuration of the ``filter`` operator: which entries to drop, and what share of them."""

    expr: str = ""
    drop_ratio: float = 1.0

    def __post_init__(self) -> None:
        super().__post_init__()
        condition(self.expr)
        if not 0 <= self.drop_ratio <= 1:
            raise ValueError("drop_ratio must be a number between 0 and 1")


class Route(TolerantConfig, frozen=True):
    """A route of the ``router`` operator: entries that match ``expr`` go to ``output``."""

    expr: str = ""
    output: list[str] = msgspec.field(default_factory=list)
    attributes: dict[str, str] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        condition(self.expr)
        if not self.output:
            tolerate(f"the route {self.expr!r} has no output, so it drops its entries")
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
        return {**super().prepared(raw), **({"default": [default]} if default and isinstance(default, str) else {})}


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


class SelfLogConfig(OperatorConfig, frozen=True):
    """Configuration of the ``otelcol`` operator. It has no settings of its own, as the log format is fixed."""
