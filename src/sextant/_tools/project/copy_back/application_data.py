"""Brings what applications without a Dockerfile write into their sources to the project's folder.

A container keeps its files while its pod lasts, and the next pod has those of the next image, which is built from the
folder. So the data is copied before each build. A container that has data is stopped before it is replaced or removed,
and copied once more: then no write comes too late, and the database never has two writers.

Other containers end unannounced: one without data serves through a rollout, and any pod may be deleted or evicted.
The node keeps their files, for a successor or until they are copied and discarded here. If the pod was replaced,
the running containers are copied first: of two versions, the one that is in use gets the file's name.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import msgspec

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import list_services, start_service, stop_service
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import FILES_LINEAGE, FILES_LINGER, annotation
from sextant._shared.kube.kinds.projects import REVISION_ANNOTATION, State
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.project.copy_back.copier import CopyBack, Occasion
from sextant._tools.project.copy_back.declarations import FILE_NAME
from sextant._tools.project.copy_back.left_files import Holder, discard_files, list_holders
from sextant._tools.project.copy_back.names import listed
from sextant._tools.project.copy_back.pods import execute, reader_of
from sextant._tools.project.copy_back.sources import Sources, copy_scope
from sextant._tools.project.copy_back.writers import (
    Writer,
    deployed_folder,
    ended_writers_of,
    services_everywhere,
    writers_of,
)
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX, snapshot_of_files

FAILURES = (SextantError, OSError, TransportError, msgspec.DecodeError)
COPY_SECONDS = 300
_ENDING_SECONDS = 10
_POLL_SECONDS = 0.1
_REMEDIES = f"To go on and lose them, list them under 'disposable' in {FILE_NAME}, or set SEXTANT_COPY_BACK=partial"


class ApplicationData:
    """Copies the data of one project in the local cluster. Without its ``build_cache``, nothing is copied.

    ``confirm`` asks the user a question, and is None without a terminal.
    """

    def __init__(
        self,
        client: RestClient,
        project: str,
        namespace: str,
        build_cache: Path | None,
        tell: Callable[[str], None],
        confirm: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        self._confirm = confirm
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
        self.late: set[Path] = set()
        """The files that came from ended pods, and that the running containers may lack."""
        self.late_sources: set[str] = set()
        """The sources that are deployed again for such files. Their containers do not serve through a rollout."""

    async def copy_running(self) -> bool:
        """Copy data from the running containers, and return whether all has arrived.

        Failures are not raised, as the containers still have it.
        """
        is_complete = True
        try:
            for writer in await self._writers():
                if writer.is_running and (copier := await self._copy_from(writer, writer.pod)):
                    is_complete &= not copier.left_behind
        except FAILURES as error:
            self._tell_once(f"warning: the application's data is not yet in the folder: {one_sentence(error)}")
            return False
        return is_complete

    async def copy_ended(self, *, waits: bool = True, is_removal: bool = False) -> bool:
        """Copy the files that ended pods have left on their nodes, and discard them unless a new pod may need them.

        A call that ``waits`` gives ending pods some seconds, and repeats copies that have failed. A Job's files are
        discarded only after a removal, as it is also absent between two runs. Return whether all has arrived.
        """
        if not self._build_cache:
            return True
        try:
            left, gaps = await self._left_files(waits=waits, is_removal=is_removal)
            settled = [await self._settle(holder, waits=waits, is_wanted=is_wanted) for holder, is_wanted in left]
        except FAILURES as error:
            settled = []
            gaps = [one_sentence(error)]
        for gap in gaps:
            self._tell_once(f"warning: the files of ended pods, if any, are not copied, and stay on their node: {gap}")
        return all(settled) and not gaps

    async def _settle(self, holder: Holder, *, waits: bool, is_wanted: bool) -> bool:
        """Copy the files that one pod has left, and discard them if due.

        Return whether nothing is left for a later command.
        """
        if not holder.has_ended:
            lingers = bool(annotation(holder.pod, FILES_LINGER))  # the node deletes the others by itself
            if waits and lingers:
                self._tell_kept(holder.pod, "it is slow to end")
            return not lingers
        if not await self._copy_left(holder.pod, retries=waits, is_replaced=not is_wanted):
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

    async def _copy_left(self, pod: JSONObject, *, retries: bool, is_replaced: bool) -> bool:
        writers = ended_writers_of(pod) if copy_scope() != "none" else []
        for writer in writers:
            if writer.key not in self._last_copies or (retries and not self._last_copies[writer.key]):
                self._last_copies[writer.key] = await self._copy_last_writes(writer, is_replaced=is_replaced)
        return all(self._last_copies[writer.key] for writer in writers)

    async def _copy_last_writes(self, writer: Writer, *, is_replaced: bool) -> bool:
        subject = f"what the pod {writer.name} wrote last"
        try:
            others = [one for one in await self._writers() if one.has_role_of(writer)] if is_replaced else []
            if others:
                await self.copy_running()
            is_rolled_back = any(one.created < writer.created for one in others)
            async with reader_of(self._client, writer.pod, writer.container, has_ended=True) as reader:
                copier = await self._copy_from(writer, reader, Occasion.LAST, is_rolled_back=is_rolled_back)
        except FAILURES as error:
            failure = one_sentence(error)
        else:
            if copier is None:
                return False
            failure = listed(copier.left_behind)
            if not copier.has_baseline:
                self._tell(f"warning: {subject}, if anything, is lost: its node has not kept the files")
            elif copier.written and not failure and not is_rolled_back:
                self._tell(f"note: {subject} is in the folder")
        if failure and not _is_waived(writer.name, failure, self._tell):
            self._tell_kept(writer.pod, f"{failure}\n{_REMEDIES}")
            return False
        return True

    def _tell_kept(self, pod: JSONObject, reason: str) -> None:
        subject = f"what the pod {meta.name(pod)} wrote last"
        self._tell_once(f"warning: {subject} stays on its node until the next dev or compose down: {reason}")

    async def hand_over(self, is_ending: Callable[[Writer], bool]) -> set[str]:
        """Copy all data of the containers that are about to end, and stop those that have any. Return their sources.

        Raises:
            DevError: some data is only in a container, which must therefore stay.

        """
        holders = [writer for writer in await self._writers() if is_ending(writer) and await self._must_halt(writer)]
        try:
            for writer in holders:
                self._last_copies[writer.key] = await self._copy_all(writer)
        except Exception, asyncio.CancelledError:
            await self.resume()
            raise
        return {writer.source for writer in holders}

    async def resume(self) -> None:
        """Let the containers run that ``hand_over`` has stopped, if they are still there."""
        stopped = self._stopped
        self._stopped = set()
        if not stopped:
            return
        try:
            for service in await services_everywhere(self._client, *self._place):
                if service.name in stopped and not service.is_only_created:
                    restarted = {meta.uid(replica.pod) for replica in service.current_replicas}
                    self._last_copies = {key: ok for key, ok in self._last_copies.items() if key[0] not in restarted}
                    await start_service(self._client, service)
        except FAILURES as error:
            self._tell(f"warning: {', '.join(sorted(stopped))} may still be stopped: {one_sentence(error)}")

    async def _writers(self) -> list[Writer]:
        """Return the containers to copy from."""
        if not self._build_cache or copy_scope() == "none":
            return []
        services = await services_everywhere(self._client, *self._place)
        return [writer for service in services for writer in writers_of(service)]

    async def _must_halt(self, writer: Writer) -> bool:
        """Whether a container must be stopped and copied from before it is replaced, as a later copy would not do."""
        if writer.is_running and writer.leaves_files and writer.source not in self.late_sources:
            with contextlib.suppress(*FAILURES):  # it may just have ended; what else is wrong shows once it is stopped
                copier = await self._copy_from(writer, writer.pod, Occasion.BEFORE_END)
                return copier is not None and (copier.has_data or bool(copier.left_behind))
        return True

    async def _copy_all(self, writer: Writer) -> bool:
        """Halt a container and copy from it. Return False if there is no folder to take its files."""
        try:
            async with await self._halt(writer) as pod:
                copier = await self._copy_from(writer, pod, Occasion.LAST)
            if copier is None:
                return False
            failure = listed(copier.left_behind)
        except FAILURES as error:
            failure = one_sentence(error)
        if failure:
            await require_consent(writer.name, failure, self._tell, self._confirm)
        return True

    async def _halt(self, writer: Writer) -> contextlib.AbstractAsyncContextManager[JSONObject]:
        """Stop a container's service, and return a context that runs a pod through which its files can be read."""
        if writer.service and any(replica.state is not State.EXITED for replica in writer.service.replicas):
            self._stopped.add(writer.name)
            await stop_service(self._client, writer.service)
        return reader_of(self._client, writer.pod, writer.container)

    async def _copy_from(
        self, writer: Writer, pod: JSONObject, occasion: Occasion = Occasion.ROUTINE, *, is_rolled_back: bool = False
    ) -> CopyBack | None:
        """Copy a writer's files by way of ``pod``. Return None if there is no folder to take them."""
        if not (folder := await self._folder()):
            self._tell_once(f"warning: what {writer.name} has written is not copied, as its folder is not here")
            return None
        sources = msgspec.json.decode(writer.mark, type=Sources)
        run = partial(execute, self._client, pod, writer.container["name"])
        copier = CopyBack(
            run, sources, folder, may_write_code=copy_scope() == "all", occasion=occasion, is_rolled_back=is_rolled_back
        )
        self._last_copies.pop(writer.key, None)
        try:
            async with timeout(self._client.clock, COPY_SECONDS):
                _, warnings = await copier.collect(writer.mounts())
            for warning in warnings:
                self._tell_once(f"warning: {warning}")
        finally:
            written = [folder / sources.folder / name for name in copier.written]
            self.copied |= snapshot_of_files(written)
            if not (writer.service or is_rolled_back):
                self.late.update(file for file in written if file.suffix != CONFLICT_SUFFIX)
            for note in copier.notes:
                self._tell_once(note)
        if copier.has_data and writer.service:
            self.holders.add(writer.name)
        return copier

    async def _folder(self) -> Path | None:
        return await deployed_folder(self._client, *self._place, self._build_cache)

    def _tell_once(self, line: str) -> None:
        if line not in self._told:
            self._told.add(line)
            self._tell(line)


async def require_consent(
    name: str, failure: str, tell: Callable[[str], None], confirm: Callable[[str], Awaitable[bool]] | None
) -> None:
    """Raise unless the user gives up the unsaved files of the service or pod ``name``."""
    if _is_waived(name, failure, tell):
        return
    if not (confirm and await confirm(f"Files of {name} are not saved: {failure}. Lose them?")):
        raise DevError(f"{name} is kept, as its files are not copied to the folder: {failure}\n{_REMEDIES}")


def _is_waived(name: str, failure: str, tell: Callable[[str], None]) -> bool:
    if is_waived := copy_scope() == "partial":
        tell(f"warning: going on without files of {name}, for SEXTANT_COPY_BACK=partial: {failure}")
    return is_waived
