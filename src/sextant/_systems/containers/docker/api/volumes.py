"""The routes of volumes."""

from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.errors import InvalidParameterError, NotFoundError, UnavailableError
from sextant._systems.containers.docker.model.decoding import Body, decode
from sextant._systems.containers.docker.model.extension import VolumeExtension

ROUTES = Routes()


class _CreateOptions(Body):
    name: str = ""
    driver: str = ""
    driver_opts: dict[str, str] | None = None
    labels: dict[str, str] | None = None
    cluster_volume_spec: Body | None = None
    sextant: VolumeExtension | None = None


@ROUTES.on("GET", "/volumes")
async def list_volumes(call: Call) -> Reply:
    catalog = call.engine.volumes.catalog
    volumes = catalog.select(call.filters(("dangling", "driver", "label", "name")))
    return json_reply({"Volumes": list(map(catalog.describe, volumes)), "Warnings": None})


@ROUTES.on("POST", "/volumes/create")
async def create_volume(call: Call) -> Reply:
    options = decode(await call.json_body(), _CreateOptions)
    if options.cluster_volume_spec is not None:
        raise UnavailableError("ClusterVolumeSpec needs Swarm, which is not supported by Sextant")
    catalog = call.engine.volumes.catalog
    if options.sextant and call.flag("move"):
        moving = catalog.move(options.name, options.labels or {}, options.sextant)
        return json_reply(catalog.describe(await call.engine.daemon.shield(moving)))
    volume = await catalog.create(
        options.name, options.driver, options.labels, options.driver_opts, extension=options.sextant
    )
    return json_reply(catalog.describe(volume), 201)


@ROUTES.on("POST", "/volumes/prune")
async def prune_volumes(call: Call) -> Reply:
    filters = call.filters(("all", "label", "label!"))
    includes_named = filters.boolean("all")
    if call.version < (1, 42):  # these versions imply ``all``
        if includes_named is False:
            raise InvalidParameterError("invalid filter 'all=[false true]': only one value is expected")
        includes_named = True
    return json_reply(await call.engine.volumes.catalog.prune(filters, includes_named=bool(includes_named)))


@ROUTES.on("GET", "/volumes/{name}")
async def inspect_volume(call: Call) -> Reply:
    catalog = call.engine.volumes.catalog
    return json_reply(catalog.describe(catalog.get(call.name)))


@ROUTES.on("PUT", "/volumes/{name}")
async def update_volume(_: Call) -> Reply:
    raise UnavailableError("volume update only valid for cluster volumes, but swarm is unavailable")


@ROUTES.on("DELETE", "/volumes/{name}")
async def remove_volume(call: Call) -> Reply:
    try:
        await call.engine.volumes.catalog.remove(call.name, keeps_claim=call.flag("keepClaim"))
    except NotFoundError:
        if not call.flag("force"):
            raise
    return Response(204)
