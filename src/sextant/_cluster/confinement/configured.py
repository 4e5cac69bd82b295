"""Derives the host files and privileges that a sandboxed system needs from its configuration file.

Access to a path is what its component declares. Only for users' own components that declare nothing is it guessed, and
reported in ``Needs.undeclared``.
"""

import glob
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._cluster.confinement.declarations import (
    KUBECONFIG_SECTION,
    UNDECLARED,
    UNDECLARED_SECTION,
    Declaration,
    declaration_of,
)
from sextant._cluster.confinement.undeclared import guessed_declaration
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.path_access import PathAccess

_LISTENERS = re.compile(r"(.*\.)?(\w*port|\w*address|endpoint)")
_LOCAL_PORT = re.compile(r"(?:(?:localhost|[0-9.]*|\[[0-9a-f:]*\]):)?([0-9]{1,4})")
_UNCONFINABLE = {
    re.compile(r"receivers\.host_?metrics\b.*"): "measures the host",
    re.compile(r"(sources|users\.user\.exec)\.command=.*", re.DOTALL): "runs a program",
    re.compile(r".*\.(transport=unix.*|unix_socket=.+|endpoint=unix:.*)"): "uses a Unix socket",
    re.compile(r".*\.(docker_sd_configs\.host=unix:.*|labels\.__unix_socket__=.+)"): "uses a Unix socket",
    re.compile(r".*\.relabel_configs\.target_label=__unix_socket__"): "uses a Unix socket",
}
_JOURNALD_SETTING = re.compile(r"(receivers\.journald(?:/[^.]*)?)(?:\.(.*))?")
_JOURNALS = (Path("/var/log/journal"), Path("/run/log/journal"))
_VARIABLE = re.compile(r"\$\$|\$\{(?:env:)?(\w+)(?::-([^}]*))?\}")
_FILE_REFERENCE = re.compile(r"\$\{file:([^}]+)\}")
_WILDCARD = re.compile(r"[*?\[{]")
_MAX_VALUES = 100_000


@dataclass(slots=True)
class Needs:
    """The host paths and privileges that a system's configuration requires inside its sandbox.

    Paths are absolute; those in ``read`` may be glob patterns.
    """

    configurations: set[Path] = field(default_factory=set)
    read: set[Path] = field(default_factory=set)
    written_files: set[Path] = field(default_factory=set)
    written_directories: set[Path] = field(default_factory=set)
    switches: set[str] = field(default_factory=set)
    """The configuration keys whose value is true."""
    names_artifacts: bool = False
    has_privileged_port: bool = False
    obstacle: str = ""
    """The reason why the system cannot run in a sandbox at all, or ""."""
    undeclared: dict[Path, str] = field(default_factory=dict)
    """The paths that are accessible only because of the name of their setting, each with that setting."""


@dataclass(frozen=True, slots=True)
class _Configuration:
    """A configuration file, with the base of its relative paths and the section of declarations for its keys."""

    file: Path
    base: Path
    section: str
    key: str = ""
    """The key whose value is the file's content."""
    includers: tuple[Path, ...] = ()
    """The files whose ``${file:...}`` references have led to this one."""


def needs_of(
    file: Path, base: Path, untrusted: tuple[Path, ...] = (), variable_prefix: str = "SEXTANT_", system: str = ""
) -> Needs:
    """Compute the host paths and privileges that a system's configuration file requires in its sandbox.

    Included files are read too, as are overriding environment variables, whose names begin with ``variable_prefix``.
    Relative paths are resolved against ``base``. Included files at or below ``untrusted`` are not read: the system may
    write there, and must not widen its own access. ``system`` selects the declarations; without it there are none.
    """
    needs, pending, seen = Needs(), [_Configuration(file, base, system or UNDECLARED_SECTION)], set()
    variables = [
        (name.removeprefix(variable_prefix).lower(), value)
        for name, value in os.environ.items()
        if name.startswith(variable_prefix)
    ]
    while pending:
        configuration = pending.pop()
        current = configuration.file
        is_untrusted = current != file and any(map(current.is_relative_to, untrusted))
        if is_untrusted or configuration in seen or current in configuration.includers:
            continue
        seen.add(configuration)
        needs.configurations.add(current)
        values = [*_values(current, configuration.key), *(variables if current == file else ())]
        for name in _default_kubeconfigs(values):
            pending += _note_readable(needs, _absolute(name, configuration.base), KUBECONFIG_SECTION)
        needs.read.update(_default_journals(values))
        keys = {key for key, _ in values}
        for key, value in values:
            _note_privileges(needs, key, value)
            pending += _references(configuration, key, value) or _note_path(needs, configuration, key, value, keys)
            for rule, reason in _UNCONFINABLE.items():
                if rule.fullmatch(f"{key}={value}"):
                    needs.obstacle = f"{key} in {current} {reason}"
    return needs


def _default_kubeconfigs(values: list[tuple[str, str]]) -> list[str]:
    """Return the user's default kubeconfig paths, if they are needed.

    They are when a Collector component has ``auth_type: kubeConfig`` without ``kube_config_path``.
    """
    asking = {
        key.removesuffix("auth_type") for key, value in values if key.endswith(".auth_type") and value == "kubeConfig"
    }
    naming = {key.removesuffix("kube_config_path") for key, value in values if value}
    defaults = (os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    return defaults if asking - naming else []


def _default_journals(values: list[tuple[str, str]]) -> tuple[Path, ...]:
    """Return the directories of the machine's journal if a ``journald`` receiver names no other."""
    settings = [(match[1], match[2], value) for key, value in values if (match := _JOURNALD_SETTING.fullmatch(key))]
    naming = {receiver for receiver, name, value in settings if value and name in ("directory", "files", "root_path")}
    return _JOURNALS if {receiver for receiver, _, _ in settings} - naming else ()


def expand(pattern: Path) -> list[Path]:
    """Return the existing paths that match a plain path or a glob pattern."""
    if not _WILDCARD.search(str(pattern)) or pattern.exists():
        return [pattern] if os.path.exists(pattern) else []  # noqa: PTH110 - false for a name that is too long
    return [Path(match) for match in glob.glob(str(pattern), recursive=True)]  # noqa: PTH207 - an absolute pattern


def fixed_part(pattern: Path) -> Path:
    """Return the directory that contains all matches of a glob pattern. A plain path is returned unchanged."""
    return next(path for path in (pattern, *pattern.parents) if not _WILDCARD.search(str(path)) or path.exists())


def _note_privileges(needs: Needs, key: str, value: str) -> None:
    """Add to ``needs`` what one setting requires apart from paths."""
    if _LISTENERS.fullmatch(key) and (port := _LOCAL_PORT.fullmatch(value)) and 0 < int(port[1]) < 1024:
        needs.has_privileged_port = True
    if value.lower() in ("true", "1", "yes", "on"):
        needs.switches.add(key)
    needs.names_artifacts |= value.startswith(("oci://", "registry://"))


def _references(configuration: _Configuration, key: str, value: str) -> list[_Configuration]:
    """Return the files that ``${file:...}`` includes in one setting."""
    includers = (*configuration.includers, configuration.file)
    files = (_absolute(name, configuration.base) for name in _FILE_REFERENCE.findall(value))
    return [replace(configuration, file=file, key=key, includers=includers) for file in files]


def _note_path(
    needs: Needs, configuration: _Configuration, key: str, value: str, keys: set[str]
) -> list[_Configuration]:
    """Add to ``needs`` the path in one setting, if it has one, and return the configuration files that it includes.

    ``keys`` are all the settings of the same file.
    """
    value = value.removeprefix("file://")
    if value in ("", "stdout", "stderr") or "://" in value:
        return []
    declaration = declaration_of(configuration.section, key)
    if is_guessed := declaration == UNDECLARED:
        declaration = guessed_declaration(key)
    access = declaration.access
    if access is None or access is PathAccess.UNUSED:
        return []
    name = value.rpartition(":")[0] or value if access is PathAccess.PYTHON_CLASS else value
    path = _absolute(name, configuration.base)
    if _writes_directory(declaration, key, keys):
        access, path = PathAccess.WRITE_DIRECTORY, fixed_part(path.parent)
    if is_guessed:
        needs.undeclared[path] = key
    if access is PathAccess.WRITE_DIRECTORY:
        needs.written_directories.add(path)
    elif access is PathAccess.WRITE_FILE:
        needs.written_files.add(path)
    else:
        section = KUBECONFIG_SECTION if access is PathAccess.KUBECONFIG else declaration.section
        return _note_readable(needs, path, section)
    return []


def _note_readable(needs: Needs, path: Path, section: str) -> list[_Configuration]:
    """Add a readable path to ``needs``. Return its files as configurations if they have the settings of ``section``."""
    needs.read.add(path)
    return [_Configuration(match, match.parent, section) for match in expand(path)] if section else []


def _writes_directory(declaration: Declaration, key: str, keys: set[str]) -> bool:
    """Whether one of the neighbouring settings is given that make a file's whole directory written."""
    neighbours = (f"{key.rpartition('.')[0]}.{name}." for name in declaration.directory_if)
    return any(f"{other}.".startswith(neighbour) for neighbour in neighbours for other in keys)


def _absolute(name: str, base: Path) -> Path:
    return Path(os.path.normpath(base / os.path.expanduser(name)))  # noqa: PTH111 - leaves an unknown user as it is


def _values(file: Path, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield each scalar of a YAML file with its dotted key, with environment variables expanded.

    Keys begin with ``prefix``, and do not include list indexes.
    """
    try:
        pending: list[tuple[str, object]] = [(prefix, yamlio.load(file.read_bytes(), []))]
    except OSError, yamlio.YAMLError, UnicodeError:
        return  # it names nothing; the system itself reports what is wrong with the file
    for _ in range(_MAX_VALUES):
        if not pending:
            return
        key, value = pending.pop()
        if isinstance(value, dict) and value:
            names = (str(name).replace(".", "_").replace("::", ".") for name in value)  # the Collector's nesting
            pending += zip((f"{key}.{name}".removeprefix(".") for name in names), value.values(), strict=True)
        elif isinstance(value, list):
            pending += [(key, item) for item in value]
        else:
            text = str(value) if isinstance(value, str | int) else ""
            yield key, _VARIABLE.sub(_substitute, text).replace("\0", "")


def _substitute(match: re.Match[str]) -> str:
    return os.environ.get(match[1], match[2] or "") if match[1] else "$"
