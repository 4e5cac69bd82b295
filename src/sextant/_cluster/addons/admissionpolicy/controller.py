"""Loads each policy's module and registers its webhook."""

from typing import Any

from sextant._cluster.addons.admissionpolicy import program, wapc
from sextant._cluster.addons.admissionpolicy.capabilities import Capabilities
from sextant._cluster.addons.admissionpolicy.evaluator import Evaluator
from sextant._cluster.addons.admissionpolicy.kinds import (
    MANAGER,
    AdmissionPolicy,
    ClusterAdmissionPolicy,
    ClusterSpec,
    Policy,
    unique_name,
    webhook_configuration,
)
from sextant._cluster.addons.admissionpolicy.webhook import Webhook
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.controller.bundled import BundledOperator
from sextant._shared.kube.client.controller.reconciliation import Context
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wasm.loading import load_module

_RESYNC_SECONDS = 60.0
"""How soon an active policy's webhook is restored after it was changed or deleted."""
_CONFIGURATIONS = {
    is_mutating: ResourceType(
        group="admissionregistration.k8s.io", version="v1", plural=f"{kind.lower()}s", kind=kind, namespaced=False
    )
    for is_mutating, kind in ((True, "MutatingWebhookConfiguration"), (False, "ValidatingWebhookConfiguration"))
}


class PolicyController:
    """The policy controller.

    A policy is active once its settings validate; a failed update keeps the previous version.
    """

    def __init__(self, client: RestClient, webhook: Webhook, image_policy: str, *, leader_elect: bool = False) -> None:
        self._client = client
        self._webhook = webhook
        self._image_policy = image_policy
        self.operator = BundledOperator(MANAGER, client, leader_elect=leader_elect)
        kinds: tuple[type[Any], ...] = (AdmissionPolicy, ClusterAdmissionPolicy)
        for kind in kinds:
            register = self.operator.reconciler(
                kind, concurrency=2, finalizer="kubewarden.io/finalizer", cleanup=self._remove, every=_RESYNC_SECONDS
            )
            register(self._reconcile)

    async def _reconcile(self, policy: Policy, ctx: Context[Any]) -> None:
        name, is_mutating = unique_name(policy), policy.spec.mutating
        try:
            self._webhook.evaluators[name] = await self._evaluator(policy)
            wanted = webhook_configuration(policy, self._webhook.url, self._webhook.ca_bundle)
            await self._client.apply(_CONFIGURATIONS[is_mutating], wanted, field_manager=MANAGER, force=True)
        except SextantError as error:
            ctx.status.policy_status = "pending"
            ctx.conditions.set("PolicyActive", False, "PolicyNotLoaded", str(error)[:4096])
            raise
        await ctx.delete(_CONFIGURATIONS[not is_mutating], name, "")
        ctx.status.policy_status, ctx.status.mode = "active", policy.spec.mode
        ctx.conditions.set("PolicyActive", True, "PolicyActive", "The policy webhook has been created")

    async def _evaluator(self, policy: Policy) -> Evaluator:
        name, spec = unique_name(policy), policy.spec
        present = self._webhook.evaluators.get(name)
        if present and present.spec == spec:
            return present
        if present and present.spec.module == spec.module:
            module = present.module
        else:
            location = spec.module if "://" in spec.module else f"registry://{spec.module}"
            egress = egress_policy(self._client)
            module = await load_module(
                location, {**wapc.HOST, **program.HOST}, self._image_policy, egress=egress if policy.namespace else None
            )
        readable = spec.context_aware_resources if isinstance(spec, ClusterSpec) else []
        evaluator = Evaluator(name, spec, module, Capabilities(self._client, readable), self._client.clock)
        await evaluator.check_settings()
        return evaluator

    async def _remove(self, policy: Policy, ctx: Context[Any]) -> None:
        for resource in _CONFIGURATIONS.values():
            await ctx.delete(resource, unique_name(policy), "")
        self._webhook.evaluators.pop(unique_name(policy), None)
