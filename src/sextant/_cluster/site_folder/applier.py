"""Applies, repairs and prunes the objects of ``manifests/``.

Promises: an object is in the inventory before it is applied, so a crash orphans none. Only an object that asks for it
is pruned, and none while a file is broken or an object is refused, since what seems removed may only have moved there.
"""

import asyncio
import logging
from pathlib import Path
from typing import Final, NamedTuple

from sextant._cluster.site_folder.folders import MANIFESTS, Listing
from sextant._cluster.site_folder.inventory import Entry, Inventory, ObjectId, read_inventories, write_inventory
from sextant._cluster.site_folder.manifest_files import ManifestFiles, Wanted
from sextant._cluster.site_folder.started_jobs import StartedJobs, deletes_itself
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.apply.applier import FIRST_KINDS, Applier
from sextant._shared.kube.client.apply.pruning import ClaimsAtRiskError, Pruner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection

FIELD_MANAGER: Final = "sextant-manifests"
LABEL: Final = "sextant.dev/from-manifests"
"""Marks the applied objects. One that lacks it is never pruned."""
PRUNE_ANNOTATION: Final = "sextant.dev/prune"
"""With the value ``true``, an object is deleted when it leaves the folder."""

logger = logging.getLogger("sextant.site")


class _Target(NamedTuple):
    resource: ResourceType
    wanted: Wanted


class ManifestApplier:
    """Keeps the cluster's objects as one control plane's folder has them.

    Of an object that several folders have, the latest edit holds, and it is pruned when the last folder drops it.
    """

    def __init__(self, client: RestClient, folder: Path, machine: str) -> None:
        self._client, self._discovery = client, Discovery(client)
        self._files, self._machine = ManifestFiles(folder), machine
        self._applied: dict[ObjectId, tuple[str, str]] = {}
        """The digest and resource version of each object's last apply. While both hold, it needs no other."""
        self._jobs = StartedJobs(client)
        self._own: Inventory = {}
        self._others: dict[str, Inventory] = {}

    async def sync(self, listing: Listing) -> list[str]:
        """Apply what differs from the folder, prune what has left it, and return the problems."""
        contents = await asyncio.to_thread(self._files.read, listing)
        await self._read_inventories()
        problems, notes = contents.problems, list[str]()
        targets: dict[ObjectId, _Target] = {}
        applier = Applier(self._client, self._discovery, FIELD_MANAGER)
        for is_first in (True, False):
            objects = [wanted for wanted in contents.objects if (wanted.obj["kind"] in FIRST_KINDS) == is_first]
            wave = await self._resolve(applier, objects, problems)
            targets |= wave
            await self._save(self._own | {key: self._claim(key, target.wanted) for key, target in wave.items()})
            await self._apply(applier, self._without_superseded(wave, notes), problems)
        self._applied = {key: state for key, state in self._applied.items() if key in targets}
        released = {key for key, entry in self._own.items() if entry.file in contents.skipped} - targets.keys()
        await self._save({key: entry for key, entry in self._own.items() if key not in released})
        removed = self._own.keys() - targets.keys()
        if problems:
            self._discovery.invalidate()
            notes += [f"{MANIFESTS}/: nothing is pruned until its errors are mended"] if removed else []
        elif removed:
            notes += await self._prune(removed)
        return problems + notes

    async def _read_inventories(self) -> None:
        self._others = await read_inventories(self._client)
        self._own = self._others.pop(self._machine, {})

    async def _save(self, inventory: Inventory) -> None:
        if inventory != self._own:
            await write_inventory(self._client, self._machine, inventory, FIELD_MANAGER)
            self._own = inventory

    def _rivals(self, key: ObjectId) -> list[tuple[int, str, str]]:
        """Return the generation, machine and digest of the other folders' claims on an object."""
        entries = ((machine, inventory.get(key)) for machine, inventory in self._others.items())
        return [(entry.generation, machine, entry.digest) for machine, entry in entries if entry and entry.digest]

    def _claim(self, key: ObjectId, wanted: Wanted) -> Entry:
        if (entry := self._own.get(key)) and entry.digest == wanted.digest:
            return entry._replace(file=wanted.file)
        latest = max([entry.generation if entry else 0, *(generation for generation, _, _ in self._rivals(key))])
        return Entry(wanted.file, wanted.digest, latest + 1)

    def _without_superseded(self, wave: dict[ObjectId, _Target], notes: list[str]) -> dict[ObjectId, _Target]:
        current = {}
        for key, target in wave.items():
            entry = self._own[key]
            _, machine, digest = max([(entry.generation, self._machine, entry.digest), *self._rivals(key)])
            if digest == entry.digest:
                current[key] = target
            else:
                notes.append(f"{entry.file}: {key} is not applied: the folder of {machine} has a later version")
        return current

    async def _resolve(self, applier: Applier, objects: list[Wanted], problems: list[str]) -> dict[ObjectId, _Target]:
        """Identify objects."""
        targets: dict[ObjectId, _Target] = {}
        resources: dict[tuple[str, str], ResourceType | str] = {}
        for wanted in objects:
            obj = wanted.obj
            version, kind = obj["apiVersion"], obj["kind"]
            if (version, kind) not in resources:
                try:
                    resources[version, kind] = await applier.resource_of(obj)
                except UnknownResourceError as error:
                    resources[version, kind] = str(error)
            if isinstance(resource := resources[version, kind], str):
                problems.append(f"{wanted.file}: {kind.lower()}/{meta.name(obj)}: {resource}")
                continue
            namespace = (obj["metadata"].get("namespace") or "default") if resource.namespaced else ""
            key = ObjectId(resource.group, kind, namespace, meta.name(obj))
            first = targets.setdefault(key, _Target(resource, wanted)).wanted
            if first.digest != wanted.digest:
                problems.append(f"{wanted.file}: {key} is not applied: {first.file} has another version of it")
        return targets

    async def _apply(self, applier: Applier, targets: dict[ObjectId, _Target], problems: list[str]) -> None:
        """Apply the objects that have changed in the folder or in the cluster."""
        versions = {
            resource: await self._versions(resource) for resource in {each.resource for each in targets.values()}
        }
        for key, (resource, wanted) in targets.items():
            version = versions[resource].get((key.namespace, key.name))
            if self._applied.get(key) == (wanted.digest, version):
                continue
            runs_once = deletes_itself(key, wanted.obj)
            if runs_once and await self._jobs.has(key, wanted.digest):
                continue
            metadata = wanted.obj["metadata"] | {"labels": {**meta.labels(wanted.obj), LABEL: "true"}}
            try:
                stored = await applier.apply(resource, wanted.obj | {"metadata": metadata})
            except SextantError as error:
                problems.append(f"{wanted.file}: {key} was refused: {error}")
                continue
            if runs_once:
                await self._jobs.add(key, wanted.digest)
            if meta.resource_version(stored) != version:
                logger.info("applied %s of %s", key, wanted.file)
            self._applied[key] = (wanted.digest, meta.resource_version(stored))

    async def _versions(self, resource: ResourceType) -> dict[tuple[str, str], str]:
        """Return the resource versions of a kind's labelled objects. If it cannot be listed, applying says why."""
        try:
            listed = await self._client.list(resource, selection=Selection(labels=LABEL, metadata_only=True))
        except StatusError:
            return {}
        return {(meta.namespace(obj), meta.name(obj)): meta.resource_version(obj) for obj in listed["items"] or ()}

    async def _prune(self, removed: set[ObjectId]) -> list[str]:
        """Delete the objects that no folder has any longer, and return why some stay.

        The claims are withdrawn before the others' are read. So of two machines that drop an object, one sees that.
        """
        await self._save(self._own | {key: self._own[key]._replace(digest="") for key in removed})
        await self._read_inventories()
        self._discovery.invalidate()
        reasons = {}
        for key in sorted(removed & self._own.keys()):
            try:
                if holders := sorted(machine for _, machine, _ in self._rivals(key)):
                    reasons[key] = f"the folder of {', '.join(holders)} still has it"
                elif reason := await self._delete(key):
                    reasons[key] = reason
            except (StatusError, ClaimsAtRiskError) as error:
                reasons[key] = str(error)
        await self._save({key: entry for key, entry in self._own.items() if key in reasons or key not in removed})
        return [f"{key} has left {self._own[key].file} but is not deleted: {reason}" for key, reason in reasons.items()]

    async def _delete(self, key: ObjectId) -> str:
        """Delete a labelled object that asks for it. Return why it stays in the inventory, or ""."""
        await self._jobs.discard(key)
        mapper = await self._discovery.mapper()
        served = (each.type for each in mapper.preferred() if (each.type.group, each.type.kind) == key[:2])
        if (resource := next(served, None)) is None:
            is_down = any(name.rpartition("/")[0] == key.group for name in mapper.failed_groups)
            return "its API does not answer" if is_down else ""
        live = await find(self._client, resource, key.name, key.namespace)
        if live is None or LABEL not in meta.labels(live):
            return ""
        if meta.annotations(live).get(PRUNE_ANNOTATION) != "true":
            return f'it lacks the annotation {PRUNE_ANNOTATION}: "true": delete it, or remove its label {LABEL}'
        if reason := await Pruner(self._client, self._discovery).prune(resource, live["metadata"], is_asked=True):
            return f"{reason}: delete it yourself, with that data, or remove its label {LABEL}"
        logger.info("pruned %s", key)
        return ""
