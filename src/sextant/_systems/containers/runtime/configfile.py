"""Loading containerd's ``config.toml`` as a ``RuntimeConfig``.

Promises: an unsupported setting is logged if it is a hint, and otherwise rejected.
"""

import glob
import logging
import tomllib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.encodings import EncodingError, read_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.config import HandlerConfig, RuntimeConfig
from sextant._systems.containers.runtime.config_forms import version1
from sextant._systems.containers.runtime.without_effect import explained, is_refused

CRI_SECTIONS = ("io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime", "io.containerd.cri.v1.images")
_RUNC_TYPES = ("", "io.containerd.runc.v2", "io.containerd.runc.v1")
_PLUGINS_WITH_REFUSED_KEYS = (
    "io.containerd.metadata.v1.bolt",
    "io.containerd.nri.v1.nri",
    "io.containerd.service.v1.tasks-service",
    "io.containerd.snapshotter.v1.native",
    "io.containerd.snapshotter.v1.overlayfs",
    "io.containerd.transfer.v1.local",
)
SYSCTL_SWITCHES = {
    "enable_unprivileged_ports": "net.ipv4.ip_unprivileged_port_start",
    "enable_unprivileged_icmp": "net.ipv4.ping_group_range",
}

logger = logging.getLogger("sextant.runtime.config")


def read_document(path: Path, seen: frozenset[Path] = frozenset()) -> JSONObject:
    """Read a containerd ``config.toml`` and merge the files in its ``imports`` over it.

    ``seen`` holds the files that are already being read, which breaks import cycles.
    """
    try:
        document = tomllib.loads(read_text(path))
    except EncodingError as error:
        raise ConfigError(str(error)) from error
    except (OSError, ValueError) as error:
        raise ConfigError(f"failed to load TOML from {path}: {error}") from error
    seen |= {path.resolve()}
    for pattern in _texts(document, "imports"):
        for file in _imported_files(path.parent / pattern):
            if file.resolve() not in seen:
                document = _with_import(document, read_document(file, seen))
    return document


def _imported_files(pattern: Path) -> list[Path]:
    """Return the files that an import names. As in containerd, only a pattern with ``*`` may match nothing."""
    if "*" not in str(pattern):
        return [pattern]
    folder = next(parent for parent in pattern.parents if "*" not in str(parent))
    try:
        presence.entries(folder)  # glob would take a folder that it cannot list for an empty one
    except OSError as error:
        raise ConfigError(f"failed to load TOML from {pattern}: {error}") from error
    if cause := presence.why_dangling(folder):
        raise ConfigError(f"failed to load TOML from {folder}: {cause}")
    return sorted(map(Path, glob.glob(str(pattern))))  # noqa: PTH207 - patterns may be absolute


def _with_import(document: JSONObject, imported: JSONObject) -> JSONObject:
    """Merge ``imported`` over ``document``. The lists of plug-ins add up; a list in a plug-in's table is replaced."""
    lists = {
        key: list(dict.fromkeys(_texts(document, key) + _texts(imported, key)))
        for key in ("disabled_plugins", "required_plugins")
    }
    return _merged(document, imported) | {key: names for key, names in lists.items() if names}


def configured(base: RuntimeConfig, document: JSONObject) -> RuntimeConfig:
    """Return ``base`` overridden by ``document``, removing the recognised keys from ``document``."""
    if not version1.is_version_1(document):
        return _configured(base, document)
    try:
        version1.migrate(document)
        return _configured(base, document)
    except ConfigError as error:
        raise ConfigError(f"migrating from config version 1: {error}") from error


def _configured(base: RuntimeConfig, document: JSONObject) -> RuntimeConfig:
    if (version := take(document, "version", 2)) not in (2, 3, 4):
        raise ConfigError(f"config version {version} is not supported (valid values: 1, 2, 3, 4)")
    plugins = _table(document, "plugins")
    if "cri" in plugins:
        raise ConfigError(f'plugins.cri is of config version 1, not {version}: write plugins."{CRI_SECTIONS[0]}"')
    cri: JSONObject = {}
    for name in CRI_SECTIONS:
        cri = _merged(cri, _table(plugins, name))
    grpc = _merged(_table(document, "grpc"), _table(plugins, "io.containerd.server.v1.grpc"))
    runtimes = _table(cri, "containerd.runtimes")
    names_runc = "runc.options.BinaryName" in set_keys(runtimes)
    handlers = {name: _handler(runtimes, name) for name in runtimes}
    runc = handlers.pop("runc").binary if "runc" in handlers and not handlers["runc"].shim else base.runc
    default_handler = take(cri, "containerd.default_runtime_name", "")
    disabled = _texts(document, "disabled_plugins")
    conf_dir, address = take(cri, "cni.conf_dir", "") or base.cni_conf_dir, take(grpc, "address", "")
    if not (port := take(cri, "stream_server_port", "") or str(base.stream_port)).isdecimal():
        raise ConfigError(f"stream_server_port: {port!r} is not a port")
    unset = {name for key, name in SYSCTL_SWITCHES.items() if not take(cri, key, True)}
    config = replace(
        base,
        data_dir=Path(take(document, "root", "") or base.data_dir).absolute(),
        state_dir=Path(take(document, "state", "") or base.state_dir).absolute(),
        socket=Path(address.removeprefix("unix://")).absolute() if address else base.socket,
        runc=runc,
        handlers=handlers,
        default_handler=default_handler or base.default_handler,
        prefers_crun=base.prefers_crun and not (default_handler or names_runc),
        snapshotter=take(cri, "snapshotter", "") or take(cri, "containerd.snapshotter", "") or base.snapshotter,
        stream_host=take(cri, "stream_server_address", "") or base.stream_host,
        stream_port=int(port),
        registry_directories=_paths(*take(cri, "registry.config_path", "").split(":")) or base.registry_directories,
        cni_conf_dir=Path(conf_dir) if conf_dir and "io.containerd.network.v1.cni" not in disabled else None,
        cni_bin_dirs=_paths(take(cri, "cni.bin_dir", ""), *_texts(cri, "cni.bin_dirs")) or base.cni_bin_dirs,
        cdi_dirs=(_paths(*_texts(cri, "cdi_spec_dirs")) or base.cdi_dirs) if take(cri, "enable_cdi", True) else (),
        with_apparmor=not take(cri, "disable_apparmor", False),
        ignores_image_volumes=take(cri, "ignore_image_defined_volumes", base.ignores_image_volumes),
        default_sysctls={name: value for name, value in base.default_sysctls.items() if name not in unset},
        plugins=plugins,
        disabled_plugins=disabled,
        required_plugins=_texts(document, "required_plugins"),
    )
    left = dict(_set_values({**document, "grpc": grpc, "cri": {**cri, "runtimes": runtimes}}))
    of_containerd = {uri: table for uri, table in plugins.items() if uri in _PLUGINS_WITH_REFUSED_KEYS}
    given = left | dict(_set_values(of_containerd))
    if refused := [key for key, value in given.items() if is_refused(key, value)]:
        raise ConfigError(f"these settings are not supported: {', '.join(refused)}: remove them, or use containerd")
    if left:
        logger.warning("these settings are without effect: %s", ", ".join(map(explained, left)))
    return config


def take[T](table: JSONObject, path: str, default: T) -> T:
    """Remove and return the value at a dotted ``path`` of a TOML table, or ``default`` if it is missing.

    Raises:
        ConfigError: the value's type differs from that of ``default``.

    """
    head, dot, rest = path.partition(".")
    if path not in table and dot and isinstance(table.get(head), dict):
        return take(table[head], rest, default)
    value: T = table.pop(path, default)
    if type(value) is not type(default):
        raise ConfigError(f"{path}: {value!r} is not of the type {type(default).__name__}")
    return value


def _table(table: JSONObject, path: str) -> JSONObject:
    return take(table, path, {})


def _texts(table: JSONObject, path: str) -> tuple[str, ...]:
    return tuple(map(str, take(table, path, list[Any]())))


def _paths(*texts: str) -> tuple[Path, ...]:
    return tuple(Path(text) for text in texts if text)


def _handler(runtimes: JSONObject, name: str) -> HandlerConfig:
    table = runtimes[name]
    if not isinstance(table, dict):
        raise ConfigError(f"runtimes.{name}: {table!r} is not a table")
    kind, path = take(table, "runtime_type", ""), take(table, "runtime_path", "")
    if path or kind not in _RUNC_TYPES:
        return HandlerConfig(shim=path or kind)
    return HandlerConfig(binary=take(table, "options.BinaryName", "") or "runc")


def _merged(under: JSONObject, over: JSONObject) -> JSONObject:
    both = [key for key, value in over.items() if isinstance(value, dict) and isinstance(under.get(key), dict)]
    return {**under, **over, **{key: _merged(under[key], over[key]) for key in both}}


def set_keys(table: JSONObject) -> Iterator[str]:
    """Yield the dotted keys of a TOML table whose values are neither false nor empty."""
    return (key for key, _ in _set_values(table))


def _set_values(table: JSONObject, prefix: str = "") -> Iterator[tuple[str, object]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _set_values(value, f"{prefix}{key}.")
        elif value:
            yield prefix + key, value
