"""What the pods of Docker's engine say about their containers. No I/O. See docs/format/docker.md.

Each run of a container is a pod. While a project's container has no such pod, as before its first start, it has a
placeholder: a pod without a node. So has any other container whose start has failed.
The engine keeps one annotation of these pods current, and takes requests by another.
"""

import base64
from typing import Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.docker_annotations import annotation

ENGINE_NAMESPACE = "sextant-docker"
"""That of the engine's records, and of the pods and claims that belong to no project."""
SCHEDULER = "sextant-docker"
"""The ``schedulerName`` of the engine's pods. It cannot change, and such a pod starts only with the engine's hooks."""
CONTAINER_LABEL = "sextant.dev/docker-container"
"""Its value is the container's short ID."""
RECORD_LABEL = "sextant.dev/docker-record"
"""On a Secret of the engine: the kind of its record, such as ``container``."""
STATE_ANNOTATION = "sextant.dev/container-state.v1"
REQUEST_ANNOTATION = "sextant.dev/container-request.v1"
DROPPED_ANNOTATION = "sextant.dev/dropped.v1"
"""On the Service of a Compose service: a list of ``Dropped``."""

Action = Literal["start", "stop", "restart"]


class Attachment(msgspec.Struct, frozen=True):
    """A container's place in a network. ``aliases`` has all of its names there, and it has an address while it runs."""

    address: str = ""
    aliases: list[str] = []


class BoundPort(msgspec.Struct, frozen=True):
    """A port of the machine that listens on ``address``, and leads to the port ``target`` of the container."""

    address: str
    published: int
    target: int
    protocol: str


class Request(msgspec.Struct, frozen=True, rename="camel"):
    """Asks the engine to act on the container of a project's pod, once for each ``id``."""

    id: str
    action: Action
    grace_seconds: int | None = None


class Answer(msgspec.Struct, frozen=True):
    """The outcome of the request with this ``id``."""

    id: str = ""
    error: str = ""


class ContainerState(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A container, in Docker's words. ``name`` is Compose's, if it has one. Times are in RFC 3339, or ""."""

    name: str
    status: Literal["created", "running", "paused", "restarting", "removing", "exited", "dead"]
    number: int = 1
    image: str = ""
    exit_code: int = 0
    error: str = ""
    """Why its last start has failed."""
    is_oom_killed: bool = False
    is_lost: bool = False
    """Whether nothing has seen its last run end, as after a restore. ``exit_code`` is then not the program's."""
    started_at: str = ""
    finished_at: str = ""
    health: Literal["", "starting", "healthy", "unhealthy"] = ""
    health_check: list[str] = []
    """The check's command, whose arguments are ``HIDDEN_VALUE``."""
    health_seconds: float = 0
    """The check's interval."""
    health_output: str = ""
    """What the check printed when it began to fail or pass, or when ``health`` changed."""
    restart_policy: str = "no"
    restart_count: int = 0
    is_stopped_by_user: bool = False
    network_mode: str = ""
    networks: dict[str, Attachment] = {}
    ports: list[BoundPort] = []
    port_notes: list[str] = []
    """Why a port is not published as written. Each continues a sentence about the container."""
    awaited_addresses: list[str] = []
    """The written addresses of its ports, such as ``192.0.2.10:80``, that the machine does not have yet."""
    is_earlier_run: bool = False
    """Whether the pod is only kept for the log of a failed run. Another pod then has the container's current state."""
    answer: Answer = Answer()


class Dropped(msgspec.Struct, frozen=True):
    """A ``key`` of a service in its Compose file, which ``up`` has left out or warned of."""

    key: str = ""
    value: object = ""
    reason: str = ""


def is_engine_pod(pod: JSONMapping) -> bool:
    return (pod.get("spec") or {}).get("schedulerName") == SCHEDULER


def record_in(secret: JSONMapping) -> JSONObject:
    """Return the engine's record in a Secret; nothing if it has none, or a damaged one, which the engine reports."""
    try:
        return msgspec.json.decode(base64.b64decode((secret.get("data") or {}).get("record") or ""), type=dict)
    except ValueError, msgspec.DecodeError:
        return {}


def state_of(pod: JSONMapping) -> ContainerState | None:
    """Return the state of a pod's container, or None if it has no readable one."""
    try:
        return msgspec.json.decode(annotation(pod, STATE_ANNOTATION), type=ContainerState)
    except msgspec.DecodeError:
        return None


def dropped_of(service: JSONMapping) -> list[Dropped]:
    try:
        return msgspec.json.decode(annotation(service, DROPPED_ANNOTATION) or "[]", type=list[Dropped])
    except msgspec.DecodeError as error:
        return [Dropped(reason=f"the annotation {DROPPED_ANNOTATION} is malformed: {error}")]
