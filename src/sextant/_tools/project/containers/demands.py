"""Refuses to start a project whose Compose file demands something that cannot be given.

Only a hint may be left out, with a warning.

A key is a demand unless its row in ``compose_file.schema`` calls it a hint, or its value asks for what holds anyway.
"""

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._tools.project.compose_file.shapes import Keys
from sextant._tools.project.errors import DevError

_ARCHITECTURES = {"x86_64": "amd64|x86_64", "aarch64": "arm64|aarch64"}
_THIS_PLATFORM = f"linux(/({_ARCHITECTURES.get(os.uname().machine, os.uname().machine)})(/.*)?)?"
_HOLD_ANYWAY = {
    "bind.propagation": "r?private",
    "bind.recursive": "enabled",
    "build.network": "default",
    "build.platforms": _THIS_PLATFORM,
    "build.provenance": "false",
    "build.sbom": "false",
    "cgroup": "private",
    "com.docker.network.bridge.enable_icc": "true|1",
    "com.docker.network.bridge.enable_ip_masquerade": "true|1",
    "com.docker.network.bridge.host_binding_ipv4": r"127\.0\.0\.1",
    "deploy.mode": "replicated(-job)?",
    "driver": "bridge",
    "enable_ipv4": "true",
    "enable_ipv6": "false",
    "ipam.driver": "default",
    "ipc": "private|shareable",
    "isolation": "default",
    "logging.driver": "json-file|local",
    "platform": _THIS_PLATFORM,
    "runtime": r"runc|crun|io\.containerd\.runc\.v2",
    "userns_mode": "host",
}
"""By key, the values that ask for no more than a container or network has without it. Of a list, one is enough."""
_HINT_VALUES = {"logging.driver": "none"}
"""By key, the value with which a demand is only a hint."""
_MOUNT_KEYS = {
    "volumes": "There, an entry of volumes replaces the one at the same path.",
    "tmpfs": "Restate the whole of tmpfs, with !override.",
}
"""The keys that list mounts, each with how an override file changes one."""
_MANY_PATHS = 3
_PARENTS_OF_SYSTEM_FOLDERS = ("/", "/home", "/run", "/usr", "/var")
FILE_DEMANDS = ("driver", "template_driver")
"""The keys of a secret or config that only Swarm can honour."""
FILE_HINTS = ("driver_opts", "labels")
"""The keys of a secret or config that only Swarm reads, and that change nothing."""


class Unmet(NamedTuple):
    """Something that the ``key`` of a ``service`` demands, and cannot get. ``problem`` names it, and says why."""

    service: str
    key: str
    problem: str
    outside: Path | None = None
    """The resolved source of a bind mount, if all that it lacks is ``--allow-path``."""

    def __str__(self) -> str:
        return f"service {self.service}: {self.problem}"


def holds_anyway(key: str, value: object) -> bool:
    values = value if isinstance(value, list) else [value]
    return key in _HOLD_ANYWAY and any(re.fullmatch(_HOLD_ANYWAY[key], str(one).lower()) for one in values)


def is_hint(table: Keys, key: str, value: object = None) -> bool:
    """Whether a key of ``table``, or one below that, neither protects anything nor changes a result."""
    if key in _HINT_VALUES and value == _HINT_VALUES[key]:
        return True
    return any(row.ignored or row.is_hint for name, row in table.items() if f"{key}.".startswith(f"{name}."))


def refuse_unmet(unmet: Iterable[Unmet], remedy: str = "", outcome: str = "nothing is started") -> None:
    """Raise a ``DevError`` that begins with ``outcome`` and lists the unmet demands, if there are any.

    ``remedy`` is another way out than to change the file.
    """
    if distinct := list(dict.fromkeys(unmet)):
        lines = [f"  {line}" for line in _describe(distinct)]
        last = f"{_how_to_override(distinct)} {remedy}".rstrip()
        raise DevError("\n".join([f"{outcome}, as the Compose file demands what cannot be given:", *lines, last]))


def _describe(unmet: Sequence[Unmet]) -> Iterator[str]:
    """Yield a line for each unmet demand. Many bind mounts below one folder share a line that suggests allowing it."""
    groups: dict[Path | Unmet, list[Unmet]] = {}
    for one in unmet:
        groups.setdefault((one.outside and _widest_to_allow(one.outside)) or one, []).append(one)
    for group in groups.values():
        paths = {one.outside for one in group if one.outside}
        if len(paths) < _MANY_PATHS:
            yield from map(str, group)
            continue
        services = list(dict.fromkeys(one.service for one in group))
        subject = f"service{'s' if services[1:] else ''} {', '.join(services)}"
        parent = os.path.commonpath(paths)
        yield (
            f"{subject}: {len(group)} bind mounts lead out of the project, to paths in one folder: "
            f"if you trust the project with all of it, add --allow-path {shlex.quote(parent)}"
        )


def _widest_to_allow(path: Path) -> Path | None:
    """Return the outermost folder of a path that is neither one of the system's nor has the home folder in it."""
    home = Path(os.path.realpath(Path.home()))
    for folder in (*reversed(path.parents), path):
        if str(folder.parent) not in _PARENTS_OF_SYSTEM_FOLDERS and not home.is_relative_to(folder):
            return folder
    return None


def _how_to_override(unmet: Sequence[Unmet]) -> str:
    """Return advice on overriding the unmet settings in the Compose file.

    It avoids ``!reset`` for mounts, which would remove all of a service's mounts, and with them its data volume.
    """
    keys = {one.key.partition(".")[0] for one in unmet}
    if keys.isdisjoint(_MOUNT_KEYS):
        return "Change that, or take it out with !reset in an override file."
    ways = " ".join(way for key, way in _MOUNT_KEYS.items() if key in keys)
    advice = f"Change that, or restate that mount in an override file. {ways}"
    return advice if keys.issubset(_MOUNT_KEYS) else f"{advice} Take any other setting out there with !reset."
