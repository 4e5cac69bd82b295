"""The ``containerd`` command line."""

import argparse
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson

from sextant import __version__
from sextant._shared.foundation import logs
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.registry import Factory
from sextant._systems.containers.runtime.config import HandlerConfig, RuntimeConfig
from sextant._systems.containers.runtime.configfile import (
    CRI_SECTIONS,
    SYSCTL_SWITCHES,
    configured,
    read_document,
    take,
)

CONFIG_FILE = Path("/etc/containerd/config.toml")
DEFAULTS = RuntimeConfig(
    data_dir=Path("/var/lib/containerd"),
    state_dir=Path("/run/containerd"),
    socket=Path("/run/containerd/containerd.sock"),
    cni_conf_dir=Path("/etc/cni/net.d"),
)
_LEVELS = {
    "trace": "debug",
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "error": "error",
    "fatal": "error",
    "panic": "error",
}


def containerd(arguments: Sequence[str], serve: Serve) -> int:
    """A drop-in replacement for containerd, with its flags and config.toml, serving the CRI."""
    try:
        given = _parser().parse_args(arguments)
    except SystemExit as end:
        return 1 if end.code else 0
    try:
        return _run(given, serve)
    except ConfigError as error:
        sys.stderr.write(f"containerd: {error}\n")
        return 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("containerd", description=containerd.__doc__, allow_abbrev=False)
    parser.add_argument("--config", "-config", "-c", type=Path, help=f"the configuration file (default: {CONFIG_FILE})")
    parser.add_argument("--log-level", "-log-level", "-l", choices=_LEVELS)
    parser.add_argument("--address", "-address", "-a", help=f"the socket to serve on (default: {DEFAULTS.socket})")
    parser.add_argument("--root", "-root", help=f"the directory for persistent data (default: {DEFAULTS.data_dir})")
    parser.add_argument("--state", "-state", help=f"the directory for runtime state (default: {DEFAULTS.state_dir})")
    parser.add_argument("--version", "-v", action="version", version=f"containerd sextant {__version__}")
    config = parser.add_subparsers().add_parser("config", help="print the default or the effective configuration")
    config.add_argument("shown", choices=("default", "dump"))
    parser.set_defaults(shown="")
    return parser


def _run(given: argparse.Namespace, serve: Serve) -> int:
    is_read = given.shown != "default" and (given.config or presence.has_settings(CONFIG_FILE))
    document = read_document(given.config or CONFIG_FILE) if is_read else {}
    stated = take(document, "debug.level", "")
    if (level := _LEVELS.get(given.log_level or stated or "info")) is None:
        raise ConfigError(f"debug.level: {stated!r} is no level (valid values: {', '.join(_LEVELS)})")
    log_format: Any = "json" if take(document, "debug.format", "") == "json" else "text"
    logs.configure(log_format, level)
    flags = {"data_dir": given.root, "state_dir": given.state, "socket": given.address}
    paths: dict[str, Any] = {key: Path(text.removeprefix("unix://")).absolute() for key, text in flags.items() if text}
    config = replace(configured(DEFAULTS, document), **paths)
    if given.shown:
        sys.stdout.write(_toml(_document(config)))
        return 0
    return serve({"runtime": config}, log_format=log_format, level=level)


def _document(config: RuntimeConfig) -> JSONObject:
    runtimes = {
        name: {"runtime_path" if "/" in one.shim else "runtime_type": one.shim}
        if one.shim
        else {"runtime_type": "io.containerd.runc.v2", "options": {"BinaryName": one.binary}}
        for name, one in {"runc": HandlerConfig(config.runc), **config.handlers}.items()
    }
    server = {"stream_server_address": config.stream_host, "stream_server_port": str(config.stream_port)}
    runtime = {
        "disable_apparmor": not config.with_apparmor,
        **{key: name in config.default_sysctls for key, name in SYSCTL_SWITCHES.items()},
        "ignore_image_defined_volumes": config.ignores_image_volumes,
        "enable_cdi": bool(config.cdi_dirs),
        "cdi_spec_dirs": config.cdi_dirs,
        "cni": {"conf_dir": config.cni_conf_dir or "", "bin_dirs": config.cni_bin_dirs},
        "containerd": {"default_runtime_name": config.default_handler, "runtimes": runtimes},
    }
    images = {
        "snapshotter": config.snapshotter,
        "registry": {"config_path": ":".join(map(str, config.registry_directories))},
    }
    return {
        "version": 3,
        "root": config.data_dir,
        "state": config.state_dir,
        "disabled_plugins": config.disabled_plugins,
        "required_plugins": config.required_plugins,
        "grpc": {"address": config.socket_path},
        "plugins": {**dict(zip(CRI_SECTIONS, (server, runtime, images), strict=True)), **config.plugins},
    }


def _toml(table: JSONObject, path: tuple[str, ...] = ()) -> str:
    values = "".join(f"{_key(key)} = {_value(one)}\n" for key, one in table.items() if not isinstance(one, dict))
    tables = "".join(_toml(one, (*path, _key(key))) for key, one in table.items() if isinstance(one, dict))
    return (f"\n[{'.'.join(path)}]\n" if path and values else "") + values + tables


def _key(name: str) -> str:
    return name if name.isascii() and name.isidentifier() else _value(name)


def _value(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_key(key)} = {_value(one)}" for key, one in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_value, value)) + "]"
    return orjson.dumps(value, default=str).decode()


PROGRAM: Factory[Mapping[str, Any], Program] = Factory("program", "containerd", dict, lambda _config, _deps: containerd)
