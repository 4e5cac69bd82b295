"""Defining the kinds of Sextant's own controllers, which give way to the CRDs that a user installs."""

from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.rest import RestClient


async def offer_definitions(client: RestClient, definitions: Sequence[JSONObject], field_manager: str) -> None:
    """Install or update CRDs, apart from those that another has written or that the server serves as fallbacks."""
    served = {resource.type.group_resource for resource in await Discovery(client).mapper()}
    needed = []
    for definition in definitions:
        name = meta.name(definition)
        stored = await find(client, CUSTOMRESOURCEDEFINITIONS, name)
        if name not in served if stored is None else meta.field_managers(stored, "spec") <= {field_manager}:
            needed.append(definition)
    await install_definitions(client, needed, field_manager)


class BundledOperator(Operator):
    """An operator whose CRDs never replace others of the same name."""

    async def install(self, client: RestClient) -> None:
        await offer_definitions(client, self.manifests(), self.name)
