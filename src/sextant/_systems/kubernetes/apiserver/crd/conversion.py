"""Webhook conversion of custom resources between versions."""

import uuid
from collections.abc import Sequence
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._systems.kubernetes.apiserver.webhooks.calls import CallError, WebhookClient

_GROUP: Final = "apiextensions.k8s.io"
_KNOWN: Final = ("v1", "v1beta1")
_SECONDS: Final = 30
_FREE: Final = ("labels", "annotations")
"""The metadata fields that a conversion webhook may change."""


class WebhookConverter:
    """A Converter that calls a CRD's conversion webhook."""

    is_trivial = False

    def __init__(self, calls: WebhookClient, webhook: JSONObject, served: str, stored: str) -> None:
        self._calls = calls
        self._webhook = webhook
        self._served = served
        self._stored = stored

    async def to_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        return await self._convert(objects, self._stored)

    async def from_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        return await self._convert(objects, self._served)

    async def to_version(self, obj: JSONObject, api_version: str) -> JSONObject:
        return (await self._convert([obj], api_version))[0]

    async def _convert(self, objects: Sequence[JSONObject], wanted: str) -> list[JSONObject]:
        """Convert the objects to version ``wanted`` with a single webhook call.

        Raises:
            StatusError: 500, the webhook fails or returns other objects.

        """
        foreign = [obj for obj in objects if obj["apiVersion"] != wanted]
        if not foreign:
            return list(objects)
        try:
            converted = iter(await self._ask(foreign, wanted))
        except CallError as error:
            shown = f"{foreign[0]['apiVersion']}, Kind={foreign[0].get('kind', '')}"
            raise status.internal(f"conversion webhook for {shown} failed: {error}") from error
        return [obj if obj["apiVersion"] == wanted else next(converted) for obj in objects]

    async def _ask(self, objects: list[JSONObject], wanted: str) -> list[JSONObject]:
        versions = self._webhook.get("conversionReviewVersions") or []
        version = next((version for version in versions if version in _KNOWN), None)
        if version is None:
            raise CallError(f"unrecognized conversion review versions: {versions}")
        uid = str(uuid.uuid4())
        request = {"uid": uid, "desiredAPIVersion": wanted, "objects": objects}
        review = {"kind": "ConversionReview", "apiVersion": f"{_GROUP}/{version}", "request": request}
        answer = await self._calls.ask(self._webhook["clientConfig"], review, _SECONDS)
        response = answer.get("response")
        if not isinstance(response, dict):
            raise CallError("no response provided")
        if version == "v1" and response.get("uid") != uid:
            raise CallError(f'expected response.uid="{uid}", got "{response.get("uid", "")}"')
        result = response.get("result") or {}
        if result.get("status") != "Success":
            shown = f"response.result.status was '{result.get('status', '')}', not 'Success'"
            raise CallError(str(result.get("message") or shown))
        found = response.get("convertedObjects") or []
        if len(found) != len(objects):
            raise CallError(f"returned {len(found)} objects, expected {len(objects)}")
        return [_checked(before, after, wanted) for before, after in zip(objects, found, strict=True)]


def _checked(before: JSONObject, after: Any, wanted: str) -> JSONObject:
    """Validate the object ``after`` that a conversion webhook returned for ``before``, and return it.

    Its apiVersion must be ``wanted``. Its metadata is restored from ``before``, since the webhook may change only
    labels and annotations.
    """
    if not isinstance(after, dict) or after.get("apiVersion") != wanted:
        found = after.get("apiVersion", "") if isinstance(after, dict) else ""
        raise CallError(f"returned invalid object: invalid groupVersion (expected {wanted}, received {found})")
    metadata = after.get("metadata")
    if not isinstance(metadata, dict):
        raise CallError("returned invalid metadata: missing metadata in converted object")
    former = before.get("metadata") or {}
    if after.get("kind") != before.get("kind"):
        raise CallError(
            f"returned invalid object: must have the same kind: {before.get('kind')} != {after.get('kind')}"
        )
    for name, shown in (("name", "name"), ("namespace", "namespace"), ("uid", "UID")):
        if (former.get(name) or "") != (metadata.get(name) or ""):
            raise CallError(f"returned invalid object: must have the same {shown}")
    kept = {name: value for name, value in former.items() if name not in _FREE}
    return {**after, "metadata": kept | {name: metadata[name] for name in _FREE if metadata.get(name)}}
