"""Routes that only Sextant's own commands call."""

import asyncio

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import WORKLOAD_TYPES
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.project_names import PROJECT_LABEL
from sextant._shared.wire.http.messages import Response
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.containers.states import encode_state

ROUTES = Routes()


@ROUTES.on("GET", "/sextant/workloads")
async def list_workloads(call: Call) -> Response:
    """Name the Kubernetes workloads of a ``project`` in a ``namespace``, as in ``deployment/db``.

    The engine's open connection answers sooner than a new client could.
    """
    client, namespace = call.engine.daemon.client, call.text("namespace")
    selection = Selection(labels=f"{PROJECT_LABEL}={call.text('project')}")
    lists = await asyncio.gather(*(client.list(one, namespace, selection=selection) for one in WORKLOAD_TYPES.values()))
    names = []
    for kind, listed in zip(WORKLOAD_TYPES, lists, strict=True):
        names += [f"{kind.lower()}/{meta.name(workload)}" for workload in listed["items"] or ()]
    return json_reply(names)


@ROUTES.on("GET", "/sextant/services")
async def list_services(call: Call) -> Response:
    """Name the Kubernetes Services of a ``project`` in a ``namespace``."""
    selection = Selection(labels=f"{PROJECT_LABEL}={call.text('project')}")
    listed = await call.engine.daemon.client.list(SERVICES, call.text("namespace"), selection=selection)
    return json_reply([meta.name(service) for service in listed["items"] or ()])


@ROUTES.on("GET", "/sextant/hindered")
async def list_hindered(call: Call) -> Response:
    """Return the ``ContainerState`` of each container that retries a failed restart, or awaits a port's address."""
    networks, states = call.engine.networks, []
    for container in call.engine.store.all():
        is_retrying = container.state.status == "restarting" and container.state.error
        if is_retrying or networks.awaited_addresses(container):
            states.append(orjson.loads(encode_state(container, networks)))
    return json_reply(states)
