"""The building blocks of the Compose schema. A shape says how an attribute is expanded, merged and completed.

No method changes its arguments, so documents may share parts.
"""

import json
import re
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.errors import ComposeWarning, DevError

MAX_VALUES = 1_000_000
_FORMER_NAMES = {"x-develop": "develop", "x-initialSync": "initial_sync"}
"""Keys that began as extensions, by the deprecated names that Compose still reads."""


class ComposeError(DevError):
    """A Compose file is invalid. The text names the file and the attribute."""


class VariablesError(ComposeError):
    """A variable cannot be filled in, or a ``.env`` file is missing."""


class Reading(NamedTuple):
    """Which steps of loading are taken. Only flags of ``compose`` depart from the defaults."""

    interpolates: bool = True
    checks_consistency: bool = True
    reads_env_files: bool = True
    keeps_extensions: bool = False
    keeps_unused_resources: bool = False


USUAL_READING = Reading()


@dataclass(slots=True)
class Tally:
    """The warnings about all files of a project, and the number of values that have been processed."""

    warnings: list[ComposeWarning] = field(default_factory=list)
    values: int = 0
    reading: Reading = USUAL_READING


@dataclass(slots=True)
class Location:
    """An attribute in a file. ``location / key`` is a child, and counts towards ``MAX_VALUES``."""

    file: str
    tally: Tally
    keys: tuple[str | int, ...] = ()

    def __truediv__(self, key: str | int) -> Location:
        self.count(1)
        return Location(self.file, self.tally, (*self.keys, key))

    def __str__(self) -> str:
        path = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in self.keys)
        return f"{self.file}: {path.removeprefix('.')}" if path else self.file

    def count(self, values: int) -> None:
        self.tally.values += values
        if self.tally.values > MAX_VALUES:
            raise self.error(f"the project expands to more than {MAX_VALUES:,} values")

    def error(self, problem: str, kind: type[ComposeError] = ComposeError) -> ComposeError:
        return kind(f"{self}: {problem}")

    def warn(self, problem: str) -> None:
        names = [key for key in self.keys if isinstance(key, str)]
        is_in_service = len(names) > 1 and names[0] == "services"
        service = names[1] if is_in_service else ""
        keys = [".".join(names[2:])] if is_in_service and names[2:] else []
        self.tally.warnings.append(ComposeWarning(f"{self}: {problem}", service, tuple(keys)))

    def has_variable(self, value: Any) -> bool:
        """Whether a value stays as it is written, as it has a variable that was not filled in."""
        return not self.tally.reading.interpolates and isinstance(value, str) and "$" in value

    def convert(self, parse: Callable[[Any], Any], value: Any) -> Any:
        """Return ``parse(value)``, and report its ``ValueError`` as an error in this attribute."""
        try:
            return parse(value)
        except (ValueError, OverflowError) as error:
            raise self.error(str(error)) from error


class Shape:
    """The rules for one attribute. By default, a later file's value replaces an earlier one, unless it is null."""

    def expand(self, value: Any, at: Location) -> Any:
        """Check one file's value, which is not null, and return it in long syntax."""
        raise NotImplementedError

    def merge(self, base: Any, override: Any, at: Location) -> Any:  # noqa: ARG002 - collections count their entries
        """Combine two expanded values."""
        return base if override is None else override

    def complete(self, value: Any, at: Location) -> Any:
        """Check the merged value for what is missing, and add its defaults."""
        if value is None:
            raise at.error("has no value")
        return value

    def is_omitted(self, value: Any) -> bool:
        """Whether the model leaves out this completed value."""
        return not value


@dataclass(frozen=True)
class Scalar(Shape):
    """A value that ``parse`` converts as a whole. The model leaves it out if it is among ``omitted``."""

    parse: Callable[[Any], Any]
    omitted: tuple[Any, ...] = ("", 0)

    def expand(self, value: Any, at: Location) -> Any:
        return value if at.has_variable(value) else at.convert(self.parse, value)

    def is_omitted(self, value: Any) -> bool:
        return value in self.omitted


@dataclass(frozen=True)
class Variable(Scalar):
    """The value of a variable or label. Null overrides an earlier value, and is completed to ``null``."""

    null: str | None = None

    def merge(self, base: Any, override: Any, at: Location) -> Any:  # noqa: ARG002 - the later file always wins
        return override

    def complete(self, value: Any, at: Location) -> Any:  # noqa: ARG002 - nothing can be missing
        return self.null if value is None else value


@dataclass(frozen=True)
class ListOf(Shape):
    """A sequence, to which later files append what is new. Of the entries with one ``identity``, the last counts.

    ``short`` turns any other syntax into a list; ``spread`` turns one entry into several.
    """

    entry: Shape
    identity: Callable[[Any], Hashable] | None = None
    short: Callable[[Any], Any] | None = None
    spread: Callable[[Any], list[Any]] = lambda entry: [entry]
    is_sorted: bool = False

    def expand(self, value: Any, at: Location) -> Any:
        value = at.convert(self.short, value) if self.short else value
        if not isinstance(value, list):
            raise at.error("must be a list")
        return [
            _expand(self.entry, entry, at / index)
            for index, written in enumerate(value)
            for entry in ([written] if at.has_variable(written) else (at / index).convert(self.spread, written))
        ]

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        if base is None or override is None:
            return base if override is None else override
        at.count(len(base))
        if self.identity:
            return [*base, *override]
        present = {json.dumps(entry, sort_keys=True) for entry in base}
        return [*base, *(entry for entry in override if json.dumps(entry, sort_keys=True) not in present)]

    def complete(self, value: Any, at: Location) -> Any:
        entries = [self.entry.complete(entry, at / index) for index, entry in enumerate(super().complete(value, at))]
        if self.identity:
            entries = list({self.identity(entry): entry for entry in entries}.values())
        return sorted(entries) if self.is_sorted else entries


@dataclass(frozen=True)
class MapOf(Shape):
    """A mapping whose keys the user chooses, merged key by key. ``short`` turns a list's entry into a key and value."""

    entry: Shape
    short: Callable[[Any], tuple[str, Any]] | None = None
    key_pattern: str = r"(?s).*"

    def expand(self, value: Any, at: Location) -> Any:
        if self.short and isinstance(value, list):
            value = dict((at / index).convert(self.short, entry) for index, entry in enumerate(value))
        if not isinstance(value, dict):
            raise at.error("must be a mapping or a list" if self.short else "must be a mapping")
        for key in value:
            if not re.fullmatch(self.key_pattern, key):
                raise at.error(f"the name {key!r} does not match {self.key_pattern}")
        return {key: _expand(self.entry, entry, at / key) for key, entry in value.items()}

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        return _merge_mappings(base, override, lambda _: self.entry, at)

    def complete(self, value: Any, at: Location) -> Any:
        return {key: self.entry.complete(entry, at / key) for key, entry in super().complete(value, at).items()}


class Extension(Shape):
    """The value of an ``x-`` key, which may be anything."""

    def expand(self, value: Any, at: Location) -> Any:  # noqa: ARG002 - nothing is invalid
        return value

    complete = expand

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        if isinstance(base, list) and isinstance(override, list):
            return [*base, *override]
        return _merge_mappings(base, override, lambda _: self, at)

    def is_omitted(self, value: Any) -> bool:  # noqa: ARG002 - it is kept as it is
        return False


@dataclass(frozen=True)
class Record(Shape):
    """A mapping with fixed keys, merged key by key. Extensions (``x-``) are dropped, unless asked for.

    ``short`` turns any other syntax into a mapping, and ``finish`` checks or adjusts the completed one.
    """

    fields: Mapping[str, Shape] = field(default_factory=dict)
    short: Callable[[Any], Any] | None = None
    required: tuple[str, ...] = ()
    defaults: JSONObject = field(default_factory=dict)
    finish: Callable[[JSONObject], JSONObject] | None = None
    is_nullable: bool = False

    def expand(self, value: Any, at: Location) -> Any:
        if at.has_variable(value):
            return value
        value = at.convert(self.short, value) if self.short else value
        if not isinstance(value, dict):
            raise at.error("must be a mapping")
        for key in value:
            if _FORMER_NAMES.get(key) in self.fields:
                at.warn(f"ignoring the deprecated key {key!r}; write {_FORMER_NAMES[key]!r}")
            elif key not in self.fields and not key.startswith("x-"):
                import difflib  # noqa: PLC0415 - every command of Compose loads this module

                similar = difflib.get_close_matches(key[:100], self.fields, 1)
                raise at.error(f"unknown key {key!r}" + (f"; did you mean {similar[0]!r}?" if similar else ""))
        kept = (key for key in value if key in self.fields or at.tally.reading.keeps_extensions)
        return {key: _expand(self._shape_of(key), value[key], at / key) for key in kept}

    def _shape_of(self, key: str) -> Shape:
        return self.fields.get(key) or Extension()

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        return _merge_mappings(base, override, self._shape_of, at)

    def complete(self, value: Any, at: Location) -> Any:
        if value is None and self.is_nullable:
            return None
        value = {**self.defaults, **super().complete(value, at)}
        if missing := [key for key in self.required if key not in value]:
            raise at.error(f"the key {missing[0]!r} is required")
        value = {key: self._shape_of(key).complete(entry, at / key) for key, entry in value.items()}
        value = {key: entry for key, entry in value.items() if not self._shape_of(key).is_omitted(entry)}
        return at.convert(self.finish, value) if self.finish else value

    def is_omitted(self, value: Any) -> bool:
        return value is None


class Key(NamedTuple):
    """A key of a Compose file: how it is written, and what becomes of it.

    It has exactly one of ``field``, ``read_by``, ``ignored`` and ``refused``.
    """

    shape: Shape
    field: str = ""
    """The path of the field in Docker's model that gets the value. Of two keys for one field, the later counts."""
    convert: Callable[[Any], Any] | None = None
    """What turns the value into that of the field. It must accept whatever ``shape`` does."""
    entries: Keys | None = None
    """If the value is a list or mapping of records, the keys by which each is translated."""
    read_by: str = ""
    """What honours a key for which Docker's model has no field."""
    ignored: str = ""
    """Why the key, which is a hint, has no effect. This is for the warning."""
    refused: str = ""
    """Why what the key demands cannot be given."""
    is_hint: bool = False
    """Whether workloads may do without a key that containers honour, as it protects nothing and changes no result."""


type Keys = Mapping[str, Key]
"""The keys of a record, by their dotted paths."""


def record_of(keys: Keys, records: Mapping[str, Record] | None = None, path: str = "") -> Record:
    """Return the shape of a record with ``keys``, in which a path such as ``deploy.mode`` makes a nested record.

    ``records`` has the options of those records that need any, by path. That of the outermost is "".
    """
    shapes: dict[str, Shape] = {}
    nested: dict[str, dict[str, Key]] = {}
    for dotted, key in keys.items():
        name, _, rest = dotted.partition(".")
        if rest:
            nested.setdefault(name, {})[rest] = key
        else:
            shapes[name] = key.shape
    for name, inner in nested.items():
        shapes[name] = record_of(inner, records, f"{path}.{name}" if path else name)
    if records and path in records:
        return replace(records[path], fields=shapes)
    return Record(shapes)


def _expand(shape: Shape, value: Any, at: Location) -> Any:
    return None if value is None else shape.expand(value, at)


def _merge_mappings(base: Any, override: Any, shape_of: Callable[[str], Shape], at: Location) -> Any:
    if not (isinstance(base, dict) and isinstance(override, dict)):
        return base if override is None else override
    at.count(len(base))
    merged = {key: shape_of(key).merge(base[key], override[key], at / key) for key in override if key in base}
    return {**base, **override, **merged}
