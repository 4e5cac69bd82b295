"""Brings what applications without a Dockerfile write into their sources to the project's folder, by ``_copy_back``.

A container keeps its files while its pod lasts, and the next pod has those of the next image, which is built from the
folder. So the data is copied before each build. A container that has data is stopped before it is replaced or removed,
and copied once more: then no write comes too late, and the database never has two writers.

Other containers end unannounced: one without data serves through a rollout, and any pod may be deleted or evicted.
Their layers linger in the runtime, and are read once the pod has ended.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath

import msgspec

from sextant.api._projects import SOURCES_ANNOTATION, ProjectService, State
from sextant.api.docker_annotations import FILES_LINGER, KEEP_FILES, annotation, listed_names
from sextant.apimachinery import meta
from sextant.client._projects import list_services, start_service, stop_service
from sextant.client.lookup import find
from sextant.client.resources import PODS
from sextant.client.rest import RestClient
from sextant.dev._container_files import execute, reader_of
from sextant.dev._copy_back import CopyBack, Sources, copy_scope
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

    service: ProjectService
    pod: JSONObject
    container: JSONObject
    is_running: bool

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
    def leaves_files(self) -> bool:
        """Whether it can write files that outlast its pod."""
        is_read_only = (self.container.get("securityContext") or {}).get("readOnlyRootFilesystem")
        return bool(annotation(self.pod, FILES_LINGER)) and not is_read_only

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
        self._followed: dict[tuple[str, str], Writer] = {}
        """The containers that may have written since their last copy."""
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

    async def copy_ended(self, *, waits: bool = True) -> None:
        """Copy the last writes of the pods that have ended since they were copied from, or warn that they are lost.

        A pod that is still ending is left for the next call, unless this one ``waits`` some seconds for it.
        """
        if not (self._followed or self.holders):
            return
        clock = self._client.clock
        try:
            current = {writer.key: writer for writer in await self._writers()}
            self._followed |= {key: one for key, one in current.items() if one.is_running and one.leaves_files}
            for writer in [writer for key, writer in self._followed.items() if key not in current]:
                deadline = clock.monotonic() + (_ENDING_SECONDS if waits else 0)
                while not (has_ended := await self._has_ended(writer.pod)) and clock.monotonic() < deadline:
                    await clock.sleep(_POLL_SECONDS)
                if has_ended or waits:
                    await self._copy_last_writes(writer)
                if waits and not has_ended:
                    self._tell(f"warning: the pod {meta.name(writer.pod)} is slow to end, and loses what it writes now")
        except _FAILURES as error:
            self._tell_once(f"warning: the application's data is not yet in the folder: {one_sentence(error)}")

    async def _has_ended(self, pod: JSONObject) -> bool:
        live = await find(self._client, PODS, meta.name(pod), meta.namespace(pod))
        return not live or meta.uid(live) != meta.uid(pod) or live["status"].get("phase") in ("Failed", "Succeeded")

    async def _copy_last_writes(self, writer: Writer) -> None:
        subject = f"what the pod {meta.name(writer.pod)} wrote last"
        try:
            async with reader_of(self._client, writer.pod, writer.container, has_ended=True) as reader:
                copier = await self._copy_from(writer, reader)
        except _FAILURES as error:
            self._tell(f"warning: {subject}, if anything, is lost: {one_sentence(error)}")
        else:
            if copier and not copier.has_baseline:
                self._tell(f"warning: {subject}, if anything, is lost: its node has not kept the files")
            elif copier and copier.left_behind:
                self._tell(f"warning: {subject} is lost: {', '.join(copier.left_behind)}")
            elif copier and copier.written:
                self._tell(f"note: {subject} is in the folder, and in other pods after the next sync or deployment")
        self._followed.pop(writer.key, None)

    async def hand_over(self, is_ending: Callable[[Writer], bool]) -> set[str]:
        """Copy all data of the containers that are about to end, and stop those that have any. Return their sources.

        Raises:
            DevError: some data is only in a container, which must therefore stay.

        """
        holders = [writer for writer in await self._writers() if is_ending(writer) and await self._has_data(writer)]
        for writer in holders:
            if any(replica.state is not State.EXITED for replica in writer.service.replicas):
                self._stopped.add(writer.service.name)
                await stop_service(self._client, writer.service)
            await self._copy_all(writer)
            self._followed.pop(writer.key, None)
        return {writer.source for writer in holders}

    async def resume(self) -> None:
        """Start the containers that ``hand_over`` has stopped, if they are still there."""
        stopped, self._stopped = self._stopped, set()
        try:
            for service in await list_services(self._client, *self._place) if stopped else ():
                if service.name in stopped:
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

    async def _copy_all(self, writer: Writer) -> None:
        try:
            async with reader_of(self._client, writer.pod, writer.container) as reader:
                copier = await self._copy_from(writer, reader)
            failure = ", ".join(copier.left_behind) if copier else ""
        except _FAILURES as error:
            failure = one_sentence(error)
        if failure:
            raise DevError(
                f"{writer.service.name} is kept, as its files are not copied to the folder: {failure}\n"
                "SEXTANT_COPY_BACK=none goes on, and loses them"
            )

    async def _copy_from(self, writer: Writer, pod: JSONObject) -> CopyBack | None:
        """Copy a writer's files by way of ``pod``. Return None if there is no folder to take them."""
        if not (folder := await self._folder()):
            self._tell_once(f"warning: what {writer.service.name} has written is not copied, as its folder is not here")
            return None
        name = writer.container["name"]
        sources = msgspec.json.decode(annotation(writer.pod, SOURCES_ANNOTATION + name), type=Sources)
        run = partial(execute, self._client, pod, name)
        copier = CopyBack(run, sources, folder, may_write_code=copy_scope() == "all")
        if writer.leaves_files:
            self._followed[writer.key] = writer
        try:
            async with timeout(self._client.clock, _COPY_SECONDS):
                names, warnings = await copier.collect(writer.mounts())
        finally:
            self.copied |= snapshot_of_files([folder / sources.folder / written for written in copier.written])
        if copier.has_data:
            self.holders.add(writer.service.name)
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
        for container in pod["spec"]["containers"] if status.get("phase") != "Failed" else ():
            name = container["name"]
            is_marked = SOURCES_ANNOTATION + name in meta.annotations(pod) and name in listed_names(pod, KEEP_FILES)
            if is_marked and name in runs:
                yield Writer(service, pod, container, "running" in runs[name]["state"])
