"""The routes of networks."""

from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.errors import DockerError, NotFoundError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.model.decoding import Body, decode
from sextant._systems.containers.docker.networks.endpoints import EndpointRequest
from sextant._systems.containers.docker.networks.network import PREDEFINED, Network, NetworkRequest

ROUTES = Routes()


class _Connection(Body):
    container: str = ""
    endpoint_config: EndpointRequest | None = None
    force: bool = False


@ROUTES.on("GET", "/networks/?")
async def list_networks(call: Call) -> Reply:
    catalog = call.engine.networks.catalog
    filters = call.filters(("dangling", "driver", "id", "label", "name", "scope", "type"))
    for kind in filters.get("type"):
        if kind not in ("builtin", "custom"):
            raise DockerError(f"invalid filter: 'type'='{kind}'")
    networks = [network for network in catalog.all() if _is_selected(network, filters)]
    if filters.get("dangling"):
        dangling = filters.boolean("dangling")
        networks = [network for network in networks if catalog.is_dangling(network) == dangling]
    has_members = call.version < (1, 28)
    return json_reply([catalog.inspect(network) if has_members else network.describe({}) for network in networks])


def _is_selected(network: Network, filters: Filters) -> bool:
    return (
        filters.matches_exactly("driver", network.driver)
        and filters.matches_exactly("scope", "local")
        and filters.matches_value("type", "builtin" if network.name in PREDEFINED else "custom")
        and filters.matches_pattern("name", network.name)
        and filters.matches_pattern("id", network.id)
        and filters.matches_labels(network.labels)
    )


@ROUTES.on("GET", "/networks/{name}")
async def inspect_network(call: Call) -> Reply:
    if call.text("scope") not in ("", "local"):
        raise NotFoundError(f"network {call.name} not found")
    catalog = call.engine.networks.catalog
    return json_reply(catalog.inspect(catalog.get(call.name)))


@ROUTES.on("POST", "/networks/create")
async def create_network(call: Call) -> Reply:
    network = await call.engine.networks.catalog.create(decode(await call.json_body(), NetworkRequest))
    return json_reply({"Id": network.id, "Warning": ""}, 201)


@ROUTES.on("POST", "/networks/prune")
async def prune_networks(call: Call) -> Reply:
    removed = await call.engine.networks.catalog.prune(call.filters(("label", "label!", "until")))
    return json_reply({"NetworksDeleted": removed or None})


@ROUTES.on("POST", "/networks/{name}/connect")
async def connect(call: Call) -> Reply:
    body = decode(await call.json_body(), _Connection)
    settings = body.endpoint_config or EndpointRequest()
    await call.engine.networks.connect(call.engine.store.get(body.container), call.name, settings)
    return Response(200)


@ROUTES.on("POST", "/networks/{name}/disconnect")
async def disconnect(call: Call) -> Reply:
    body = decode(await call.json_body(), _Connection)
    await call.engine.networks.disconnect(call.engine.store.get(body.container), call.name, is_forced=body.force)
    return Response(200)


@ROUTES.on("DELETE", "/networks/{name}")
async def remove_network(call: Call) -> Reply:
    await call.engine.networks.catalog.remove(call.name)
    return Response(204)
