"""Grants the inference server read access to the pull secrets of InferenceServices.

The server can edit an InferenceService, so only Secrets of a registry login's type are ever granted.
"""

import asyncio
from functools import partial
from typing import Final

from sextant._cluster.addons.inference.kserve.pullsecrets import TYPES, secret_names
from sextant._cluster.bundled.access import grant_reads
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS, ResourceType
from sextant._shared.kube.client.rest import RestClient

INFERENCE_SERVICES: Final = ResourceType("serving.kserve.io", "v1beta1", "inferenceservices", "InferenceService")
_USER: Final = "system:sextant:inference"
_RESYNC_SECONDS: Final = 30.0
"""Secrets and service accounts are read again after this time, which is cheaper than a cache of all of them."""


async def grant_model_access(client: RestClient) -> None:
    """Keep a Role and a RoleBinding for each InferenceService that has pull secrets, until cancelled."""
    informer = SharedInformer(client, INFERENCE_SERVICES)
    runner = Runner("inferenceservices-access", partial(_sync, client, informer), client.clock)
    runner.watch(informer)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(informer.run())
        tasks.create_task(runner.run())


async def _sync(client: RestClient, informer: SharedInformer, key: str) -> Result | None:
    if (service := informer.store.get(key)) is None:
        return None
    secrets = [
        await find(client, SECRETS, name, meta.namespace(service)) for name in await secret_names(client, service)
    ]
    logins = [("secrets", meta.name(secret)) for secret in secrets if secret and secret.get("type") in TYPES]
    await grant_reads(client, _USER, service, logins, "model-access")
    return Result(after=_RESYNC_SECONDS)
