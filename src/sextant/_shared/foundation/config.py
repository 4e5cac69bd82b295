"""Layered configuration that records the origin of each value.

Precedence is flag, environment, file, default. A dotted path such as ``listen.port`` names a field, whose environment
variable is ``<PREFIX>_LISTEN_PORT``. A configuration and each of its sections is a ``msgspec.Struct`` or a dataclass.
"""

import dataclasses
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, get_origin, get_type_hints

import msgspec

from sextant._shared.foundation.errors import ConfigError as ConfigError  # noqa: PLC0414 - callers take it from here
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio


@dataclass(frozen=True, slots=True)
class Loaded[S]:
    """A loaded configuration, with the origin of each field by path."""

    value: S
    origins: Mapping[str, str]


def load[S](
    struct_type: type[S],
    *,
    file: Path | None = None,
    env_prefix: str = "",
    flags: Mapping[str, Any] | None = None,
    environ: Mapping[str, str] | None = None,
    default: S | None = None,
) -> Loaded[S]:
    """Load a configuration from ``flags``, the environment and a YAML ``file``, in that order of precedence.

    They override ``default``, or the defaults of ``struct_type``. ``flags`` are keyed by dotted path, and those that
    are None count as unset. Variables that start with ``env_prefix`` are read from ``environ``, by default the
    process's.

    Raises:
        ConfigError: a path is unknown, or a value is invalid.

    """
    known = dict(fields_of(struct_type))
    values: dict[str, Any] = {}
    origins = dict.fromkeys(known, "default")
    for origin, layer in _layers(known, file, env_prefix, flags or {}, os.environ if environ is None else environ):
        for path, value in layer.items():
            if path not in known:
                raise ConfigError(f"unknown configuration key {path!r} in {origin} (valid values: {sorted(known)})")
            values[path] = value
            origins[path] = origin
    return Loaded(_build(struct_type, values, origins, default), origins)


def with_values[S](default: S, document: Mapping[str, Any], origin: str) -> S:
    """Return ``default`` overridden by ``document``; ``origin`` names the document in errors.

    Raises:
        ConfigError: a key is unknown, or a value is invalid.

    """
    known = dict(fields_of(type(default)))
    values = dict(_flat(known, document, ""))
    if strange := sorted(values.keys() - known.keys()):
        raise ConfigError(f"{origin}: unknown key {strange[0]!r} (valid values: {sorted(known)})")
    return _build(type(default), values, dict.fromkeys(values, origin), default)


def is_configuration(kind: Any) -> bool:
    """Whether the type is a struct or dataclass whose fields can be set individually."""
    return isinstance(kind, type) and (issubclass(kind, msgspec.Struct) or dataclasses.is_dataclass(kind))


def fields_of(struct_type: type[Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted path and type of each leaf field, descending into sections."""
    for name, kind in get_type_hints(struct_type, include_extras=True).items():
        path = f"{prefix}{name}"
        if get_origin(kind) is ClassVar:
            continue
        if is_configuration(kind):
            yield from fields_of(kind, f"{path}.")
        else:
            yield path, kind


def _layers(
    known: Mapping[str, Any], file: Path | None, env_prefix: str, flags: Mapping[str, Any], environ: Mapping[str, str]
) -> Iterator[tuple[str, dict[str, Any]]]:
    if file is not None:
        yield f"file {file}", _read_file(known, file)
    if env_prefix:
        for path in known:
            variable = f"{env_prefix}_{path.replace('.', '_').replace('-', '_')}".upper()
            if variable in environ:
                yield f"environment {variable}", {path: environ[variable]}
    for path, value in flags.items():
        if value is not None:
            yield f"flag --{path.replace('.', '-').replace('_', '-')}", {path: value}


def _read_file(known: Mapping[str, Any], file: Path) -> dict[str, Any]:
    return dict(_flat(known, read_mapping(file), ""))


def read_mapping(file: Path, *, missing_ok: bool = False) -> dict[str, Any]:
    """Read a YAML file whose top level is a mapping. An empty file gives an empty mapping.

    So does an absent one if ``missing_ok``.

    Raises:
        ConfigError: it cannot be read, or has no mapping at its top.

    """
    content = presence.read_settings(file)
    if content is None and not missing_ok:
        raise ConfigError(f"cannot read configuration file {file}: No such file or directory")
    try:
        document = yamlio.load(content or b"")
    except yamlio.YAMLError as exc:
        raise ConfigError(f"{file}: {exc}") from exc
    if document is None:
        return {}
    if not isinstance(document, dict):
        raise ConfigError(f"{file}: expected a mapping at the top, got {type(document).__name__}")
    return document


def _flat(known: Mapping[str, Any], document: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    for key, value in document.items():
        path = f"{prefix}{key}"
        if path not in known and isinstance(value, Mapping):
            yield from _flat(known, value, f"{path}.")
        else:
            yield path, value


def _build[S](struct_type: type[S], values: Mapping[str, Any], origins: Mapping[str, str], default: S | None) -> S:
    tree: dict[str, Any] = {}
    for path, value in values.items():
        *parents, name = path.split(".")
        node = tree
        for parent in parents:
            node = node.setdefault(parent, {})
        node[name] = value
    if default is not None:
        return _changed(default, tree, "", origins)
    built: S = _converted(tree, struct_type, "", origins)
    return built


def _changed[S](base: S, tree: Mapping[str, Any], prefix: str, origins: Mapping[str, str]) -> S:
    """Return the configuration ``base`` overridden by the nested dict ``tree``, merging sections recursively.

    ``prefix`` is the dotted path of ``base``. ``origins`` names the source of each field's value, for errors.
    """
    hints = get_type_hints(type(base), include_extras=True)
    changes: dict[str, Any] = {}
    for name, value in tree.items():
        path = f"{prefix}{name}"
        if path in origins:
            changes[name] = _converted(value, hints[name], path, origins)
        else:
            changes[name] = _changed(getattr(base, name), value, f"{path}.", origins)
    if isinstance(base, msgspec.Struct):
        return msgspec.structs.replace(base, **changes)
    replaced: S = dataclasses.replace(base, **changes)  # type: ignore[type-var]  # what is no struct is a dataclass
    return replaced


def _converted(value: Any, kind: Any, path: str, origins: Mapping[str, str]) -> Any:
    try:
        return msgspec.convert(value, kind, strict=False, dec_hook=_from_text)
    except msgspec.ValidationError as exc:
        problem, _, place = str(exc).partition(" - at `$")
        path = path or place.strip("`").lstrip(".")
        origin = f" (from {origins[path]})" if path in origins else ""
        raise ConfigError(f"configuration{f' key {path!r}' if path else ''}: {problem}{origin}") from exc


def _from_text(kind: type[Any], value: Any) -> Any:
    """Decode paths, which msgspec does not support itself."""
    if issubclass(kind, Path) and isinstance(value, str):
        return Path(value)
    raise NotImplementedError(f"a {kind.__name__} cannot be written in a configuration")
