"""The routes through which clients reach BuildKit, and the caches of both builders."""

from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc.framing import encode_metadata
from sextant._shared.wire.http.messages import RawStream, Reply, UpgradeResponse
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.buildkit.programs import NoBuildKitError
from sextant._systems.containers.docker.engine import Engine
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.images.building import cache as buildah_cache

if TYPE_CHECKING:
    from sextant._systems.containers.docker.buildkit import cache, upgrades
else:
    cache = DeferredModule("sextant._systems.containers.docker.buildkit.cache")
    upgrades = DeferredModule("sextant._systems.containers.docker.buildkit.upgrades")

ROUTES = Routes()
_UPGRADED = [("connection", "Upgrade"), ("upgrade", "h2c")]
_RECORD_FILTERS = ("id", "parent", "type", "description", "inuse", "shared", "private")
"""These select among BuildKit's records, and so spare buildah's cache."""


@ROUTES.on("GET", "/sextant/builder")
async def describe_builder(call: Call) -> Reply:
    """Name the builder, after starting BuildKit if it can be had. With ``probe``, nothing is started or pulled."""
    engine = call.engine
    try:
        if not call.flag("probe"):
            async with (await engine.relay()).buildkit.connection():
                pass
        found = await engine.buildkit_programs.probe()
    except NoBuildKitError as error:
        return json_reply({"Name": "buildah", "Reason": str(error), "MayPull": engine.buildkit_programs.may_pull})
    address = f"unix://{engine.daemon.socket.with_name('buildkit.sock')}"
    answer = {"Name": "buildkit", "Version": found.version, "Client": found.client, "Address": address}
    return json_reply(answer | {"Gateway": engine.networks.steps.gateway})


@ROUTES.on("POST", "/grpc")
async def open_control_connection(call: Call) -> Reply:
    """Upgrade even if BuildKit cannot be had. Otherwise buildx would try a container, and hide the reason."""
    _require_upgrade(call)
    relay = await call.engine.relay()
    return UpgradeResponse(partial(upgrades.carry_calls, relay.socket), _UPGRADED)


@ROUTES.on("POST", "/session")
async def open_session(call: Call) -> Reply:
    _require_upgrade(call)
    relay = await call.engine.relay()
    metadata = [(name, value) for name, value in call.request.headers if name.startswith(upgrades.SESSION_HEADER)]
    try:
        encode_metadata(metadata)
    except ValueError as error:
        raise InvalidParameterError(str(error)) from error
    async with relay.buildkit.connection():  # so that a failure gets a status and a message
        pass

    async def serve(client: RawStream) -> None:
        async with relay.buildkit.connection() as channel:
            await upgrades.carry_session(channel, metadata, client)

    return UpgradeResponse(serve, _UPGRADED)


@ROUTES.on("POST", "/build/prune")
async def prune_build_cache(call: Call) -> Reply:
    engine = call.engine
    filters = call.filters((*buildah_cache.PRUNE_FILTERS, *_RECORD_FILTERS))
    kept_bytes = call.integer("keep-storage") or 0
    deleted: dict[str, int] = {}
    if filters.matches_labels({}) and await engine.buildkit_programs.has_cache():  # no record has a label
        fields = {name: filters.get(name) for name in _RECORD_FILTERS if filters.get(name)}
        selection = cache.Selection(fields, filters.until(engine.daemon.now()), kept_bytes, call.flag("all"))
        deleted = await cache.prune((await engine.relay()).buildkit, selection)
    freed = sum(deleted.values())
    if not any(map(filters.get, _RECORD_FILTERS)):
        freed += await buildah_cache.prune_cache(engine.daemon, filters, kept_bytes)
    return json_reply({"CachesDeleted": list(deleted) or None, "SpaceReclaimed": freed})


async def cache_usage(engine: Engine) -> list[JSONObject]:
    """Return the records of both builders' caches."""
    records = await buildah_cache.cache_usage(engine.daemon)
    if await engine.buildkit_programs.has_cache():
        records += await cache.usage((await engine.relay()).buildkit)
    return records


def _require_upgrade(call: Call) -> None:
    protocol = call.request.headers.get("upgrade")
    if protocol != "h2c":
        raise InvalidParameterError(f"protocol {protocol} not supported" if protocol else "no upgrade proto in request")
