"""Migrates containerd's first configuration format, which names plug-ins by id alone, to version 2."""

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats.jsonio import JSONObject

_LINUX = "io.containerd.runtime.v1.linux"
_URIS = {
    "cri": "io.containerd.grpc.v1.cri",
    "linux": _LINUX,
    "native": "io.containerd.snapshotter.v1.native",
    "overlayfs": "io.containerd.snapshotter.v1.overlayfs",
    "scheduler": "io.containerd.gc.v1.scheduler",
    "task": "io.containerd.runtime.v2.task",
}


def is_version_1(document: JSONObject) -> bool:
    """Whether a file has version 1, or 0 as dockerd writes, or no version and a table ``plugins.cri``."""
    if "version" in document:
        return document["version"] in (0, 1)
    return "cri" in _table(document, "plugins")


def migrate(document: JSONObject) -> None:
    """Rewrite a document of version 1 in place."""
    plugins = _table(document, "plugins")
    default_engine = _table(plugins, "linux").get("runtime", "")
    _migrate_handlers(_table(_table(plugins, "cri"), "containerd"), default_engine)
    for name in plugins.keys() & _URIS.keys():
        if _URIS[name] in plugins:
            raise ConfigError(f'plugins.{name} and plugins."{_URIS[name]}" are the same plug-in: keep one')
        plugins[_URIS[name]] = plugins.pop(name)
    for key in ("disabled_plugins", "required_plugins"):
        if isinstance(document.get(key), list):
            document[key] = [_URIS.get(str(name), name) for name in document[key]]
    document["version"] = 2


def _migrate_handlers(section: JSONObject, default_engine: str) -> None:
    """Turn ``default_runtime`` into the handler ``default``, and the retired Linux runtime into runc's."""
    if _table(section, "untrusted_workload_runtime").get("runtime_type"):
        raise ConfigError("untrusted_workload_runtime is not supported: use containerd.runtimes and a RuntimeClass")
    runtimes = _table(section, "runtimes")
    if _table(section, "default_runtime").get("runtime_type"):
        runtimes["default"] = section.pop("default_runtime")
        section.update(runtimes=runtimes, default_runtime_name="default")
    for name in runtimes:
        handler = _table(runtimes, name)
        if handler.get("runtime_type") == _LINUX:
            options = _table(handler, "options")
            engine = options.pop("Runtime", "") or handler.pop("runtime_engine", "") or default_engine
            handler.update(runtime_type="io.containerd.runc.v2", options=options | {"BinaryName": engine})


def _table(parent: JSONObject, key: str) -> JSONObject:
    table = parent.get(key, {})
    if not isinstance(table, dict):
        raise ConfigError(f"{key}: {table!r} is not a table")
    return table
