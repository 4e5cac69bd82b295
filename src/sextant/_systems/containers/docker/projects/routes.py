"""The requests that a view answers. All others are forbidden."""

import shlex
from collections.abc import Callable
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Reply
from sextant._systems.containers.docker.api import system
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.containers.views import health_status
from sextant._systems.containers.docker.errors import ForbiddenError, NotFoundError
from sextant._systems.containers.docker.projects.containers import id_for
from sextant._systems.containers.docker.projects.view import ProjectView


def routes_of(view: ProjectView) -> Routes:
    async def when_loaded(answer: Callable[[ProjectView, Call], Reply], call: Call) -> Reply:
        await view.load(call.engine)
        return answer(view, call)

    routes = Routes()
    routes.on("HEAD", "/_ping")(system.ping)
    routes.on("GET", "/_ping")(system.ping)
    routes.on("GET", "/version")(system.version)
    for path, answer in _ANSWERS.items():
        routes.on("GET", path)(partial(when_loaded, answer))
    for method in ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"):
        routes.on(method, "{name}")(_refuse)
    return routes


async def _refuse(call: Call) -> Reply:
    raise ForbiddenError(
        "this socket is a read-only view of the service's own project. If you trust the project with control of the "
        f"node, start it with --allow-path {shlex.quote(str(call.engine.daemon.socket))} and approve that mount"
    )


def _information(view: ProjectView, _: Call) -> Reply:
    running = sum(container.state.status == "running" for container in view.containers.values())
    information = {
        "ServerVersion": system.DOCKER_VERSION,
        "OSType": "linux",
        "Containers": len(view.containers),
        "ContainersRunning": running,
        "ContainersPaused": 0,
        "ContainersStopped": len(view.containers) - running,
        "Swarm": {"LocalNodeState": "inactive"},
    }
    return json_reply(information)


def _list_containers(view: ProjectView, call: Call) -> Reply:
    filters = call.filters(("health", "id", "label", "name", "network", "status"))
    limit = max(call.integer("limit") or 0, 0)
    includes_stopped = call.flag("all") or limit or filters.get("status")
    networks = set(filters.get("network"))
    selected = [
        container.summary(call.engine.daemon.now())
        for container in sorted(view.containers.values(), key=lambda container: -container.created_at)
        if (includes_stopped or container.state.is_running)
        and filters.matches_labels(container.labels)
        and filters.matches_prefix("id", container.id)
        and any(filters.matches_pattern("name", name) for name in (container.name, f"/{container.name}"))
        and filters.matches_value("status", container.state.status)
        and filters.matches_exactly("health", health_status(container.state))
        and (not networks or networks & {*container.networks, *map(id_for, container.networks)})
    ]
    return json_reply(selected[: limit or None])


def _networks(view: ProjectView) -> list[JSONObject]:
    names = sorted({name for container in view.containers.values() for name in container.networks})
    return [
        {"Name": name, "Id": id_for(name), "Scope": "local", "Driver": "host" if name == "host" else "bridge"}
        for name in names
    ]


def _list_networks(view: ProjectView, call: Call) -> Reply:
    filters = call.filters(("driver", "id", "name", "scope"))
    selected = [
        network
        for network in _networks(view)
        if filters.matches_pattern("name", network["Name"])
        and filters.matches_prefix("id", network["Id"])
        and filters.matches_exactly("driver", network["Driver"])
        and filters.matches_exactly("scope", network["Scope"])
    ]
    return json_reply(selected)


def _inspect_network(view: ProjectView, call: Call) -> Reply:
    for network in _networks(view):
        if call.name in (network["Name"], network["Id"], network["Id"][:12]):
            endpoints = {
                one.id: {"Name": one.name, "IPv4Address": f"{address}/32"}
                for one in view.containers.values()
                if (address := one.networks.get(network["Name"]))
            }
            return json_reply(network | {"Containers": endpoints})
    raise NotFoundError(f"network {call.name} not found")


_ANSWERS: dict[str, Callable[[ProjectView, Call], Reply]] = {
    "/info": _information,
    "/events": lambda view, call: system.stream_events(call, view.events),
    "/containers/json": _list_containers,
    "/containers/{name}/json": lambda view, call: json_reply(view.get(call.name).details()),
    "/networks/?": _list_networks,
    "/networks/{name}": _inspect_network,
}
