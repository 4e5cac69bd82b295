"""Derives the host files and privileges that a sandboxed system needs from its configuration file.

Access to a path is what its component declares. A setting without a declaration is readable if its name follows the
conventions for files. If its name suggests an output it is writable, and reported in ``Needs.undeclared``.
"""

import glob
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from sextant.cluster.confinement.declarations import PathAccess, declared_access
from sextant.foundation import yamlio
from sextant.images.oci.documents import as_utf8

_WRITTEN_DIRECTORIES = re.compile(r"(.*\.)?directory")
_WRITTEN_FILES = re.compile(r"(.*\.)?(\w+_log_file|\w*output_paths|save_to_file|results)")
_ROTATING = re.compile(r"exporters\.[^.]+\.(?=rotation|group_by)")
_INCLUDED = re.compile(r"(.*\.)?(kubeconfig|kubeconfig_file|kube_config_path|scrape_config_files|config_file)")
_READ = re.compile(
    r"(.*\.)?((\w+_)?(files?|paths?|dir)|filename|include|patch|htpasswd|image_policy|mesh_config|model_repository"
    r"|tls_(certificate|key|client_ca)|certificate-authority|client-certificate|client-key|tokenFile)"
)
_NOT_FILES = re.compile(r"(.*\.)?(metrics_path|\w*url_path|(\w*labels|params|headers|attributes)\..*)")
_LISTENERS = re.compile(r"(.*\.)?(\w*port|\w*address|endpoint)")
_LOCAL_PORT = re.compile(r"(?:(?:localhost|[0-9.]*|\[[0-9a-f:]*\]):)?([0-9]{1,4})")
_UNCONFINABLE = {
    re.compile(r"receivers\.host_?metrics\b.*"): "measures the host",
    re.compile(r"(sources|users\.user\.exec)\.command=.*", re.DOTALL): "runs a program",
    re.compile(r".*\.(transport=unix.*|unix_socket=.+|endpoint=unix:.*)"): "uses a Unix socket",
}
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
    """The paths that count as written only because of the name of their setting, each with that setting."""


@dataclass(frozen=True, slots=True)
class _Configuration:
    """A configuration file, with the base of its relative paths and the key under which its content is included."""

    file: Path
    base: Path
    key: str = ""


def needs_of(
    file: Path, base: Path, untrusted: tuple[Path, ...] = (), variable_prefix: str = "SEXTANT_", system: str = ""
) -> Needs:
    """Compute the host paths and privileges that a system's configuration file requires in its sandbox.

    Included files are read too, as are overriding environment variables, whose names begin with ``variable_prefix``.
    Relative paths are resolved against ``base``. Included files at or below ``untrusted`` are not read: the system may
    write there, and must not widen its own access. ``system`` selects the declarations of the top-level settings.
    """
    needs, pending = Needs(), [_Configuration(file, base)]
    variables = [
        (name.removeprefix(variable_prefix).lower(), value)
        for name, value in os.environ.items()
        if name.startswith(variable_prefix)
    ]
    while pending:
        configuration = pending.pop()
        current = configuration.file
        if current in needs.configurations or (current != file and any(map(current.is_relative_to, untrusted))):
            continue
        needs.configurations.add(current)
        values = [*_values(current, configuration.key), *(variables if current == file else ())]
        values += _default_kubeconfigs(values)
        rotating = {found[0] for key, _ in values if (found := _ROTATING.match(key))}
        for key, value in values:
            access, is_rotated = declared_access(system, key), key.removesuffix("path") in rotating
            pending += _note(needs, key, value, configuration.base, access, is_rotated=is_rotated)
            for rule, reason in _UNCONFINABLE.items():
                if rule.fullmatch(f"{key}={value}"):
                    needs.obstacle = f"{key} in {current} {reason}"
    return needs


def _default_kubeconfigs(values: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return the user's default kubeconfig paths as extra configuration entries, if they are needed.

    They are when a Collector system has ``auth_type: kubeConfig`` without ``kube_config_path``.
    """
    asking = {
        key.removesuffix("auth_type") for key, value in values if key.endswith(".auth_type") and value == "kubeConfig"
    }
    naming = {key.removesuffix("kube_config_path") for key, value in values if value}
    defaults = (os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    return [("kubeconfig", name) for name in defaults] if asking - naming else []


def expand(pattern: Path) -> list[Path]:
    """Return the existing paths that match a plain path or a glob pattern."""
    if not _WILDCARD.search(str(pattern)) or pattern.exists():
        return [pattern] if os.path.exists(pattern) else []  # noqa: PTH110 - false for a name that is too long
    return [Path(match) for match in glob.glob(str(pattern), recursive=True)]  # noqa: PTH207 - an absolute pattern


def fixed_part(pattern: Path) -> Path:
    """Return the directory that contains all matches of a glob pattern. A plain path is returned unchanged."""
    return next(path for path in (pattern, *pattern.parents) if not _WILDCARD.search(str(path)) or path.exists())


def _note(
    needs: Needs, key: str, value: str, base: Path, access: PathAccess | None, *, is_rotated: bool
) -> list[_Configuration]:
    """Add to ``needs`` the host paths and privileges that one configuration ``key`` and ``value`` require.

    A relative path is resolved against ``base``. ``access`` is the key's declaration. ``is_rotated`` marks a rotated
    output file, whose whole directory must be writable. Return the configuration files that the value includes.
    """
    included = [_Configuration(_absolute(name, base), base, key) for name in _FILE_REFERENCE.findall(value)]
    if _LISTENERS.fullmatch(key) and (port := _LOCAL_PORT.fullmatch(value)) and 0 < int(port[1]) < 1024:
        needs.has_privileged_port = True
    if value.lower() in ("true", "1", "yes", "on"):
        needs.switches.add(key)
    needs.names_artifacts |= value.startswith(("oci://", "registry://"))
    value = value.removeprefix("file://")
    if included or value in ("", "stdout", "stderr") or "://" in value or _NOT_FILES.fullmatch(key):
        return included
    path = _absolute(value.rpartition(":")[0] or value if key == "patch" else value, base)
    if access is None and (access := _guess_output(key, is_rotated=is_rotated)):
        needs.undeclared[fixed_part(path.parent) if is_rotated else path] = key
    if access is PathAccess.WRITE_DIRECTORY:
        needs.written_directories.add(path)
    elif access is PathAccess.WRITE_FILE and is_rotated:
        needs.written_directories.add(fixed_part(path.parent))
    elif access is PathAccess.WRITE_FILE:
        needs.written_files.add(path)
    elif access is None and _INCLUDED.fullmatch(key):
        needs.read.add(path)
        return [_Configuration(match, match.parent) for match in expand(path)]
    elif access is PathAccess.READ or (access is None and _READ.fullmatch(key)):
        needs.read.add(path)
    return []


def _guess_output(key: str, *, is_rotated: bool) -> PathAccess | None:
    if _WRITTEN_DIRECTORIES.fullmatch(key):
        return PathAccess.WRITE_DIRECTORY
    return PathAccess.WRITE_FILE if is_rotated or _WRITTEN_FILES.fullmatch(key) else None


def _absolute(name: str, base: Path) -> Path:
    return Path(os.path.normpath(base / os.path.expanduser(name)))  # noqa: PTH111 - leaves an unknown user as it is


def _values(file: Path, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield each scalar of a YAML file with its dotted key, with environment variables expanded.

    Keys begin with ``prefix``, and do not include list indexes.
    """
    try:
        pending: list[tuple[str, object]] = [(prefix, yamlio.load(as_utf8(file.read_bytes()), []))]
    except (OSError, yamlio.YAMLError, UnicodeError):
        return  # it names nothing; the system itself reports what is wrong with the file
    for _ in range(_MAX_VALUES):
        if not pending:
            return
        key, value = pending.pop()
        if isinstance(value, dict) and value:
            pending += [
                (f"{key}.{str(name).replace('.', '_')}".removeprefix("."), item) for name, item in value.items()
            ]
        elif isinstance(value, list):
            pending += [(key, item) for item in value]
        else:
            text = str(value) if isinstance(value, str | int) else ""
            yield key, _VARIABLE.sub(_substitute, text).replace("\0", "")


def _substitute(match: re.Match[str]) -> str:
    return os.environ.get(match[1], match[2] or "") if match[1] else "$"
