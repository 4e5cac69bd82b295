"""The attributes of a Compose file that name paths on this machine, and how they become absolute."""

import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject

_REMOTE_CONTEXT = re.compile(r".*://|service:|github\.com/|git@")
_WINDOWS_PATH = re.compile(r"[A-Za-z]:[\\/]|\\\\")


@dataclass(frozen=True, slots=True)
class HostPaths:
    """Resolves paths against ``directory``, and ``~`` against ``home``, without looking at the file system."""

    directory: Path
    home: str

    def absolute(self, path: str) -> str:
        if path.startswith("~"):
            return os.path.normpath(f"{self.home}/{path[1:]}")
        is_absolute = path.startswith("/") or _WINDOWS_PATH.match(path)
        return path if is_absolute or not path else os.path.normpath(self.directory / path)

    def resolve(self, content: JSONObject) -> JSONObject:
        """Return an expanded document with all of its host paths absolute."""
        resolvers: dict[str, Callable[[Any], Any]] = {
            "services.*.build.context": self._context,
            "services.*.build.additional_contexts.*": self._context,
            "services.*.build.ssh.*": self._ssh,
            "services.*.develop.watch.*.path": self.absolute,
            "services.*.env_file.*.path": self.absolute,
            "services.*.extends.file": self.absolute,
            "services.*.label_file.*": self.absolute,
            "services.*.volumes.*": self._mount,
            "configs.*.file": self.absolute,
            "secrets.*.file": self.absolute,
            "volumes.*": self._volume,
        }
        for pattern, resolver in resolvers.items():
            content = _rewrite(content, pattern.split("."), resolver)
        return content

    def _context(self, context: str) -> str:
        return context if _REMOTE_CONTEXT.match(context) else self.absolute(context)

    def _ssh(self, entry: str) -> str:
        name, equals, paths = entry.partition("=")
        return name + equals + ",".join(map(self.absolute, paths.split(",")))

    def _mount(self, mount: JSONObject | str) -> JSONObject | str:
        if isinstance(mount, str) or mount.get("type") != "bind" or mount.get("source") is None:
            return mount
        return {**mount, "source": self.absolute(mount["source"] or ".")}

    def _volume(self, volume: JSONObject) -> JSONObject:
        options = volume.get("driver_opts") or {}
        if volume.get("driver") != "local" or options.get("o") != "bind" or not options.get("device"):
            return volume
        return {**volume, "driver_opts": {**options, "device": self.absolute(options["device"])}}


def _rewrite(value: Any, pattern: Sequence[str], resolver: Callable[[Any], Any]) -> Any:
    if value is None or (pattern and isinstance(value, str)):  # short syntax with a variable that is not filled in
        return value
    if not pattern:
        return resolver(value)
    if isinstance(value, list):
        return [_rewrite(entry, pattern[1:], resolver) for entry in value]
    keys = [key for key in value if pattern[0] in ("*", key)]
    return {**value, **{key: _rewrite(value[key], pattern[1:], resolver) for key in keys}}
