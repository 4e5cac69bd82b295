"""Deletes single services of a project, and tells which volume claims are theirs."""

import re
from collections.abc import Collection, Iterable

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.apply.pruning import delete_object, release_claims
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.projects import WORKLOAD_TYPES, stop_service
from sextant._shared.kube.client.resources import (
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    SERVICES,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.projects import ONE_OFF_LABEL, PROJECT_LABEL, ProjectService
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.labels import served_workload
from sextant._tools.project.deploying.shared_claims import is_lent
from sextant._tools.project.errors import DevError
from sextant._tools.project.workloads.volumes import claims_of, object_name

_COLLECTION_SECONDS = 120


def anonymous_claims(definition: Definition, services: Iterable[str], among: Iterable[str]) -> set[str]:
    prefixes = {object_name(f"{definition.name}-{service}") for service in services}
    named = {object_name(volume["name"]) for volume in definition.model.document.get("volumes", {}).values()}
    matches = (re.fullmatch(r"(.+)-[0-9a-f]{6}", name) for name in among)
    return {match[0] for match in matches if match and match[1] in prefixes} - named


def named_claims(definition: Definition, services: Collection[str]) -> dict[str, str]:
    """Return Compose's names of the named volumes of ``services`` that are not external, by their claims' names."""
    mounts = (mount for service in services for mount in definition.services[service].get("volumes", ()))
    keys = [mount["source"] for mount in mounts if mount["type"] == "volume" and mount.get("source")]
    if definition.services.keys() <= set(services):  # with --all-resources, the document has unused volumes too
        keys = list(definition.model.document.get("volumes", ()))
    volumes = (definition.model.document["volumes"][key] for key in keys)
    return {object_name(volume["name"]): volume["name"] for volume in volumes if not volume.get("external")}


class Remover:
    """Deletes objects that have a project's label, and returns once they are gone."""

    def __init__(self, client: RestClient, project: str, namespace: str) -> None:
        self._client = client
        self._namespace = namespace
        self._selection = Selection(labels=f"{PROJECT_LABEL}={project},!{ONE_OFF_LABEL}")

    async def own(self, resource: ResourceType) -> list[JSONObject]:
        return (await self._client.list(resource, self._namespace, selection=self._selection))["items"] or []

    async def delete(self, resource: ResourceType, obj: JSONObject) -> None:
        await delete_object(self._client, resource, meta.name(obj), self._namespace)
        await wait_until_gone(self._client, resource, obj)

    async def delete_workload(self, service: ProjectService, grace_seconds: int | None) -> None:
        """Stop a service and delete its workload. Its pods, in which nothing runs any more, follow a little later."""
        resource = WORKLOAD_TYPES[service.workload["kind"]]
        await stop_service(self._client, service, grace_seconds)
        await release_claims(self._client, resource, service.workload["metadata"])
        await self.delete(resource, service.workload)

    async def wait_until_collected(self, service: ProjectService) -> None:
        pods = {meta.uid(replica.pod) for replica in service.replicas}
        patience = Patience(self._client.clock, _COLLECTION_SECONDS)
        while not pods.isdisjoint(map(meta.uid, await self.own(PODS))):  # deleted sooner, they would be replaced
            await patience.sleep_or_raise(DevError(f"the pods of {service.name} have not been removed in time"))

    async def remove_addresses(self, workloads: Collection[str], keep: Collection[str] = ()) -> None:
        """Delete the Services of ``workloads``, and with them their ports at localhost."""
        for obj in await self.own(SERVICES):
            if served_workload(obj) in workloads and meta.name(obj) not in keep:
                await self.delete(SERVICES, obj)

    async def remove_claim(self, claim: JSONObject) -> bool:
        """Delete a claim and return True, unless a pod of any project still mounts it."""
        pods = (await self._client.list(PODS, self._namespace))["items"] or ()
        if any(meta.name(claim) in claims_of(pod) for pod in pods):
            return False
        if (uid := claim["metadata"].get("uid")) and await is_lent(self._client, uid):
            return False
        await self.delete(PERSISTENTVOLUMECLAIMS, claim)
        return True

    async def wait_until_reclaimed(self, claim: JSONObject) -> None:
        """Wait until a deleted claim's data is gone, unless its volume retains it. Raise ``DevError`` if it stays."""
        name = claim["spec"].get("volumeName")
        patience = Patience(self._client.clock, _COLLECTION_SECONDS)
        while name and (volume := await find(self._client, PERSISTENTVOLUMES, name, "")):
            if volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete":
                return
            await patience.sleep_or_raise(DevError(f"the data is not deleted yet: see 'sextant describe pv {name}'"))
