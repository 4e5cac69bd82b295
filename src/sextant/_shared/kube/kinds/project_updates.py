"""The last build and the last file sync of each source of a project, as its record keeps them. No I/O."""

from collections.abc import Mapping
from typing import Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject

RECORD_LABEL = "sextant.dev/record-of"
"""On a project's record: the project's name."""
IMAGES_KEY = "images.v1"
"""In a project's record: which of its images run a copy of a source folder."""
_STATUS_PREFIXES = ("build.", "sync.", IMAGES_KEY)

type Kind = Literal["build", "sync"]
Outcome = Literal["running", "succeeded", "failed", "interrupted", "unknown"]


class Update(msgspec.Struct, frozen=True):
    """A build or a sync. ``time`` is the Unix time of its end or, while it runs, of its start.

    A running build renews ``expires``. If that time passes, its process has been killed.
    """

    outcome: Outcome
    time: float
    seconds: float = 0.0
    error: str = ""
    version: Literal[1] = 1
    expires: float = 0.0

    def as_of(self, now: float) -> Update:
        return Update("interrupted", self.time) if 0 < self.expires < now else self


def update_entry(kind: Kind, source: str, update: Update | None) -> dict[str, str | None]:
    """Return a merge patch for a record's data. None removes the update."""
    return {f"{kind}.{source}": msgspec.json.encode(update).decode() if update else None}


def updates_in(data: Mapping[str, str], kind: Kind) -> dict[str, Update]:
    """Return the updates of one kind in a record's data, by source."""
    prefix = f"{kind}."
    return {key.removeprefix(prefix): _decode(text) for key, text in data.items() if key.startswith(prefix)}


def without_updates(config_map: JSONObject) -> JSONObject:
    """Return a record without the keys that are its status. Any other ConfigMap stays whole."""
    if RECORD_LABEL not in (config_map["metadata"].get("labels") or {}):
        return config_map
    data = config_map.get("data") or {}
    return {**config_map, "data": {key: text for key, text in data.items() if not key.startswith(_STATUS_PREFIXES)}}


def _decode(text: str) -> Update:
    try:
        return msgspec.json.decode(text, type=Update)
    except msgspec.DecodeError as error:
        return Update("unknown", 0, error=f"this version of Sextant cannot read the project's record: {error}")
