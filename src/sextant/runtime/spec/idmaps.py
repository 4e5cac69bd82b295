"""The user namespace that a sandbox or container asks for."""

from typing import NamedTuple

from sextant.foundation.jsonio import JSONObject
from sextant.runtime.errors import InvalidArgumentError


class IDRange(NamedTuple):
    """The ids from 0 in the namespace: where they begin on the host, and how many they are."""

    host: int
    length: int

    def to_oci(self) -> list[JSONObject]:
        return [{"containerID": 0, "hostID": self.host, "size": self.length}]


class IDMaps(NamedTuple):
    uids: IDRange
    gids: IDRange

    @property
    def root(self) -> tuple[int, int]:
        """User and group of the namespace's root, on the host."""
        return self.uids.host, self.gids.host


def id_maps(config: JSONObject) -> IDMaps | None:
    """None for the host's users."""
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
