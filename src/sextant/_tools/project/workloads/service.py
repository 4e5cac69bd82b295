"""A Compose service while it becomes a workload.

The workload is made from Docker's model of the service. Whatever expresses a field of that model takes it, which marks
the field's keys as read. The few keys that the model does not hold, such as ``depends_on``, are taken by name. What is
left unread at the end is refused unless it is a hint, so a field that no workload can express needs no code here.
"""

import copy
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import docker_annotations
from sextant._systems.containers.docker.model.pod import Omission
from sextant._tools.project.compose_file.schema import LOADER, NOBODY, SERVICE_KEYS
from sextant._tools.project.compose_file.shapes import Keys
from sextant._tools.project.containers.demands import Unmet, holds_anyway, is_hint
from sextant._tools.project.containers.model import Fields, lookup, translate_service
from sextant._tools.project.errors import ComposeWarning
from sextant._tools.project.manifests import workloads

_OMISSIONS = {
    "Cmd": "an empty entrypoint without a command, for which a pod would run the image's own",
    "Domainname": "domainname, as there is no hostname",
    "ExtraHosts": "extra_hosts {value}, which is not a DNS name with an IP address",
    "GroupAdd": "group_add {value}: give numbers",
    "Hostname": "hostname {value}, which cannot be the name of its pod",
    "NetworkMode": "network_mode {value}",
    "SecurityOpt": "security_opt {value}",
    "StopSignal": "stop_signal {value}: {reason}",
    "Sysctls": "sysctls {value}, which Kubernetes does not count as safe for this pod",
    "Ulimits": "ulimits.{value}: {reason}",
    "Ulimits.Hard": "ulimits.{value}, which is above the cluster's own hard limit; {reason}",
    "User": "user {value}: only the local cluster looks up names, so give numbers",
}


@dataclass(slots=True)
class Service:
    """A Compose service while it is translated into a workload.

    ``key`` is its name in the file, and ``name`` that of its objects.

    ``unread`` begins as a copy of its entry in the file, of which ``model`` is the translation. ``source`` names the
    build whose image it runs, if any. ``awaited`` has the conditions under which other services depend on it.
    """

    key: str
    name: str
    unread: JSONObject
    warnings: list[ComposeWarning]
    source: str = ""
    awaited: frozenset[str] = frozenset()
    template: JSONObject = field(default_factory=dict)
    honours_all_build_keys: bool = False
    """Whether ``compose`` builds it. ``dev``, which builds at each edit, ignores keys such as ``no_cache``."""
    unmet: list[Unmet] = field(default_factory=list)
    """What it demands and cannot get."""
    model: Fields = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        self.model = translate_service(self.unread)

    @property
    def pod(self) -> JSONObject:
        return workloads.section(self.template, "spec")

    @property
    def container(self) -> JSONObject:
        container: JSONObject = self.pod["containers"][0]
        return container

    def take(self, path: str, default: Any = None) -> Any:
        """Remove the key at a dotted ``path`` from the unread ones, and return its value."""
        value = take(self.unread, path)
        return default if value is None else value

    def take_field(self, path: str, default: Any = None) -> Any:
        """Return a field of Docker's model, such as ``HostConfig.ShmSize``, and mark its keys as read."""
        return _take_field(self.model, self.unread, path, default)

    def annotate(self, key: str, value: str = "true") -> None:
        """Set an annotation of its pods."""
        workloads.section(self.template, "metadata", "annotations")[key] = value

    def warn(self, text: str, *keys: str) -> None:
        """Add a warning about the service's ``keys``."""
        self.warnings.append(ComposeWarning(f"service {self.key}: {text}", self.key, keys))

    def refuse(self, problem: str, key: str, outside: Path | None = None) -> None:
        """Record that the service cannot get what its ``key`` demands."""
        self.unmet.append(Unmet(self.key, key, problem, outside))

    def refuse_omissions(self, omissions: Iterable[Omission]) -> None:
        """Note the settings that its pod cannot express, by their keys in the file."""
        for omission in omissions:
            text = _OMISSIONS[omission.field].format(value=omission.value, reason=omission.reason)
            name = omission.field.partition(".")[0]
            keys = [*self.model.keys_of(f"Config.{name}"), *self.model.keys_of(f"HostConfig.{name}")]
            self.refuse(text, next(iter(keys), ""))

    def settle_unread(self, entry: JSONObject, prefix: str = "", table: Keys | None = None, owner: str = "") -> None:
        """Refuse the keys that are left in ``entry``, the part of the service at ``prefix``, and warn of the hints.

        ``table`` has the keys of a part that is a record of its own, such as a mount. ``owner`` names that record.
        """
        hints = []
        of_owner = f" of {owner}" if owner else ""
        for key in unread_keys(entry):
            known_as = key if table else f"{prefix}{key}"
            if holds_anyway(known_as, lookup(entry, key)):
                continue
            if is_hint(table or SERVICE_KEYS, known_as, lookup(entry, key)):
                hints.append(f"{prefix}{key}")
            else:
                row = (table or SERVICE_KEYS).get(known_as)
                reason = (row and row.refused) or "a workload lacks it"
                self.refuse(f"{prefix}{key}{of_owner}: {reason}", f"{prefix}{key}")
        if hints:
            self.warn(f"ignoring {', '.join(hints)}{of_owner}", *hints)


class Part:
    """One of a service's mounts, ports, endpoints or files, whose fields are taken like the service's own."""

    def __init__(self, model: Fields) -> None:
        self.model = model
        self.unread = copy.deepcopy(dict(model.entry))
        take_keys_without_work(model, self.unread)

    def take_field(self, path: str, default: Any = None) -> Any:
        return _take_field(self.model, self.unread, path, default)


def take_keys_without_work(model: Fields, unread: JSONObject) -> None:
    """Mark those keys as read that the loader has applied, or that have no effect in Docker either."""
    for key, row in model.table.items():
        if row.read_by in (LOADER, NOBODY):
            take(unread, key)


def _take_field(model: Fields, unread: JSONObject, path: str, default: Any) -> Any:
    for key in model.keys_of(path):
        take(unread, key)
    return model.get(path, default)


def take(entry: JSONObject, path: str) -> Any:
    *parents, key = path.split(".")
    for parent in parents:
        entry = entry.get(parent) or {}
    return entry.pop(key, None)


def unread_keys(entry: JSONObject) -> Iterator[str]:
    """Yield the dotted paths of the keys that have a value. Only the sections that are read in part are entered."""
    for key, value in sorted(entry.items()):
        if key in _SECTIONS and isinstance(value, dict):
            yield from (f"{key}.{inner}" for inner in unread_keys(value))
        elif value not in (None, {}, []):
            yield key


_SECTIONS = {"bind", "build", "deploy", "develop", "exec", "limits", "reservations", "resources", "restart_policy"}
_SECTIONS |= {"blkio_config", "healthcheck", "ipam", "logging", "tmpfs", "volume"}


def list_in_annotation(obj: JSONObject, key: str, name: str) -> None:
    """Add ``name`` to an annotation with comma-separated entries."""
    annotations = workloads.section(obj, "metadata", "annotations")
    annotations[key] = ",".join(dict.fromkeys(filter(None, [*annotations.get(key, "").split(","), name])))


def fill_from_image(template: JSONObject, volume: JSONObject) -> None:
    list_in_annotation(template, docker_annotations.FILL_VOLUMES, volume["name"])
