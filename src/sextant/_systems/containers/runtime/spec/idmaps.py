"""User namespace id mappings of sandboxes and containers."""

from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import InvalidArgumentError


class IDRange(NamedTuple):
    """An id mapping that starts at 0 in the namespace: its first host id and its length."""

    host: int
    length: int

    def to_oci(self) -> list[JSONObject]:
        return [{"containerID": 0, "hostID": self.host, "size": self.length}]


class IDMaps(NamedTuple):
    uids: IDRange
    gids: IDRange

    @property
    def root(self) -> tuple[int, int]:
        """The host UID and GID to which the user namespace's root is mapped."""
        return self.uids.host, self.gids.host


def id_maps(config: JSONObject) -> IDMaps | None:
    """Return the requested id mappings, or None for the host's user namespace."""
    options = ((config.get("linux") or {}).get("securityContext") or {}).get("namespaceOptions") or {}
    if not (asked := options.get("usernsOptions")):
        return None
    mode = asked.get("mode") or "POD"
    if mode == "NODE" and not asked.get("uids") and not asked.get("gids"):
        return None
    if mode != "POD":
        raise InvalidArgumentError(f"user namespace mode {mode}: want POD with mappings, or NODE without")
    return IDMaps(_range(asked.get("uids") or []), _range(asked.get("gids") or []))


def _range(mappings: list[JSONObject]) -> IDRange:
    if len(mappings) != 1 or mappings[0].get("containerId") or not mappings[0].get("length"):
        raise InvalidArgumentError(
            f"user namespace mappings {mappings}: want one range that begins with container id 0"
        )
    return IDRange(int(mappings[0].get("hostId") or 0), int(mappings[0]["length"]))
