"""Keeps an operator's CRDs and admission webhooks at what all of its replicas can serve, through any rollout.

Helm and kubectl apply all objects at once, while pods are replaced one by one. So a chart leaves the order to the
replicas, which follow two rules:

- Before a replica becomes ready, it withdraws the versions that it does not serve, stands in for the webhooks, and adds
  its new fields, as optional ones, to the versions that remain.
- It publishes its own versions and webhooks only when every pod is of its revision.

A rollback is a rollout like any other. One that never gets a running pod changes nothing, and none drops a field.
"""

import asyncio
import hashlib
import logging
from datetime import datetime

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.controller import withdrawal
from sextant._shared.kube.client.controller.deployment import Blueprint
from sextant._shared.kube.client.controller.live_definitions import with_fields_of
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS
from sextant._shared.kube.client.controller.webhooks.server import WebhookOptions, WebhookServer
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CLUSTERROLES, CUSTOMRESOURCEDEFINITIONS, PODS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.shipping.program import NAME_LABEL

WAITING_SECONDS = 1.0
"""How often a replica looks whether the rollout has ended."""
REPAIR_SECONDS = 10.0
logger = logging.getLogger("sextant.operator")


class Staging:
    """A component that withdraws when it starts, and publishes as soon as it may.

    ``server`` must have started if the operator has webhooks.
    """

    def __init__(
        self, blueprint: Blueprint, client: RestClient, options: WebhookOptions, server: WebhookServer
    ) -> None:
        self._blueprint = blueprint
        self._client = client
        self._options = options
        self._server = server
        self._written: dict[tuple[str, str], tuple[str, int]] = {}
        """By kind and name, the UID and generation that each object had after this replica's last write."""
        self._is_published = False
        self.is_defined = asyncio.Event()
        """Set once the cluster has this release's CRDs. Before, a reconciler could miss a version or a default."""

    async def start(self, host: Host) -> None:
        await withdrawal.withdraw(self._client, self._blueprint, self._server)
        await self._publish_if_alone()
        if not self._is_published:
            logger.info("new CRD versions and webhooks wait until the pods of other revisions are gone")
            await self._add_fields()
            await withdrawal.settle(self._client)  # also for what another new replica has changed just now
        host.spawn(self._follow(), name="staging")

    async def stop(self) -> None:
        """Leave all in place for the other replicas."""

    async def _add_fields(self) -> None:
        """Have the live versions store this release's new fields: a rollout counts as done before old pods are gone."""
        for definition in self._blueprint.definitions():
            live = await find(self._client, CUSTOMRESOURCEDEFINITIONS, meta.name(definition))
            if live and (extended := with_fields_of(live, definition)) != live:
                await self._client.update(CUSTOMRESOURCEDEFINITIONS, extended)
                logger.info("added this release's new fields to %s", meta.name(live))

    async def _follow(self) -> None:
        def pause() -> float:
            return REPAIR_SECONDS if self._is_published else WAITING_SECONDS

        async for attempt in every(pause, "publishing CRDs and webhooks", self._client.clock, logger):
            with attempt:
                await self._publish_if_alone()

    async def _publish_if_alone(self) -> None:
        if await self._revisions() == {self._options.revision}:
            await self._publish()
            self._is_published = True
            self.is_defined.set()
        elif not self.is_defined.is_set() and await self._has_own_definitions():
            self.is_defined.set()

    async def _revisions(self) -> set[str]:
        """Return the revisions of the operator's pods that run, or may yet."""
        name = self._blueprint.name
        selection = Selection(labels=f"{NAME_LABEL}={name}", fields=f"spec.serviceAccountName={name}")
        pods = await self._client.list(PODS, self._options.namespace, selection=selection)
        now = self._client.clock.now()
        labels = [pod["metadata"]["labels"] for pod in pods.get("items") or () if not _has_ended(pod, now)]
        return {one["pod-template-hash"] for one in labels if "pod-template-hash" in one}

    async def _has_own_definitions(self) -> bool:
        for definition in self._blueprint.definitions():
            live = await find(self._client, CUSTOMRESOURCEDEFINITIONS, meta.name(definition))
            annotations = (live["metadata"].get("annotations") or {}) if live else {}
            if annotations.get(withdrawal.DIGEST_ANNOTATION) != _digest(definition):
                return False
        return True

    async def _publish(self) -> None:
        """Write versions before the webhooks that name them, and a new kind after, so that no object slips through."""
        missing = []
        for definition in self._blueprint.definitions():
            wanted = self._blueprint.webhooks.with_conversion(definition, self._server.target)
            annotations = {withdrawal.DIGEST_ANNOTATION: _digest(definition)}
            wanted = wanted | {"metadata": wanted["metadata"] | {"annotations": annotations}}
            if live := await find(self._client, CUSTOMRESOURCEDEFINITIONS, meta.name(definition)):
                await self._write(CUSTOMRESOURCEDEFINITIONS, with_fields_of(wanted, live), live)
            else:
                missing.append(wanted)
        await self._publish_webhooks()
        for wanted in missing:
            await self._write(CUSTOMRESOURCEDEFINITIONS, wanted, None)

    async def _publish_webhooks(self) -> None:
        """Write the admission configurations. They belong to a ClusterRole of the release, and are deleted with it."""
        name = self._blueprint.name
        configurations = self._blueprint.webhooks.configurations(self._server.target, self._blueprint.watched_namespace)
        wanted = {configuration["kind"]: configuration for configuration in configurations}
        for kind, resource in CONFIGURATIONS.items():
            live = await find(self._client, resource, name)
            if kind not in wanted:
                if live:
                    with suppress_status(404):
                        await self._client.delete(resource, name)
            elif not self._is_as_written(resource, live):
                role = await self._client.get(CLUSTERROLES, self._blueprint.staging_role)
                owner = {"apiVersion": CLUSTERROLES.api_version, "kind": CLUSTERROLES.kind}
                owner |= {"name": meta.name(role), "uid": meta.uid(role)}
                metadata = {"name": name, "ownerReferences": [owner]}
                await self._write(resource, wanted[kind] | {"metadata": metadata}, live)

    async def _write(self, resource: ResourceType, wanted: JSONObject, live: JSONObject | None) -> None:
        """Create an object, or replace its contents whoever wrote them, and give the API servers time to see that."""
        if self._is_as_written(resource, live):
            return
        if live is None:  # RBAC can limit this request to one name, unlike a POST
            written = await self._client.apply(resource, wanted, field_manager=self._blueprint.name)
        else:
            annotations = (live["metadata"].get("annotations") or {}) | wanted["metadata"].get("annotations", {})
            metadata = live["metadata"] | wanted["metadata"] | {"annotations": annotations}
            written = await self._client.update(resource, live | wanted | {"metadata": metadata})
        self._written[resource.kind, meta.name(written)] = _edition(written)
        if live is None or _edition(written) != _edition(live):
            logger.info("published %s %s", resource.kind, meta.name(written))
            await withdrawal.settle(self._client)

    def _is_as_written(self, resource: ResourceType, live: JSONObject | None) -> bool:
        return live is not None and self._written.get((resource.kind, meta.name(live))) == _edition(live)


def _edition(obj: JSONObject) -> tuple[str, int]:
    return meta.uid(obj), obj["metadata"].get("generation", 0)


def _digest(definition: JSONObject) -> str:
    return hashlib.sha256(orjson.dumps(definition["spec"], option=orjson.OPT_SORT_KEYS)).hexdigest()[:16]


def _has_ended(pod: JSONObject, now: float) -> bool:
    """Whether a pod has finished, or is past the deadline of its deletion, as it may be for long on a lost node."""
    deadline = pod["metadata"].get("deletionTimestamp")
    if deadline and datetime.fromisoformat(deadline).timestamp() < now:
        return True
    return (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
