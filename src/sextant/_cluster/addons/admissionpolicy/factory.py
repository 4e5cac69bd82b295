"""The factory of the policy server."""

from typing import Annotated

from msgspec import Meta, Struct

from sextant._cluster.addons.admissionpolicy.controller import PolicyController
from sextant._cluster.addons.admissionpolicy.webhook import Webhook
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wasm.engine import engine


class PoliciesConfig(Struct, frozen=True, forbid_unknown_fields=True):
    image_policy: Annotated[
        ReadPath[str], Meta(description="A file of ClusterImagePolicies that every module must pass.")
    ] = ""
    leader_elect: Annotated[
        bool, Meta(description="Load policies only while holding the Lease kube-system/sextant-policies.")
    ] = False
    webhook_address: Annotated[
        str, Meta(description="The IP address of this machine at which API servers call the webhook.")
    ] = "127.0.0.1"


class PolicyServer:
    def __init__(self, client: RestClient, config: PoliciesConfig) -> None:
        self._webhook = Webhook(config.webhook_address)
        self._policies = PolicyController(client, self._webhook, config.image_policy, leader_elect=config.leader_elect)

    async def start(self, host: Host) -> None:
        engine()  # without its library the server would be ready, and could enforce nothing
        try:
            await self._webhook.start(host)
            await self._policies.operator.start(host)
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        await self._policies.operator.stop()
        await self._webhook.stop()


def create(config: PoliciesConfig, requires: Deps) -> PolicyServer:
    """Enforces Kubewarden's admission policies, which are WebAssembly modules."""
    return PolicyServer(client_for(requires["apiserver"], "system:policies", ("system:masters",)), config)


FACTORY = Factory("system", "policies", PoliciesConfig, create, ("apiserver",))
