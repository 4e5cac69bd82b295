"""The parts of BuildKit's gRPC messages that the engine reads or writes.

A decoded message keeps the fields that the table lacks, so a client's newer options pass through an edit unchanged.
A map is declared as a list of ``Entry``, which has the same encoding.
"""

from collections.abc import Mapping
from typing import Any, Final

from sextant._shared.wire.proto.classes import messages

Message = Any
"""An instance of one of the classes in ``MESSAGES``."""

CONTROL: Final = "/moby.buildkit.v1.Control"
MESSAGE_BYTES: Final = 16 << 20
"""BuildKit's own limit."""

MESSAGES: Final = messages(
    "buildkit",
    """
    Entry: 1 key string, 2 value string
    Time: 1 seconds int64, 2 nanos int32
    Bytes: 1 data bytes
    Exporter: 1 type string, 2 attributes *Entry
    CacheOptions: 4 exports *Exporter
    SolveRequest: 1 ref string, 3 old_exporter string, 4 old_exporter_attributes *Entry, 5 session string, \
        6 frontend string, 7 options *Entry, 8 cache CacheOptions, 9 entitlements *string, 11 is_internal bool, \
        13 exporters *Exporter, 15 policy_session string
    SolveResponse: 1 results *Entry
    StatusRequest: 1 ref string
    StatusResponse: 2 statuses *VertexStatus
    VertexStatus: 1 id string
    PruneRequest: 1 filters *string, 2 all bool, 3 keep_nanoseconds int64, 4 reserved_bytes int64
    DiskUsageResponse: 1 records *UsageRecord
    UsageRecord: 1 id string, 3 is_in_use bool, 4 size int64, 6 created Time, 7 last_used Time, 8 uses int64, \
        9 description string, 10 type string, 11 is_shared bool, 12 parents *string
    Source: 1 identifier string, 2 attributes *Entry
    SourceRequest: 1 source Source, 2 platform bytes, 4 resolve_mode string
    ResolvedImage: 1 digest string
    ResolvedSource: 1 source Source, 2 image ResolvedImage
    PolicyRequest: 1 platform bytes, 2 resolved ResolvedSource
    Decision: 1 action int32, 3 update Source
    PolicyResponse: 1 decision Decision, 2 request SourceRequest
    """,
)


def read_map(entries: Message) -> dict[str, str]:
    return {entry.key: entry.value for entry in entries}


def write_map(entries: Message, values: Mapping[str, str]) -> None:
    """Replace the content of a map field."""
    del entries[:]
    for key, value in values.items():
        entries.add(key=key, value=value)


def encode(message: Message) -> bytes:
    return bytes(message.SerializeToString())
