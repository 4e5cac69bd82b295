"""What a project's containers, networks and volumes are created from."""

import copy
import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.project_names import HOME_LABEL, ONE_OFF_LABEL, PROJECT_LABEL, resource_name
from sextant._tools.compose import labels
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.output import VERSION
from sextant._tools.project.containers.model import replica_count
from sextant._tools.project.errors import ComposeWarning, DevError

_MAX_SETTINGS_BYTES = 950_000
"""The engine's record of a container may have 1 MiB, and also holds its state."""


class Place(NamedTuple):
    """Where a project runs. ``project`` is the name of its record, which may differ from Compose's."""

    project: str
    namespace: str
    data_directory: Path
    is_rootless: bool = False
    is_strict: bool = False
    any_port: bool = False

    def labels(self, definition: Definition) -> dict[str, str]:
        return {
            labels.PROJECT: definition.name,
            labels.VERSION: VERSION.removeprefix("v"),
            PROJECT_LABEL: self.project,
            HOME_LABEL: self.namespace,
        }

    @property
    def extension(self) -> JSONObject:
        return {"Namespace": self.namespace, "Project": self.project}


class Dropped(NamedTuple):
    """A hint that is left out, or a setting that is made safe. ``reason`` is the whole warning."""

    key: str
    value: str
    reason: str


class Privilege(NamedTuple):
    """A setting that reaches beyond the project."""

    service: str
    key: str
    value: str


class Names(NamedTuple):
    """The engine's names of networks and volumes by key, and by service the containers as the engine lists them."""

    networks: Mapping[str, str]
    volumes: Mapping[str, str]
    containers: Mapping[str, Sequence[JSONMapping]]


class NetworkPlan(NamedTuple):
    """A network, with the body that creates it."""

    name: str
    is_external: bool
    body: JSONObject
    hash: str


class VolumePlan(NamedTuple):
    """A named volume, with the body that creates it. A tmpfs has no ``claim``."""

    name: str
    is_external: bool
    body: JSONObject
    hash: str
    claim: str


def digest(value: object) -> str:
    return hashlib.sha256(orjson.dumps(value, option=orjson.OPT_SORT_KEYS)).hexdigest()


@dataclass(slots=True, repr=False, eq=False)
class ServicePlan:
    """A service. Its documents name networks, volumes and services by their keys, until ``create_body`` is called."""

    key: str
    definition: Definition
    place: Place
    config: JSONObject = field(default_factory=dict)
    host_config: JSONObject = field(default_factory=dict)
    extension: JSONObject = field(default_factory=dict)
    networks: dict[str, JSONObject] = field(default_factory=dict)
    """The settings of its endpoints. The primary network comes first."""
    volumes: dict[str, VolumePlan] = field(default_factory=dict)
    hooks: dict[str, list[JSONObject]] = field(default_factory=dict)
    references: list[str] = field(default_factory=list)
    """The services whose containers it links to, or whose namespaces or volumes it shares."""
    dropped: list[Dropped] = field(default_factory=list)
    privileges: list[Privilege] = field(default_factory=list)
    is_approved: bool = False
    hash: str = ""

    @property
    def entry(self) -> JSONObject:
        return self.definition.services[self.key]

    @property
    def replicas(self) -> int:
        return replica_count(self.entry)

    @property
    def is_too_large(self) -> bool:
        """Whether the engine cannot store it with the copies of its secrets and configs."""
        return len(orjson.dumps([self.config, self.host_config, self.extension])) > _MAX_SETTINGS_BYTES

    def container_name(self, number: int) -> str:
        return self.entry.get("container_name") or self.definition.qualified(self.key, number)

    def create_body(
        self, number: int, names: Names, one_off_name: str = "", *, uses_aliases: bool = True
    ) -> JSONObject:
        """Return the body of ``POST /containers/create`` for a replica, or for a container of ``run``."""
        if self.privileges and not self.is_approved:
            raise DevError(f"service {self.key} lacks an approval of {self.privileges[0].key}")
        name = one_off_name or self.container_name(number)
        body = copy.deepcopy(self.config | {"HostConfig": self.host_config, "Sextant": self.extension})
        body["Labels"] = body.get("Labels", {}) | self._labels(name, 0 if one_off_name else number)
        role = ONE_OFF_LABEL if one_off_name else "app.kubernetes.io/name"
        body["Sextant"]["PodLabels"][role] = resource_name(self.key)
        host_config = body["HostConfig"]
        self._resolve_services(host_config, number, names)
        _resolve_volumes(host_config, names)
        endpoints = {}
        for key, settings in copy.deepcopy(self.networks).items():
            aliases = [name, *(settings["Aliases"] if uses_aliases else ())]
            endpoints[names.networks[key]] = settings | {"Aliases": aliases, "Links": host_config.get("Links")}
        if endpoints:
            host_config["NetworkMode"] = next(iter(endpoints))
            body["NetworkingConfig"] = {"EndpointsConfig": endpoints}
        return body

    def _labels(self, name: str, number: int) -> dict[str, str]:
        dependencies = (
            f"{key}:{entry['condition']}:{'true' if entry.get('restart') else 'false'}"
            for key, entry in self.definition.dependencies(self.key).items()
        )
        own = {
            labels.CONFIG_HASH: self.hash,
            labels.CONTAINER_NAME: name,
            labels.IMAGE_NAME: self.definition.image(self.key),
            labels.SERVICE: self.key,
            labels.ONE_OFF: str(not number),
            labels.DEPENDS_ON: ",".join(dependencies),
            labels.WORKING_DIR: str(self.definition.directory),
            labels.CONFIG_FILES: ",".join(map(str, self.definition.files)),
        }
        if number:
            own[labels.NUMBER] = str(number)
        return self.place.labels(self.definition) | own

    def _resolve_services(self, host_config: JSONObject, number: int, names: Names) -> None:
        """Replace each ``service:KEY`` by that service's containers."""
        for mode, shared in (("NetworkMode", "network"), ("IpcMode", "IPC"), ("PidMode", "PID")):
            kind, _, key = host_config.get(mode, "").partition(":")
            if kind == "service":
                host_config[mode] = f"container:{_first_id(key, names, f'{shared} namespace')}"
        for index, text in enumerate(host_config.get("VolumesFrom", ())):
            kind, source, *access = text.split(":")
            container = _first_id(source, names, "volume") if kind == "service" else source
            host_config["VolumesFrom"][index] = ":".join([container, *access])
        if links := host_config.get("Links"):
            host_config["Links"] = [link for text in links for link in self._links(text, number, names)]

    def _links(self, text: str, number: int, names: Names) -> Iterator[str]:
        kind, target, alias = text.split(":", 2)
        if kind == "container":
            yield f"{target}:{alias}"
            return
        for container in names.containers.get(target, ()):
            own_name = min(container["Names"], key=lambda name: name.count("/")).removeprefix("/")
            for name in (
                alias,
                f"{target}{self.definition.separator}{number}",
                self.definition.qualified(target, number),
            ):
                yield f"{own_name}:{name}"


def _first_id(service: str, names: Names, shared: str) -> str:
    if not names.containers.get(service):
        raise DevError(f"cannot share {shared} with service {service}: container missing")
    return str(names.containers[service][0]["Id"])


def _resolve_volumes(host_config: JSONObject, names: Names) -> None:
    for index, text in enumerate(host_config.get("Binds", ())):
        source, _, rest = text.partition(":")
        if not source.startswith("/"):
            host_config["Binds"][index] = f"{names.volumes[source]}:{rest}"
    for mount in host_config.get("Mounts", ()):
        if mount["Type"] == "volume" and "Source" in mount:
            mount["Source"] = names.volumes[mount["Source"]]


class ProjectPlan(NamedTuple):
    """Some services of a project, and the networks and volumes that they use, each by its key."""

    definition: Definition
    place: Place
    services: dict[str, ServicePlan]
    networks: dict[str, NetworkPlan]
    volumes: dict[str, VolumePlan]
    warnings: list[ComposeWarning]
