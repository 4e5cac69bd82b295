"""Derives the host files and privileges that a sandboxed system needs from its configuration file.

File paths are recognised by their key names, which follow the same conventions in all systems.
"""

import glob
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from sextant.foundation import yamlio
from sextant.images.oci.documents import as_utf8

_WRITTEN_DIRECTORIES = re.compile(r"(.*\.)?directory")
_WRITTEN_FILES = re.compile(r"(.*\.)?(\w+_log_file|\w*output_paths|save_to_file|results)|exporters\.file\b[^.]*\.path")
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


def needs_of(file: Path, base: Path, untrusted: tuple[Path, ...] = (), variable_prefix: str = "SEXTANT_") -> Needs:
    """Compute the host paths and privileges that a system's configuration file requires in its sandbox.

    Included files are read too, as are overriding environment variables, whose names begin with ``variable_prefix``.
    Relative paths are resolved against ``base``. Included files at or below ``untrusted`` are not read: the system may
    write there, and must not widen its own access.
    """
    needs, pending = Needs(), [(file, base)]
    variables = [
        (name.removeprefix(variable_prefix).lower(), value)
        for name, value in os.environ.items()
        if name.startswith(variable_prefix)
    ]
    while pending:
        current, start = pending.pop()
        if current in needs.configurations or (current != file and any(map(current.is_relative_to, untrusted))):
            continue
        needs.configurations.add(current)
        values = [*_values(current), *(variables if current == file else ())]
        values += _default_kubeconfigs(values)
        rotating = {found[0] for key, _ in values if (found := _ROTATING.match(key))}
        for key, value in values:
            pending += _note(needs, key, value, start, is_rotated=key.removesuffix("path") in rotating)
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


def _note(needs: Needs, key: str, value: str, base: Path, *, is_rotated: bool) -> list[tuple[Path, Path]]:
    """Add to ``needs`` the host paths and privileges that one configuration ``key`` and ``value`` require.

    A relative path is resolved against ``base``. ``is_rotated`` marks a rotated output file, whose whole directory must
    be writable. Return the configuration files that the value includes, each with its own base path.
    """
    included = [(_absolute(name, base), base) for name in _FILE_REFERENCE.findall(value)]
    if _LISTENERS.fullmatch(key) and (port := _LOCAL_PORT.fullmatch(value)) and 0 < int(port[1]) < 1024:
        needs.has_privileged_port = True
    if value.lower() in ("true", "1", "yes", "on"):
        needs.switches.add(key)
    needs.names_artifacts |= value.startswith(("oci://", "registry://"))
    value = value.removeprefix("file://")
    if included or value in ("", "stdout", "stderr") or "://" in value or _NOT_FILES.fullmatch(key):
        return included
    path = _absolute(value.rpartition(":")[0] or value if key == "patch" else value, base)
    if _WRITTEN_DIRECTORIES.fullmatch(key) or is_rotated:
        needs.written_directories.add(fixed_part(path.parent) if is_rotated else path)
    elif _WRITTEN_FILES.fullmatch(key):
        needs.written_files.add(path)
    elif _INCLUDED.fullmatch(key):
        needs.read.add(path)
        return [(match, match.parent) for match in expand(path)]
    elif _READ.fullmatch(key):
        needs.read.add(path)
    return []


def _absolute(name: str, base: Path) -> Path:
    return Path(os.path.normpath(base / os.path.expanduser(name)))  # noqa: PTH111 - leaves an unknown user as it is


def _values(file: Path) -> Iterator[tuple[str, str]]:
    """Yield each scalar of a YAML file with its dotted key, with environment variables expanded.

    Keys do not include list indexes.
    """
    try:
        pending: list[tuple[str, object]] = [("", yamlio.load(as_utf8(file.read_bytes()), []))]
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
