"""Routes that only ``sextant compose`` calls. The engine's open connection answers sooner than a new client could."""

import asyncio

from sextant._docker.api.calls import Call, Routes, json_reply
from sextant.api._project_names import PROJECT_LABEL
from sextant.apimachinery import meta
from sextant.client._projects import WORKLOAD_TYPES
from sextant.client.rest import Selection
from sextant.wire.http.messages import Response

ROUTES = Routes()


@ROUTES.on("GET", "/sextant/workloads")
async def list_workloads(call: Call) -> Response:
    """Name the Kubernetes workloads of a ``project`` in a ``namespace``, as in ``deployment/db``."""
    client, namespace = call.engine.daemon.client, call.text("namespace")
    selection = Selection(labels=f"{PROJECT_LABEL}={call.text('project')}")
    lists = await asyncio.gather(*(client.list(one, namespace, selection=selection) for one in WORKLOAD_TYPES.values()))
    names = []
    for kind, listed in zip(WORKLOAD_TYPES, lists, strict=True):
        names += [f"{kind.lower()}/{meta.name(workload)}" for workload in listed["items"] or ()]
    return json_reply(names)
