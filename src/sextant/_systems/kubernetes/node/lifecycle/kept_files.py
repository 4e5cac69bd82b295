"""Lets the files of a pod with ``KEEP_FILES`` outlast it, as Docker never evicts. See docs/format/node.md.

The files are writable layers and anonymous volumes. One pod at a time is their *holder*. Pods that replace each other
form a *lineage*, and a new one inherits from a holder of its lineage that has ended.

The runtime keeps a layer, and its image, while any container has it. So an ended holder's stopped sandbox stays until
an heir has containers of its own. The record is written before the first start, as an eviction may find the disk full.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import msgspec

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir, write_atomic
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NAMESPACES, PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import (
    FILES_LINEAGE,
    FILES_LINGER,
    FILES_OF,
    FILL_VOLUMES,
    KEEP_FILES,
    annotation,
    listed_names,
)
from sextant._shared.kube.kinds.projects import REVISION_ANNOTATION
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.volumes.layout import EMPTY_DIR, PodLayout

SWEEP_SECONDS = 60.0
UNWANTED_SWEEPS = 10
"""For so many sweeps in a row, files wait for a lineage that has no pod."""
MAX_OVER_LIMIT = 3
"""With so many holders over their storage limit, a lineage starts no pod. Endless evictions would fill the disk."""
_RECORD = "record.json"
_METADATA = ("name", "namespace", "uid", "creationTimestamp", "labels", "annotations", "ownerReferences")

logger = logging.getLogger("sextant.node.pod")


class UncopiedFilesError(SextantError):
    """A pod may not start until its predecessors' files are discarded."""


class _Record(msgspec.Struct, frozen=True):
    version: Literal[1]
    origin: str
    """The UID of the first holder, which names the layers and the record's directory."""
    holder: JSONObject
    former: tuple[str, ...] = ()
    """The UIDs of the earlier holders whose sandboxes are still needed."""
    is_over_limit: bool = False

    @property
    def uids(self) -> tuple[str, ...]:
        return (*self.former, meta.uid(self.holder))


def outlast_deletion(pod: JSONObject) -> bool:
    """Whether a pod's files stay when it is deleted. Otherwise that is as ``docker rm``."""
    is_orphan = not pod["spec"]["containers"]  # nothing tells why it has gone
    is_asked = bool(annotation(pod, FILES_LINGER) or annotation(pod, FILES_LINEAGE))
    return is_orphan or is_asked or (_is_disrupted(pod) and bool(_lineage(pod)))


class KeptFiles:
    """The kept files of the node with the directory ``node``.

    ``pods`` lists its pods as the API has them. ``is_busy`` tells by UID whether a worker still runs or terminates one.
    """

    def __init__(
        self,
        node: Path,
        client: RestClient,
        cri: CRIClient,
        pods: Callable[[], list[JSONObject]],
        is_busy: Callable[[str], bool],
    ) -> None:
        self._root = node / "kept-files"
        self._pod_root = node / "pods"
        self._client = client
        self._cri = cri
        self._pods = pods
        self._is_busy = is_busy
        self._lock = asyncio.Lock()
        self._records: dict[str, _Record] = {}
        self._unwanted_sweeps: dict[str, int] = {}
        self.retained: set[str] = set()
        """The UIDs of the pods whose workers have left their sandboxes here."""
        for file in presence.glob(self._root, f"*/{_RECORD}"):
            try:
                self._records[file.parent.name] = msgspec.json.decode(file.read_bytes(), type=_Record)
            except msgspec.DecodeError as error:
                logger.warning("%s is not used: %s", file, error)

    async def claim(self, pod: JSONObject, *, is_new: bool) -> bool:
        """Give a pod its files before it starts. Return False while their last holder is still ending.

        Raises:
            UncopiedFilesError: too many of its predecessors were evicted for their storage limit.

        """
        if annotation(pod, FILES_OF) or not (annotation(pod, KEEP_FILES) or self._of_lineage(pod)):
            return True
        async with self._lock:
            record = self._record_of(meta.uid(pod))
            if not record and is_new and (offered := self._offered_to(pod)):
                free = [one for one in offered if await self._has_ended(one)]
                if not free:
                    return False
                record = await self._inherit(pod, free[0])
            if record:
                await asyncio.to_thread(self._return_volumes, record)
            elif kept := annotation(pod, KEEP_FILES):
                if is_new:
                    self._require_room(pod)
                await self._save(_Record(1, meta.uid(pod), _as_holder(pod, kept)))
        return True

    def applied(self, pod: JSONObject) -> JSONObject:
        """Return a pod with the annotations that lead to its layers, or to those of the pod in its ``FILES_OF``."""
        if not (record := self._record_of(annotation(pod, FILES_OF) or meta.uid(pod))):
            return pod
        inherited = {KEEP_FILES: annotation(record.holder, KEEP_FILES)}
        annotations = inherited | meta.annotations(pod) | {FILES_OF: record.origin}
        return pod | {"metadata": pod["metadata"] | {"annotations": annotations}}

    async def keep_without_heir(self, uid: str) -> bool:
        """Return whether the files of a pod over its storage limit stay. They would get an heir evicted too."""
        async with self._lock:
            record = self._record_of(uid)
            if not record or uid in record.former or not annotation(record.holder, FILES_LINGER):
                return False
            self._records[record.origin] = marked = msgspec.structs.replace(record, is_over_limit=True)
            try:
                await self._save(marked)
            except OSError as error:  # a full disk must not hold up the eviction
                logger.warning("the record of %s is not updated: %s", meta.key_of(record.holder), error)
        return True

    async def release(self, uid: str, *, keeps: bool) -> bool:
        """Put aside the files of a pod that has ended, or give them up. Return whether its sandboxes must stay."""
        if not self._record_of(uid):
            return False
        async with self._lock:
            if not (record := self._record_of(uid)):
                return False
            if uid not in record.former:
                if not (keeps and await self._layers_of(record, *record.uids)):
                    await self._delete(record)
                    return False
                await asyncio.to_thread(self._take_volumes, record)
            self.retained.add(uid)
        return True

    async def holders(self, namespace: str) -> list[JSONObject]:
        records = [record for record in self._records.values() if meta.namespace(record.holder) == namespace]
        return [
            {"pod": record.holder, "hasEnded": await self._has_ended(record), "isOverLimit": record.is_over_limit}
            for record in records
        ]

    async def discard(self, namespace: str, uid: str) -> None:
        """Delete the files that a pod has left, unless another has inherited them."""
        async with self._lock:
            record = self._record_of(uid)
            is_holder = record and (meta.namespace(record.holder), meta.uid(record.holder)) == (namespace, uid)
            if record and is_holder and await self._has_ended(record):
                await self._delete(record)

    async def run(self) -> None:
        async for attempt in every(SWEEP_SECONDS, "sweep of kept files", self._client.clock, logger):
            with attempt:
                await self.sweep()

    async def sweep(self) -> None:
        """Remove former holders' sandboxes, and the files that nothing will ask for."""
        for origin, record in list(self._records.items()):
            is_wanted = await self._is_wanted(record)
            async with self._lock:
                if self._records.get(origin) is not record:
                    continue
                self._unwanted_sweeps[origin] = 0 if is_wanted else self._unwanted_sweeps.get(origin, 0) + 1
                if self._unwanted_sweeps[origin] >= UNWANTED_SWEEPS:
                    await self._delete(record)
                elif record.former:
                    await self._forget_former(record)

    def _record_of(self, uid: str) -> _Record | None:
        return next((record for record in self._records.values() if uid in record.uids), None)

    def _of_lineage(self, pod: JSONObject) -> list[_Record]:
        lineage = _lineage(pod)
        return [record for record in self._records.values() if lineage and _lineage(record.holder) == lineage]

    def _require_room(self, pod: JSONObject) -> None:
        waiting = sum(record.is_over_limit for record in self._of_lineage(pod))
        if waiting >= MAX_OVER_LIMIT:
            raise UncopiedFilesError(
                f"{waiting} earlier pods were evicted for their storage limit, and their files wait for a copy: "
                "run 'sextant dev' in the project's folder"
            )

    def _offered_to(self, heir: JSONObject) -> list[_Record]:
        """Return the records whose holders ``heir`` may replace, the newest first."""
        live = {meta.uid(pod): pod for pod in self._pods()}
        fitting = [one for one in self._of_lineage(heir) if not one.is_over_limit]
        offered = [one for one in fitting if _gives_way(live.get(meta.uid(one.holder)), heir)]
        return sorted(offered, key=lambda record: _creation(record.holder), reverse=True)

    async def _has_ended(self, record: _Record) -> bool:
        uid = meta.uid(record.holder)
        return not self._is_busy(uid) and not any((await self._cri.observe(uid)).running())

    async def _inherit(self, heir: JSONObject, record: _Record) -> _Record:
        await asyncio.to_thread(self._take_volumes, record)
        holder = _as_holder(heir, annotation(record.holder, KEEP_FILES))
        inherited = _Record(1, record.origin, holder, record.uids)
        await self._save(inherited)
        logger.info("pod %s has the files of %s", meta.key_of(heir), meta.name(record.holder))
        return inherited

    async def _layers_of(self, record: _Record, *uids: str) -> set[str]:
        """Return the names of the containers in these pods that have a kept layer."""
        names = {container["metadata"]["name"] for uid in uids for container in await self._cri.containers(uid)}
        return names.intersection(listed_names(record.holder, KEEP_FILES))

    async def _is_wanted(self, record: _Record) -> bool:
        holder, namespace = record.holder, meta.namespace(record.holder)
        if self._is_busy(meta.uid(holder)) or meta.uid(holder) in map(meta.uid, self._pods()):
            return True
        if not await self._layers_of(record, *record.uids):
            return False
        if annotation(holder, FILES_LINGER):
            return await find(self._client, NAMESPACES, namespace) is not None
        listed = await self._client.list(PODS, namespace, selection=Selection(metadata_only=True))
        return bool(_lineage(holder)) and _lineage(holder) in map(_lineage, listed["items"] or ())

    async def _forget_former(self, record: _Record) -> None:
        runs = (await self._cri.observe(meta.uid(record.holder))).runs()
        started = {run.name for run in runs if run.started_at}  # one that is being created may yet be rolled back
        if await self._layers_of(record, *record.former) <= started:
            await self._remove_sandboxes(record.former)
            await self._save(msgspec.structs.replace(record, former=()))

    async def _remove_sandboxes(self, uids: tuple[str, ...]) -> None:
        for uid in self.retained.intersection(uids):
            for sandbox in await self._cri.sandboxes(uid):
                await self._cri.remove_sandbox(sandbox["id"])
            self.retained.discard(uid)

    async def _delete(self, record: _Record) -> None:
        await self._remove_sandboxes(record.uids)
        if (directory := self._root / record.origin).exists():
            await asyncio.to_thread(remove_tree, directory)
        del self._records[record.origin]
        self._unwanted_sweeps.pop(record.origin, None)

    async def _save(self, record: _Record) -> None:
        await asyncio.to_thread(self._write, record)
        self._records[record.origin] = record

    def _write(self, record: _Record) -> None:
        self._root.mkdir(mode=0o700, exist_ok=True)
        (self._root / record.origin).mkdir(exist_ok=True)
        write_atomic(self._root / record.origin / _RECORD, msgspec.json.encode(record))
        fsync_dir(self._root)

    def _take_volumes(self, record: _Record) -> None:
        """Move the anonymous volumes from the holder's directory to the record's."""
        names = listed_names(record.holder, FILL_VOLUMES)
        layout = PodLayout.read(self._pod_root / meta.uid(record.holder))
        for volume in record.holder["spec"].get("volumes") or ():
            path = layout.plugin_directory(EMPTY_DIR) / volume["name"]
            if volume["name"] in names and "emptyDir" in volume and presence.is_dir(path) and not path.is_mount():
                path.rename(self._root / record.origin / path.name)

    def _return_volumes(self, record: _Record) -> None:
        for volume in filter(presence.is_dir, presence.entries(self._root / record.origin)):
            directory = PodLayout.create(self._pod_root / meta.uid(record.holder)).plugin_directory(EMPTY_DIR)
            directory.mkdir(parents=True, exist_ok=True)
            volume.rename(directory / volume.name)


def _as_holder(pod: JSONObject, kept: str) -> JSONObject:
    metadata = {key: value for key, value in pod["metadata"].items() if key in _METADATA}
    metadata["annotations"] = meta.annotations(pod) | {KEEP_FILES: kept}
    return {"metadata": metadata, "spec": pod["spec"]}


def _lineage(pod: JSONObject) -> tuple[str, ...]:
    """Return what the pods that replace each other have in common; nothing for a pod that none replaces."""
    if not (name := annotation(pod, FILES_LINEAGE) or _controller(pod)):
        return ()
    labels = meta.labels(pod)
    revisions = annotation(pod, REVISION_ANNOTATION), labels.get("controller-revision-hash", "")
    return meta.namespace(pod), name, *revisions, labels.get("statefulset.kubernetes.io/pod-name", "")


def _gives_way(holder: JSONObject | None, heir: JSONObject) -> bool:
    """Whether ``heir`` is a successor of ``holder``, and not another replica beside it."""
    if holder is None or _controller(holder) != _controller(heir):
        return True
    if meta.deletion_timestamp(holder):
        return outlast_deletion(holder)
    has_failed = (holder.get("status") or {}).get("phase") == "Failed"
    return has_failed and (_is_disrupted(holder) or _creation(holder) < _creation(heir))


def _is_disrupted(pod: JSONObject) -> bool:
    return condition(pod, "DisruptionTarget", "True") is not None


def _controller(pod: JSONObject) -> str:
    return str((meta.controller_of(pod) or {}).get("uid", ""))


def _creation(pod: JSONObject) -> str:
    return meta.creation_timestamp(pod) or ""
