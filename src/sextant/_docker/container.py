"""The stored record of a container. See docs/format/docker.md. Times are nanoseconds since 1970, or 0 for never."""

from typing import Literal

import msgspec

from sextant.foundation.jsonio import JSONObject

Status = Literal["created", "running", "paused", "restarting", "removing", "exited", "dead"]


class State(msgspec.Struct, rename="camel"):
    """The state of a container's current or last run."""

    status: Status = "created"
    exit_code: int = 0
    error: str = ""
    is_oom_killed: bool = False
    started_at: int = 0
    finished_at: int = 0
    health: JSONObject | None = None

    @property
    def is_running(self) -> bool:
        """Docker's ``State.Running``, which also holds while the container is paused or waits for its restart."""
        return self.status in ("running", "paused", "restarting")


class Container(msgspec.Struct, rename="camel"):
    """A container. The JSON objects have the keys of Docker's ``inspect``, and ``name`` has no leading slash."""

    id: str
    name: str
    created_at: int
    image_id: str
    config: JSONObject
    host_config: JSONObject
    mounts: list[JSONObject] = []
    networks: dict[str, JSONObject] = {}
    """The endpoint settings, by the network's name."""
    ports: JSONObject = {}
    """The ports that are published for the current run."""
    state: State = msgspec.field(default_factory=State)
    restart_count: int = 0

    @property
    def labels(self) -> dict[str, str]:
        return self.config.get("Labels") or {}
