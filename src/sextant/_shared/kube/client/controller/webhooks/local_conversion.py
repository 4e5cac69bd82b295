"""Lends the conversion of an operator's definitions to a local run.

Afterwards they point to the operator's Service, so that its manifests can be applied. Until then conversion fails;
the strategy ``None`` would instead serve unconverted objects, and drop their fields at the next write.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.webhooks.configuration import Webhooks
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, SERVICES
from sextant._shared.kube.client.rest import RestClient


@asynccontextmanager
async def local_conversion(client: RestClient, webhooks: Webhooks, target: JSONObject) -> AsyncIterator[None]:
    """Let the block apply definitions that convert at the clientConfig ``target``, which has a URL."""
    url = f"{target['url']}/convert"
    default = webhooks.in_cluster("default")["service"] | {"path": "/convert"}
    services = dict.fromkeys(webhooks.converted, default)
    try:
        for name in webhooks.converted:
            if service := (await _client_config(client, name)).get("service"):
                if await find(client, SERVICES, service["name"], service["namespace"]):
                    raise SextantError(
                        f"a deployment in {service['namespace']} converts {name}: give --no-install-crds"
                    )
                services[name] = service
                await _redirect(client, name, target | {"url": url, "service": None})
        yield
    finally:
        for name, service in services.items():
            if (await _client_config(client, name)).get("url") == url:
                await _redirect(client, name, {"url": None, "caBundle": None, "service": service})


async def _client_config(client: RestClient, name: str) -> JSONObject:
    found = await find(client, CUSTOMRESOURCEDEFINITIONS, name) or {}
    for key in ("spec", "conversion", "webhook", "clientConfig"):
        found = found.get(key) or {}
    return found


async def _redirect(client: RestClient, name: str, changes: JSONObject) -> None:
    await client.patch(
        CUSTOMRESOURCEDEFINITIONS, name, {"spec": {"conversion": {"webhook": {"clientConfig": changes}}}}
    )
