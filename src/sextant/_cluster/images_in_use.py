"""Tells the cluster's registry which digests the cluster's objects name, so that it deletes none of those images.

The registry has no access to the API. Before it collects garbage it deletes the list, and waits for a new one.
"""

import asyncio
import logging
import re
from collections.abc import Mapping
from typing import Any

import orjson

from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient

_LOOK_SECONDS = 15.0
_REFERENCE = re.compile(rb"@(sha256:[0-9a-f]{64})")  # as in localhost:5000/shop@sha256:5f0c…
_WORKLOADS = (
    resources.PODS,
    ResourceType("", "v1", "podtemplates", "PodTemplate"),
    resources.REPLICATIONCONTROLLERS,
    resources.DEPLOYMENTS,
    resources.REPLICASETS,
    resources.STATEFULSETS,
    resources.DAEMONSETS,
    resources.CONTROLLERREVISIONS,
    resources.JOBS,
    resources.CRONJOBS,
)

logger = logging.getLogger("sextant.cluster")


async def answer_registry(layout: Layout, components: Mapping[str, Any]) -> None:
    """Write the list whenever the registry waits for it, in the control plane's process."""
    file = layout.digests_in_use
    client = None
    async for attempt in every(
        _LOOK_SECONDS,
        "list of images in use",
        SystemClock(),
        logger,
        complaint="the registry deletes no image until those in use are known",
    ):
        with attempt:
            if file.exists() or not file.parent.is_dir():
                continue
            client = client or client_for(components["apiserver"], "system:images-in-use", ("system:masters",))
            await asyncio.to_thread(write_atomic, file, "\n".join(sorted(await digests_in_use(client))))


async def digests_in_use(client: RestClient) -> set[str]:
    """Return the digests of the image references in all workloads, their earlier revisions, and custom objects."""
    digests: set[str] = set()
    for resource in (*_WORKLOADS, *await _custom_resources(client)):
        async for page in client.list_pages(resource):
            digests.update(digest.decode() for digest in _REFERENCE.findall(orjson.dumps(page)))
    return digests


async def _custom_resources(client: RestClient) -> list[ResourceType]:
    found = []
    async for page in client.list_pages(resources.CUSTOMRESOURCEDEFINITIONS, limit=10):
        for definition in page["items"] or ():
            spec = definition["spec"]
            if served := [version for version in spec["versions"] if version["served"]]:
                version = max(served, key=lambda version: version["storage"])  # it needs no conversion webhook
                found.append(
                    ResourceType(spec["group"], version["name"], spec["names"]["plural"], spec["names"]["kind"])
                )
    return found
