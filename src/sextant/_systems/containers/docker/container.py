"""The stored record of a container. See docs/format/docker.md. Times are nanoseconds since 1970, or 0 for never."""

from typing import Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.containers import Answer
from sextant._systems.containers.docker.model.extension import ContainerExtension
from sextant._systems.containers.docker.objects import NAMESPACE

Status = Literal["created", "running", "paused", "restarting", "removing", "exited", "dead"]


class State(msgspec.Struct, rename="camel"):
    """The state of a container's current or last run."""

    status: Status = "created"
    exit_code: int = 0
    error: str = ""
    is_oom_killed: bool = False
    is_lost: bool = False
    """Whether nothing has seen the run end, so that ``exit_code`` is not the program's."""
    started_at: int = 0
    finished_at: int = 0
    health: JSONObject | None = None

    @property
    def is_running(self) -> bool:
        """Docker's ``State.Running``, which also holds while the container is paused or waits for its restart."""
        return self.status in ("running", "paused", "restarting")


class Endpoint(msgspec.Struct, rename="camel"):
    """A container's place in a network: what the client has asked for, and from ``network_id`` on what it has got."""

    ipam_config: JSONObject | None = None
    links: list[str] | None = None
    aliases: list[str] | None = None
    fixed_mac_address: str = ""
    driver_options: dict[str, str] | None = None
    network_id: str = ""
    id: str = ""
    """Set only while the container runs. The address stays for the next run."""
    address: str = ""
    prefix_length: int = 0
    gateway: str = ""
    """Empty in an internal network."""
    has_names: bool = False
    """Whether ``inspect`` shows ``DNSNames``, as it does after the first start or ``connect``."""

    @property
    def is_plugged(self) -> bool:
        """Whether it has an interface now. One in the network ``host`` or ``none`` never has."""
        return bool(self.id and self.address)

    @property
    def fixed_address(self) -> str:
        return str((self.ipam_config or {}).get("IPv4Address", ""))

    @property
    def link_local_addresses(self) -> list[str]:
        return list((self.ipam_config or {}).get("LinkLocalIPs", ()))


class Container(msgspec.Struct, rename="camel"):
    """A container. The JSON objects have the keys of Docker's ``inspect``, and ``name`` has no leading slash."""

    id: str
    name: str
    created_at: int
    image_id: str
    config: JSONObject
    host_config: JSONObject
    requested_config: JSONObject | None = None
    """``config`` without what it inherits from the image."""
    mounts: list[JSONObject] = []
    mount_specs: dict[str, JSONObject] = {}
    """The request behind each of the ``mounts``, as an entry of ``HostConfig.Mounts``, by its destination."""
    resolved_sources: dict[str, str] = {}
    """By destination, where each mounted path of the machine led at the last start, or else at ``create``."""
    networks: dict[str, Endpoint] = {}
    """By the network's name."""
    links: dict[str, str] = {}
    """The IDs of the containers that it has legacy links to, by alias."""
    ports: JSONObject = {}
    """The ports that are published for the current run."""
    held_ports: list[str] = []
    """The ports of the machine, as ``80/tcp``, that a project's container got as written in its last run."""
    state: State = msgspec.field(default_factory=State)
    restart_count: int = 0
    is_stopped_by_user: bool = False
    pod: str = ""
    """The name of the pod of its current or last run, or else of its placeholder."""
    pod_uid: str = ""
    failed_pod: str = ""
    """The pod of the last run that has ended, if that has failed."""
    extension: ContainerExtension | None = None
    answer: Answer = Answer()
    """To the last request that came through its pod."""

    @property
    def namespace(self) -> str:
        """The namespace of its pods."""
        return self.extension.namespace if self.extension else NAMESPACE

    @property
    def compose_name(self) -> str:
        """Its name in its project. ``name`` has a suffix if another project had that name first."""
        return self.labels.get("sextant.dev/container-name", self.name) if self.extension else self.name

    @property
    def labels(self) -> dict[str, str]:
        return self.config.get("Labels") or {}
