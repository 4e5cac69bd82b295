"""Operators that change single fields, or drop entries."""

import logging
import random
from typing import Any, Final

from sextant._shared.foundation.formats.go.quoting import unquote
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.receivers.stanza.entry import Entry, copy_of
from sextant._systems.collector.receivers.stanza.fields import MISSING, Field
from sextant._systems.collector.receivers.stanza.operators.base import (
    Operator,
    OperatorError,
    condition,
    template,
)
from sextant._systems.collector.receivers.stanza.operators.config import (
    AddConfig,
    AssignKeysConfig,
    FieldConfig,
    FilterConfig,
    FromToConfig,
    OperatorConfig,
    RegexReplaceConfig,
    RetainConfig,
    SanitizeConfig,
)


def _there(field: Field, entry: Entry, what: str) -> Any:
    value = field.get(entry)
    if value is MISSING:
        raise OperatorError(f"{what}: field does not exist: {field}")
    return value


class Add(Operator):
    """The ``add`` operator, which sets a field."""

    def __init__(self, config: AddConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._field = config.field
        self._value = None if config.value is None else template(config.value)

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        if self._value is None:
            raise OperatorError("add: missing required field 'value'")
        try:
            self._field.set(entry, self._value(entry))
        except ValueError as error:
            raise OperatorError(str(error)) from error
        return entry


class FieldOperator(Operator):
    """The base of operators on one field."""

    def __init__(self, config: FieldConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self.field = config.field


class Remove(FieldOperator):
    """The ``remove`` operator, which deletes a field."""

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        if self.field.delete(entry) is MISSING:
            raise OperatorError(f"remove: field does not exist: {self.field}")
        return entry


class Flatten(FieldOperator):
    """The ``flatten`` operator, which moves a map's members up one level. Maps of the same name are merged."""

    def __init__(self, config: FieldConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._parent = Field(config.field.root, config.field.keys[:-1])

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = _there(self.field, entry, "flatten")
        if not isinstance(value, dict):
            raise OperatorError(f"apply flatten: field {self.field} is not a map")
        self.field.delete(entry)
        siblings = self._parent.get(entry)
        if isinstance(siblings, dict):
            for key, member in value.items():
                if isinstance(member, dict) and isinstance(siblings.get(key), dict):
                    value[key] = siblings[key] | member
        self._parent.set(entry, value)
        return entry


class Unquote(FieldOperator):
    """The ``unquote`` operator, which removes quotes and resolves escapes."""

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = self.field.get(entry)
        if value is MISSING:
            return entry
        if not isinstance(value, str):
            raise OperatorError(f"type {type(value).__name__} cannot be unquoted")
        try:
            plain = unquote(value)
        except ValueError as error:
            raise OperatorError(f"unquote: {error}") from error
        self.field.set(entry, plain)
        return entry


class Sanitize(FieldOperator):
    """Replaces invalid UTF-8 in a field."""

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = self.field.get(entry)
        if value is MISSING:
            return entry
        if isinstance(value, bytes):
            value = value.decode(errors="replace")
        if not isinstance(value, str):
            raise OperatorError(f"type {type(value).__name__} cannot be handled")
        self.field.set(entry, value.encode(errors="replace").decode())
        return entry


class Copy(Operator):
    """The ``copy`` operator."""

    def __init__(self, config: FromToConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._from, self._to = config.from_, config.to

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        self._put(entry, copy_of(_there(self._from, entry, self.name)))
        return entry

    def _put(self, entry: Entry, value: Any) -> None:
        try:
            self._to.set(entry, value)
        except ValueError as error:
            raise OperatorError(str(error)) from error


class Move(Copy):
    """The ``move`` operator."""

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = self._from.delete(entry)
        if value is MISSING:
            raise OperatorError(f"move: field does not exist: {self._from}")
        self._put(entry, value)
        return entry


class AssignKeys(FieldOperator):
    """The ``assign_keys`` operator, which turns a list into a map."""

    def __init__(self, config: AssignKeysConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._keys = config.keys

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = _there(self.field, entry, "assign_keys")
        if not isinstance(value, list) or len(value) != len(self._keys):
            raise OperatorError(f"assign_keys: {self.field} is no list of {len(self._keys)} values")
        self.field.delete(entry)
        self.field.set(entry, dict(zip(self._keys, value, strict=True)))
        return entry


class RegexReplace(FieldOperator):
    """The ``regex_replace`` operator."""

    def __init__(self, config: RegexReplaceConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._pattern = config.pattern()
        self._with = config.replace_with

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        value = self.field.get(entry)
        if value is MISSING:
            return entry
        if not isinstance(value, str):
            raise OperatorError(f"type {type(value).__name__} cannot be handled")
        self.field.set(entry, self._pattern.replace_all(value, self._with))
        return entry


class Retain(Operator):
    """The ``retain`` operator. In each of body, attributes and resource that it names, all other fields are removed."""

    def __init__(self, config: RetainConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._fields = config.fields
        self._roots = sorted({field.root for field in config.fields})

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        kept = [(field, field.get(entry)) for field in self._fields]
        for root in self._roots:
            setattr(entry, root, None if root == "body" else {})
        for field, value in kept:
            if value is not MISSING:
                field.set(entry, value)
        return entry


class Filter(Operator):
    """The ``filter`` operator, which drops entries that match an expression."""

    def __init__(self, config: FilterConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._unwanted = condition(config.expr)
        self._ratio = config.drop_ratio
        self._random = random.Random()  # noqa: S311 - picks samples, guards no secret

    def process(self, entry: Entry, now: int) -> None:
        try:
            is_unwanted = self._unwanted(entry.environment())
        except ExprError as error:
            self.fail(entry, now, error)
            return
        if not is_unwanted or (self._ratio < 1 and self._random.random() >= self._ratio):
            self.send(entry, now)


class Drop(Operator):
    """Discards all entries."""

    def process(self, entry: Entry, now: int) -> None:
        """Do nothing."""


CHANGES: Final = {
    "add": (AddConfig, Add),
    "remove": (FieldConfig, Remove),
    "flatten": (FieldConfig, Flatten),
    "unquote": (FieldConfig, Unquote),
    "sanitize_utf8": (SanitizeConfig, Sanitize),
    "copy": (FromToConfig, Copy),
    "move": (FromToConfig, Move),
    "assign_keys": (AssignKeysConfig, AssignKeys),
    "regex_replace": (RegexReplaceConfig, RegexReplace),
    "retain": (RetainConfig, Retain),
    "filter": (FilterConfig, Filter),
    "noop": (OperatorConfig, Operator),
    "drop_output": (OperatorConfig, Drop),
}
