"""Brings what applications without a Dockerfile write into their sources to the project's folder, by ``_copy_back``.

A container keeps its files while its pod lasts, and the next pod has those of the next image, which is built from the
folder. So the data is copied before each build. A container that has data is stopped before it is replaced or removed,
and copied once more: then no write comes too late, and the database never has two writers.

Other containers end unannounced: one without data serves through a rollout, and any pod may be deleted or evicted.
The node keeps their files, for a successor or until they are copied and discarded here.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath

import msgspec

from sextant.api._projects import REVISION_ANNOTATION, SOURCES_ANNOTATION, ProjectService, State
from sextant.api.docker_annotations import FILES_LINEAGE, FILES_LINGER, KEEP_FILES, annotation, listed_names
from sextant.apimachinery import meta
from sextant.client._projects import list_services, start_service, stop_service
from sextant.client.rest import RestClient
from sextant.dev._container_files import execute, reader_of
from sextant.dev._copy_back import CopyBack, Sources, copy_scope
from sextant.dev._left_files import Holder, discard_files, list_holders
from sextant.dev.errors import DevError
from sextant.dev.languages.template import APP, APP_LINK
from sextant.dev.records import read_record, run_lock
from sextant.dev.watching import snapshot_of_files
from sextant.dev.workloads import SYNC_ANNOTATION
from sextant.foundation.clock import timeout
from sextant.foundation.errors import SextantError, one_sentence
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import TransportError

_FAILURES = (SextantError, OSError, TransportError, msgspec.DecodeError)
_COPY_SECONDS = 300
_ENDING_SECONDS = 10
_POLL_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Writer:
    """A container that runs, or has run, a copy of a source folder."""

    name: str
    """That of its service, or of its pod if that has ended."""
    pod: JSONObject
    container: JSONObject
    is_running: bool = False
    service: ProjectService | None = None

    @property
    def key(self) -> tuple[str, str]:
        return meta.uid(self.pod), self.container["name"]

    @property
    def token(self) -> str:
        return annotation(self.pod, SYNC_ANNOTATION + self.container["name"])

    @property
    def source(self) -> str:
        return self.token.partition(" ")[0]

    @property
    def is_read_only(self) -> bool:
        return bool((self.container.get("securityContext") or {}).get("readOnlyRootFilesystem"))

    def mounts(self) -> list[PurePosixPath]:
        paths = [PurePosixPath("/", mount["mountPath"]) for mount in self.container.get("volumeMounts") or ()]
        return paths + [APP / path.relative_to(APP_LINK) for path in paths if path.is_relative_to(APP_LINK)]


class ApplicationData:
    """Copies the data of one project in the local cluster. Without its ``build_cache``, nothing is copied."""

    def __init__(
        self, client: RestClient, project: str, namespace: str, build_cache: Path | None, tell: Callable[[str], None]
    ) -> None:
        self._client = client
        self._place = project, namespace
        self._build_cache = build_cache
        self._tell = tell
        self._told: set[str] = set()
        self._stopped: set[str] = set()
        self._last_copies: dict[tuple[str, str], bool] = {}
        """For the containers that were read after their end, whether all has arrived."""
        self.holders: set[str] = set()
        """The services that have been seen to have data."""
        self.copied: dict[Path, tuple[int, ...]] = {}
        """A snapshot of the files as they were written, which tells them from edits."""

    async def copy_running(self) -> bool:
        """Copy from the containers that run, and return whether all has arrived. They keep it, so nothing is raised."""
        is_complete = True
        try:
            for writer in await self._writers():
                if writer.is_running and (copier := await self._copy_from(writer, writer.pod)):
                    is_complete &= not copier.left_behind
        except _FAILURES as error:
            self._tell_once(f"warning: the application's data is not yet in the folder: {one_sentence(error)}")
            return False
        return is_complete

    async def copy_ended(self, *, waits: bool = True, is_removal: bool = False) -> bool:
        """Copy what ended pods have left on their nodes, and discard it unless a successor may come.

        A call that ``waits`` gives ending pods some seconds, and repeats copies that have failed. A Job's files are
        discarded only after a removal, as it is also absent between two runs. Return whether all has arrived.
        """
        if not self._build_cache:
            return True
        try:
            left, gaps = await self._left_files(waits=waits, is_removal=is_removal)
            settled = [await self._settle(holder, waits=waits, is_wanted=is_wanted) for holder, is_wanted in left]
        except _FAILURES as error:
            settled, gaps = [], [one_sentence(error)]
        for gap in gaps:
            self._tell_once(f"warning: the files of ended pods, if any, are not copied, and stay on their node: {gap}")
        return all(settled) and not gaps

    async def _settle(self, holder: Holder, *, waits: bool, is_wanted: bool) -> bool:
        """Copy and discard one pod's files as far as is due. Return whether nothing is left for a later command."""
        if not holder.has_ended:
            lingers = bool(annotation(holder.pod, FILES_LINGER))  # the node deletes the others by itself
            if waits and lingers:
                self._tell_kept(holder.pod, "it is slow to end")
            return not lingers
        if not await self._copy_left(holder.pod, retries=waits):
            return False
        if holder.is_over_limit or not is_wanted:
            await discard_files(self._client, holder.pod)
        return True

    async def _left_files(self, *, waits: bool, is_removal: bool) -> tuple[list[tuple[Holder, bool]], list[str]]:
        """Return the pods that have left files or are about to, and the gaps in that list.

        Each comes with whether a service still makes such pods.
        """

        def counts(holder: Holder) -> bool:
            if annotation(holder.pod, FILES_LINEAGE):
                return is_removal
            return holder.has_ended or bool(annotation(holder.pod, FILES_LINGER))

        clock = self._client.clock
        deadline = clock.monotonic() + (_ENDING_SECONDS if waits else 0)
        while True:
            listing = await list_holders(self._client, *self._place)
            if not (holders := list(filter(counts, listing.holders))):
                return [], listing.gaps
            services = await list_services(self._client, *self._place)
            replicas = (replica for service in services for replica in service.replicas)
            staying = {meta.uid(replica.pod) for replica in replicas if replica.state is not State.REMOVING}
            left = [holder for holder in holders if holder.has_ended or meta.uid(holder.pod) not in staying]
            if all(holder.has_ended for holder in left) or clock.monotonic() >= deadline:
                revisions = {annotation(one.workload["spec"]["template"], REVISION_ANNOTATION) for one in services}
                return [(one, annotation(one.pod, REVISION_ANNOTATION) in revisions) for one in left], listing.gaps
            await clock.sleep(_POLL_SECONDS)

    async def _copy_left(self, pod: JSONObject, *, retries: bool) -> bool:
        marked = (Writer(meta.name(pod), pod, container) for container in _marked_containers(pod))
        writers = [writer for writer in marked if not writer.is_read_only and copy_scope() != "none"]
        for writer in writers:
            if writer.key not in self._last_copies or (retries and not self._last_copies[writer.key]):
                self._last_copies[writer.key] = await self._copy_last_writes(writer)
        return all(self._last_copies[writer.key] for writer in writers)

    async def _copy_last_writes(self, writer: Writer) -> bool:
        try:
            async with reader_of(self._client, writer.pod, writer.container, has_ended=True) as reader:
                copier = await self._copy_from(writer, reader)
        except _FAILURES as error:
            self._tell_kept(writer.pod, one_sentence(error))
            return False
        subject = f"what the pod {writer.name} wrote last"
        if copier and not copier.has_baseline:
            self._tell(f"warning: {subject}, if anything, is lost: its node has not kept the files")
        elif copier and copier.left_behind:
            self._tell_kept(writer.pod, ", ".join(copier.left_behind))
        elif copier and copier.written:
            self._tell(f"note: {subject} is in the folder, and in other pods after the next sync or deployment")
        return copier is not None and not copier.left_behind

    def _tell_kept(self, pod: JSONObject, reason: str) -> None:
        subject = f"what the pod {meta.name(pod)} wrote last"
        self._tell_once(f"warning: {subject} stays on its node until the next dev or compose down: {reason}")

    async def hand_over(self, is_ending: Callable[[Writer], bool]) -> set[str]:
        """Copy all data of the containers that are about to end, and stop those that have any. Return their sources.

        Raises:
            DevError: some data is only in a container, which must therefore stay.

        """
        holders = [writer for writer in await self._writers() if is_ending(writer) and await self._has_data(writer)]
        for writer in holders:
            if writer.service and any(replica.state is not State.EXITED for replica in writer.service.replicas):
                self._stopped.add(writer.name)
                await stop_service(self._client, writer.service)
            self._last_copies[writer.key] = await self._copy_all(writer)
        return {writer.source for writer in holders}

    async def resume(self) -> None:
        """Start the containers that ``hand_over`` has stopped, if they are still there."""
        stopped, self._stopped = self._stopped, set()
        try:
            for service in await list_services(self._client, *self._place) if stopped else ():
                if service.name in stopped:
                    restarted = {meta.uid(replica.pod) for replica in service.current_replicas}
                    self._last_copies = {key: ok for key, ok in self._last_copies.items() if key[0] not in restarted}
                    await start_service(self._client, service)
        except _FAILURES as error:
            self._tell(f"warning: {', '.join(sorted(stopped))} may still be stopped: {one_sentence(error)}")

    async def _writers(self) -> list[Writer]:
        services = await list_services(self._client, *self._place) if self._build_cache else []
        writers = [writer for service in services for writer in _writers_of(service)]
        return writers if writers and copy_scope() != "none" else []

    async def _has_data(self, writer: Writer) -> bool:
        if writer.is_running:
            with contextlib.suppress(*_FAILURES):  # it may just have ended; what else is wrong shows once it is stopped
                copier = await self._copy_from(writer, writer.pod)
                return copier is not None and copier.has_data
        return True

    async def _copy_all(self, writer: Writer) -> bool:
        """Copy from a stopped container. Return False if there is no folder to take its files."""
        try:
            async with reader_of(self._client, writer.pod, writer.container) as reader:
                copier = await self._copy_from(writer, reader)
            failure = ", ".join(copier.left_behind) if copier else ""
        except _FAILURES as error:
            failure = one_sentence(error)
        if failure:
            raise DevError(
                f"{writer.name} is kept, as its files are not copied to the folder: {failure}\n"
                "SEXTANT_COPY_BACK=none goes on, and loses them"
            )
        return copier is not None

    async def _copy_from(self, writer: Writer, pod: JSONObject) -> CopyBack | None:
        """Copy a writer's files by way of ``pod``. Return None if there is no folder to take them."""
        if not (folder := await self._folder()):
            self._tell_once(f"warning: what {writer.name} has written is not copied, as its folder is not here")
            return None
        name = writer.container["name"]
        sources = msgspec.json.decode(annotation(writer.pod, SOURCES_ANNOTATION + name), type=Sources)
        run = partial(execute, self._client, pod, name)
        copier = CopyBack(run, sources, folder, may_write_code=copy_scope() == "all")
        self._last_copies.pop(writer.key, None)
        try:
            async with timeout(self._client.clock, _COPY_SECONDS):
                names, warnings = await copier.collect(writer.mounts())
        finally:
            self.copied |= snapshot_of_files([folder / sources.folder / written for written in copier.written])
        if copier.has_data and writer.service:
            self.holders.add(writer.name)
        for warning in warnings:
            self._tell_once(f"warning: {warning}")
        if names:
            self._tell_once(f"copied to the project's folder: {', '.join(names)}")
        return copier

    async def _folder(self) -> Path | None:
        """Return the project's folder. A cluster could name any, so a file of this machine must confirm it."""
        record = await read_record(self._client, *self._place)
        if not (record and self._build_cache and os.access(record.folder, os.F_OK)):
            return None
        is_deployed = os.access(run_lock(self._build_cache, record.name, record.folder), os.W_OK)
        return Path(record.folder) if is_deployed else None

    def _tell_once(self, line: str) -> None:
        if line not in self._told:
            self._told.add(line)
            self._tell(line)


def _writers_of(service: ProjectService) -> Iterator[Writer]:
    for pod in (replica.pod for replica in service.replicas if replica.state is not State.REMOVING):
        status = pod.get("status") or {}
        runs = {one["name"]: one for one in status.get("containerStatuses") or () if one.get("containerID")}
        for container in _marked_containers(pod) if status.get("phase") != "Failed" else ():
            if run := runs.get(container["name"]):
                yield Writer(service.name, pod, container, "running" in run["state"], service)


def _marked_containers(pod: JSONObject) -> list[JSONObject]:
    names = [name for name in listed_names(pod, KEEP_FILES) if SOURCES_ANNOTATION + name in meta.annotations(pod)]
    return [container for container in pod["spec"]["containers"] if container["name"] in names]
