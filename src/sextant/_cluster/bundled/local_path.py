"""Provides k3s's StorageClass ``local-path`` once a claim waits for it, as a copy of the bundled class.

It is not there from the start: Rancher's provisioner installs a class of that name, and could not change its fields.
"""

import asyncio
from functools import partial
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, STORAGECLASSES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.bootstrap import storage_classes
from sextant._shared.kube.kinds.defaultclass import storage_class_of

LOCAL_PATH: Final = "local-path"


async def provide_local_path(client: RestClient) -> None:
    """Follow the claims until cancelled."""
    claims = SharedInformer(client, PERSISTENTVOLUMECLAIMS)
    runner = Runner("local-path-class", partial(_create_class, client), client.clock)
    runner.watch(claims, when=lambda _old, new: new is not None and _awaits_class(new))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(claims.run())
        tasks.create_task(runner.run())


def _awaits_class(claim: JSONObject) -> bool:
    return storage_class_of(claim) == LOCAL_PATH and not claim["spec"].get("volumeName")


async def _create_class(client: RestClient, _claim_key: str) -> None:
    (bundled,) = storage_classes()
    listed = await client.list(STORAGECLASSES)
    provisioners = {meta.name(storage_class): storage_class["provisioner"] for storage_class in listed["items"]}
    if LOCAL_PATH not in provisioners and provisioners.get(meta.name(bundled)) == bundled["provisioner"]:
        with suppress_status("AlreadyExists"):
            await client.create(STORAGECLASSES, {**bundled, "metadata": {"name": LOCAL_PATH}})
