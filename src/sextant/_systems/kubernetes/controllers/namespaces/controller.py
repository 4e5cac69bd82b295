"""The namespace controller: deletes the content, pods first, then removes the namespace's finalizer."""

import asyncio

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import APIResource, Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NAMESPACES, PODS, ResourceType
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.namespaces.report import DeletionReport, deletion_conditions

FINALIZER = "kubernetes"
# Pods mostly need much less than the grace they are given, and looking again costs one list.
LONGEST_WAIT_SECONDS = 3.0
# More than a page is deleted piece by piece: no request or reply grows with the namespace.
PAGE, AT_ONCE = 500, 16
BACKGROUND = DeleteOptions(propagation="Background")
METADATA = Selection(metadata_only=True)


class NamespaceController:
    """Deletes the content of terminating namespaces and finalizes them."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._discovery = Discovery(context.client)
        namespaces = context.informers.informer(NAMESPACES)
        self._namespaces = namespaces.store
        self.runner = Runner(
            "namespace", self.sync, polling(context.clock), concurrency=context.concurrency("namespace", 10)
        )
        self.runner.watch(
            namespaces, when=lambda _old, new: new is not None and bool(new["metadata"].get("deletionTimestamp"))
        )

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, name: str) -> Result | None:
        cached = self._namespaces.get(name)
        if cached is None or not cached["metadata"].get("deletionTimestamp"):
            return None
        if (namespace := await find(self._client, NAMESPACES, name)) is None:
            return None
        if namespace["metadata"]["uid"] != cached["metadata"]["uid"] or FINALIZER not in _finalizers(namespace):
            return None
        report = await self._delete_content(name)
        namespace = await self._write_status(namespace, report)
        if not report.is_done:
            self.runner.pace(name, report.remaining.total())
            return Result(after=min(max(1.0, report.estimate_seconds / 2), LONGEST_WAIT_SECONDS))
        await self._finalize(namespace)
        return None

    async def _delete_content(self, name: str) -> DeletionReport:
        report = DeletionReport()
        self._discovery.invalidate()
        mapper = await self._discovery.mapper()
        report.discovery_errors = dict(mapper.failed_groups)
        # Pods go before what protects them: network policies, secrets and quotas outlive the processes they are for.
        await self._delete_resource(name, PODS, {"deletecollection"}, report)
        if report.remaining or report.content_errors:
            return report
        for resource in mapper.preferred():
            if resource.type.namespaced and resource.type.plural != PODS.plural and _is_deletable(resource):
                await self._delete_resource(name, resource.type, set(resource.verbs), report)
        return report

    async def _delete_resource(
        self, name: str, resource: ResourceType, verbs: set[str], report: DeletionReport
    ) -> None:
        try:
            left = DeletionReport()
            has_deleted = False
            async for page in self._client.list_pages(resource, name, selection=METADATA, limit=PAGE):
                items = page.get("items") or []
                is_all = not left.remaining and not page["metadata"].get("continue")
                left.saw(f"{resource}.", items)
                # What is ending already is not asked again: of thousands of pods that would keep the server busy.
                names = [item["metadata"]["name"] for item in items if not item["metadata"].get("deletionTimestamp")]
                has_deleted |= bool(names)
                if names and is_all and "deletecollection" in verbs:
                    await self._client.delete_collection(resource, name, selection=METADATA, options=BACKGROUND)
                else:
                    await self._delete_each(resource, name, names)
            if not has_deleted:
                report.include(left)
                return
            async for page in self._client.list_pages(resource, name, selection=METADATA, limit=PAGE):
                report.saw(f"{resource}.", page.get("items") or [])
        except StatusError as exc:
            if exc.code not in {404, 405}:
                report.content_errors.append(f"{resource}: {exc}")

    async def _delete_each(self, resource: ResourceType, namespace: str, names: list[str]) -> None:
        for at in range(0, len(names), AT_ONCE):
            asked = (
                self._client.delete(resource, name, namespace, options=BACKGROUND) for name in names[at : at + AT_ONCE]
            )
            for result in await asyncio.gather(*asked, return_exceptions=True):
                if isinstance(result, BaseException) and not is_not_found(result):
                    raise result

    async def _write_status(self, namespace: JSONObject, report: DeletionReport) -> JSONObject:
        old = namespace.get("status") or {}
        found = deletion_conditions(old.get("conditions"), report, self._clock.now())
        status = {**old, "phase": "Terminating"} | ({"conditions": found} if found else {})
        if status == old:
            return namespace
        return await self._client.update_status(NAMESPACES, {**namespace, "status": status})

    async def _finalize(self, namespace: JSONObject) -> None:
        left = [name for name in _finalizers(namespace) if name != FINALIZER]
        body = {**namespace, "spec": {**(namespace.get("spec") or {}), "finalizers": left}}
        with suppress_status(404):
            await self._client.update(NAMESPACES, body, subresource="finalize")


def _finalizers(namespace: JSONObject) -> list[str]:
    return (namespace.get("spec") or {}).get("finalizers") or []


def _is_deletable(resource: APIResource) -> bool:
    return {"list", "delete"} <= resource.verbs
