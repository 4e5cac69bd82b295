"""The Jobs of ``manifests/`` that delete themselves, and have been started. Their absence is no damage to repair."""

from typing import Final

from sextant._cluster.site_folder.inventory import NAMESPACE, ObjectId
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient

_NAME: Final = "sextant-started-jobs.v1"


def deletes_itself(key: ObjectId, obj: JSONObject) -> bool:
    spec = obj.get("spec")
    return _is_job(key) and isinstance(spec, dict) and spec.get("ttlSecondsAfterFinished") is not None


class StartedJobs:
    """The digest with which each such Job was last applied, in a ConfigMap that all control planes share."""

    def __init__(self, client: RestClient) -> None:
        self._client = client

    async def has(self, key: ObjectId, digest: str) -> bool:
        record = await find(self._client, CONFIGMAPS, _NAME, NAMESPACE) or {}
        return (record.get("data") or {}).get(_field(key)) == digest

    async def add(self, key: ObjectId, digest: str) -> None:
        with suppress_status(409):
            await self._client.create(CONFIGMAPS, {"metadata": {"name": _NAME}}, NAMESPACE)
        await self._client.patch(CONFIGMAPS, _NAME, {"data": {_field(key): digest}}, NAMESPACE)

    async def discard(self, key: ObjectId) -> None:
        if _is_job(key):
            with suppress_status(404):
                await self._client.patch(CONFIGMAPS, _NAME, {"data": {_field(key): None}}, NAMESPACE)


def _is_job(key: ObjectId) -> bool:
    return (key.group, key.kind) == ("batch", "Job")


def _field(key: ObjectId) -> str:
    return f"{key.namespace}.{key.name}"
