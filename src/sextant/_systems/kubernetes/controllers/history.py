"""ControllerRevision history: the numbered pod templates of a DaemonSet or StatefulSet.

Upstream counterpart: ``pkg/controller/history``.
"""

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, controller_of, labels
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.resources import CONTROLLERREVISIONS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.defaults import is_same_template
from sextant._systems.kubernetes.controllers.deployment.revisions import template_hash
from sextant._systems.kubernetes.controllers.ownership import (
    CONTROLLER_INDEX,
    ControllerRefManager,
    by_controller,
    candidates,
    controller_reference,
)
from sextant._systems.kubernetes.controllers.selectors import selector_of

type Revisions = list[JSONObject]

HASH_LABEL = "controller-revision-hash"
# What upstream calls the hash on the revisions of stateful sets, whose pods carry the revision's whole name.
REVISION_HASH_LABEL = "controller.kubernetes.io/hash"


def snapshot(owner: JSONObject) -> JSONObject:
    """Return a revision's data: a patch that restores the owner's pod template."""
    data = {"spec": {"template": {**owner["spec"]["template"], "$patch": "replace"}}}
    # Other programs compare the bytes with what Go writes, which sorts all keys.
    ordered: JSONObject = orjson.loads(orjson.dumps(data, option=orjson.OPT_SORT_KEYS))
    return ordered


def template_of(revision: JSONObject) -> JSONObject:
    """Return the pod template stored in a ControllerRevision."""
    template = revision["data"]["spec"]["template"]
    return {key: value for key, value in template.items() if key != "$patch"}


def matching(revisions: Revisions, data: JSONObject) -> JSONObject | None:
    """Find the newest revision whose pod template equals the one in ``data``."""
    wanted = data["spec"]["template"]
    for revision in reversed(in_order(revisions)):
        if is_same_template(((revision.get("data") or {}).get("spec") or {}).get("template") or {}, wanted):
            return revision
    return None


def in_order(revisions: Revisions) -> Revisions:
    return sorted(revisions, key=lambda one: (one["revision"], one["metadata"]["name"]))


def hash_of(revision: JSONObject) -> str:
    found = labels(revision)
    return found.get(REVISION_HASH_LABEL) or found.get(HASH_LABEL, "")


def to_clean_up(revisions: Revisions, used: set[str], limit: int) -> Revisions:
    """Return the ControllerRevisions to delete: the unused ones beyond the history ``limit``, oldest first.

    ``used`` holds the hashes or names of the revisions that are still in use.
    """
    idle = [
        revision for revision in in_order(revisions) if not {hash_of(revision), revision["metadata"]["name"]} & used
    ]
    return idle[: max(0, len(idle) - limit)]


class ControllerHistory:
    """Manages the ControllerRevisions of the owners of one kind."""

    def __init__(self, client: RestClient, owners: ResourceType, store: Indexer, hash_label: str = HASH_LABEL) -> None:
        self._hash_label = hash_label
        self._client = client
        self._owners = owners
        self._store = store
        self._ref_manager = ControllerRefManager(client, owners, CONTROLLERREVISIONS)
        store.add_index(CONTROLLER_INDEX, by_controller)

    def of(self, owner: JSONObject) -> Revisions:
        return self._store.by_index(CONTROLLER_INDEX, owner["metadata"]["uid"])

    async def current(self, owner: JSONObject) -> JSONObject:
        """Return the ControllerRevision of the owner's current pod template, creating it if necessary.

        It is given the highest revision number.
        """
        known = self.of(owner) + await self._adopt(owner)
        data = snapshot(owner)
        newest = max((revision["revision"] for revision in known), default=0)
        found = matching(known, data)
        if found is None:
            return await self._create(owner, data, newest + 1)
        if found["revision"] < newest:
            return await self._client.update(CONTROLLERREVISIONS, {**found, "revision": newest + 1})
        return found

    async def clean_up(self, owner: JSONObject, used: set[str]) -> None:
        limit = owner["spec"].get("revisionHistoryLimit", 10)
        for revision in to_clean_up(self.of(owner), used, limit):
            with suppress_status(404):
                await self._client.delete(
                    CONTROLLERREVISIONS, revision["metadata"]["name"], revision["metadata"]["namespace"]
                )

    async def _adopt(self, owner: JSONObject) -> Revisions:
        """Adopt the orphaned ControllerRevisions that match the owner, so that ``rollout undo`` finds them."""
        selector = selector_of(owner)
        orphans = [revision for revision in candidates(self._store, owner, selector) if controller_of(revision) is None]
        return await self._ref_manager.claim(owner, selector, orphans)

    async def _create(self, owner: JSONObject, data: JSONObject, number: int) -> JSONObject:
        metadata = owner["metadata"]
        for collisions in range(10):
            digest = template_hash(owner["spec"]["template"], collisions)
            name = f"{metadata['name']}-{digest}"
            revision = {
                "metadata": {
                    "name": name,
                    "namespace": metadata["namespace"],
                    "labels": {**(labels(owner)), **_template_labels(owner), self._hash_label: digest},
                    # ``kubectl rollout history`` reads the cause of a change here.
                    "annotations": dict(annotations(owner)),
                    "ownerReferences": [controller_reference(owner, self._owners)],
                },
                "data": data,
                "revision": number,
            }
            with suppress_status("AlreadyExists"):
                return await self._client.create(CONTROLLERREVISIONS, revision)
            existing = await self._client.get(CONTROLLERREVISIONS, name, metadata["namespace"])
            if existing["data"] == data:
                return existing
        raise RuntimeError(f"no free revision name for {self._owners} {metadata['name']!r} after 10 attempts")


def _template_labels(owner: JSONObject) -> dict[str, str]:
    return (owner["spec"]["template"].get("metadata") or {}).get("labels") or {}
