"""BuildKit's cache, as ``docker system df`` and ``docker builder prune`` see it."""

from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.containers.docker.buildkit.protocol import CONTROL, MESSAGES, Message, encode
from sextant._systems.containers.docker.buildkit.service import BuildKit
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.times import SECOND, format_time

_CALL_SECONDS = 3600.0


class Selection(NamedTuple):
    """What to prune: records with these ``fields``, last used before ``until``, down to a cache of ``kept_bytes``."""

    fields: dict[str, list[str]]
    until: int | None
    kept_bytes: int
    with_all: bool
    """Whether front ends and the layers that images share go too."""


async def usage(buildkit: BuildKit) -> list[JSONObject]:
    """Return the records of the cache, in the form of the Engine API."""
    try:
        async with buildkit.connection() as channel:
            reply = await channel.unary(f"{CONTROL}/DiskUsage", b"", timeout_seconds=_CALL_SECONDS)
    except GrpcError as error:
        raise DockerError(f"error getting build cache usage: {error.message}") from error
    return list(map(_describe, MESSAGES["DiskUsageResponse"].FromString(reply).records))


async def prune(buildkit: BuildKit, selection: Selection) -> dict[str, int]:
    """Delete the selected records that no build uses, and return their sizes by ID."""
    request = MESSAGES["PruneRequest"](
        filters=[",".join(_condition(field, values) for field, values in selection.fields.items())],
        all=selection.with_all,
        keep_nanoseconds=0 if selection.until is None else buildkit.daemon.now() - selection.until,
        reserved_bytes=selection.kept_bytes,
    )
    try:
        async with buildkit.connection() as channel:
            replies = channel.server_stream(f"{CONTROL}/Prune", encode(request), timeout_seconds=_CALL_SECONDS)
            records = [MESSAGES["UsageRecord"].FromString(reply) async for reply in replies]
    except GrpcError as error:
        raise DockerError(f"failed to prune build cache: {error.message}") from error
    return {record.id: record.size for record in records}


def _condition(field: str, values: list[str]) -> str:
    if len(values) > 1:
        raise InvalidParameterError("filters expect only one value")
    return f"{field}{'~=' if field == 'id' else '=='}{values[0]}"


def _describe(record: Message) -> JSONObject:
    return {
        "ID": record.id,
        " Parents": list(record.parents),  # Docker's key has this space
        "Type": record.type,
        "Description": record.description,
        "InUse": record.is_in_use,
        "Shared": record.is_shared,
        "Size": record.size,
        "CreatedAt": _format(record.created),
        "LastUsedAt": _format(record.last_used) if record.HasField("last_used") else None,
        "UsageCount": record.uses,
    }


def _format(time: Message) -> str:
    return format_time(time.seconds * SECOND + time.nanos)
