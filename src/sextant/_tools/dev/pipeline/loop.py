"""The watch loop of ``sextant dev``: streams logs, and syncs changed files or rebuilds and redeploys."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from sextant._cluster.images import NodeImageStore
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux import inotify
from sextant._shared.images.errors import NotFoundError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds.workloads.rollout import is_awaited, is_rolled_out
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.dev.filesync.image_diff import plan_image_update
from sextant._tools.dev.filesync.late_files import pass_on_late_files
from sextant._tools.dev.filesync.own_writes import OwnWrites
from sextant._tools.dev.filesync.syncer import Syncer
from sextant._tools.dev.filesync.transfer import UnreachableError
from sextant._tools.dev.pipeline.failures import FailedStartError
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.dev.pipeline.watched_files import WatchedFiles
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.contents import Contents
from sextant._tools.project.builds.release import Release
from sextant._tools.project.copy_back.declarations import may_be_declared_data
from sextant._tools.project.copy_back.names import is_data
from sextant._tools.project.deploying.logs import LogFollower, list_pods
from sextant._tools.project.deploying.ports import Protocol
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.watching import Snapshot
from sextant._tools.project.sync.planning import SyncPlan, is_compiled, plan_files

logger = logging.getLogger("sextant.dev")

_POLL_SECONDS = 0.1
_NOTIFIED_POLL_SECONDS = 1.0
"""The interval where inotify sees all edits, or once it has been seen to report one."""
_NOTIFIED_PAUSE_SECONDS = 0.25
_SETTLE_SECONDS = 0.015
_SETTLE_ROUNDS = 20
_IDLE_FACTOR = 10
"""A large tree is polled less often, so that polling takes a tenth of a processor at most."""
_NOTIFIED_IDLE_FACTOR = 50
"""The same where inotify sees all edits. A poll then finds only the rest, such as writes to a file that stays open."""
_POD_POLL_SECONDS = 0.5
_CLUSTER_POLL_SECONDS = 1.0
_DATA_SECONDS = 5.0
"""The least time between two looks at what the applications have written."""
_FORESEEN = (SextantError, OSError, TransportError)


def announce(pipeline: Pipeline, release: Release, output: Callable[[str], None]) -> None:
    """Print the project's URLs. The main one is the last line of the output."""
    announced = set()
    for endpoint in release.endpoints:
        if endpoint.name in announced:  # only a service's first port has been seen to answer
            pipeline.progress(f"{endpoint.name} also has the port localhost:{endpoint.port}")
        elif endpoint.protocol is Protocol.HTTP:
            pipeline.progress(f"{endpoint.name} is ready at {endpoint.url}")
        else:
            pipeline.progress(f"{endpoint.name} accepts connections at localhost:{endpoint.port}")
        announced.add(endpoint.name)
    if release.endpoints and not release.has_main_failed:
        main = release.endpoints[0]
        output(f"localhost:{main.port}" if main.protocol is Protocol.OTHER else main.url)
    elif not release.failures:
        pipeline.progress(f"{pipeline.options.name} is ready; it has no port at localhost")
        if (file := release.project.contents.compose_file) and pipeline.target.is_local:
            pipeline.progress(_publishing_advice(file))


def _publishing_advice(file: Path) -> str:
    others = sorted(other.name for other in file.parent.glob("*compose*.y*ml") if other != file)
    merged = f", or merge one of {', '.join(others)}: -f {file.name} -f {others[0]}" if others else ""
    return f"as with Compose, only a service's 'ports' are published: add them to {file.name}{merged}"


@dataclass(slots=True)
class _Edits:
    """How a source has changed since its image was rolled out. A new container needs all of that."""

    artifact: Artifact
    """Its latest build."""
    outside: Snapshot
    """The files that it watches outside its build context, as they were before the rollout."""
    compiled: SyncPlan = field(default_factory=dict)
    """What the latest build has in place of the files of the image that was rolled out."""
    files: set[Path] = field(default_factory=set)
    """The files that were edited since the latest build."""
    has_failed: bool = False
    """Whether a container did not take a sync, so that a rollout is due."""
    baseline: Snapshot = field(init=False)
    """All watched files as the containers have them without a sync."""

    def __post_init__(self) -> None:
        self.baseline = {**self.outside, **self.artifact.snapshot}


class WatchLoop:
    """Watches a project folder and syncs or redeploys it on each change, until cancelled.

    Failures are reported and do not end the loop.
    """

    def __init__(self, pipeline: Pipeline, output: Callable[[str], None]) -> None:
        self._pipeline = pipeline
        self._output = output
        self._clock, self._progress = pipeline.client.clock, pipeline.progress
        self._boundary = pipeline.options.boundary
        self._release: Release | None = None
        self._manifests: Snapshot = {}
        self._watched = WatchedFiles(pipeline.options, self._contents, self._watch_folder)
        self._watcher: inotify.Watcher | None = None
        self._edits: dict[str, _Edits] = {}
        self._syncer = Syncer(pipeline.client, self._progress)
        self._own_writes = OwnWrites(self._boundary)
        self._has_recovered = False
        """Whether the workloads of a failed start have become ready by themselves."""
        self._may_recover = False
        self._wake = asyncio.Event()
        self._poll_seconds = _POLL_SECONDS
        self._rescanned_at = 0.0
        self._rescan_seconds = 0.0
        """How long the last look at all files took."""
        self._refresh_seconds = 0.0
        """The same for the last look at those that inotify has named."""
        self._data_due = 0.0

    async def run(self) -> None:
        try:
            await self._watch()
        except asyncio.CancelledError:
            if self._may_have_data():
                await self._leave_data()
            raise

    async def _leave_data(self) -> None:
        data = self._pipeline.data
        await data.copy_ended()
        await data.copy_running()
        for name in sorted(data.holders):
            self._progress(f"note: what {name} writes from now on reaches the folder with the next dev or compose down")

    async def _watch(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow_pods(LogFollower(self._pipeline.client, group, self._output)))
            with inotify.watching(self._wake.set) as self._watcher:
                await self._rescan()
                while True:
                    if await self._try_update():
                        await self._wait_for_change()

    def _watch_folder(self, folder: Path) -> None:
        if self._watcher:
            self._watcher.add(folder)

    def synced_sources(self) -> list[str]:
        """Return the sources whose containers got files since their images were rolled out."""
        release = self._release
        return [name for name in release.artifacts if self._syncer.has_copied(release, name)] if release else []

    async def _try_update(self) -> bool:
        """Update the project and report a failure. Return False if the cluster was down, so that a retry may help."""
        try:
            await self._update()
        except _FORESEEN as error:
            self._progress(f"error: {error if isinstance(error, DevError) else one_sentence(error)}")
            if await self._wait_for_cluster():
                return False
            has_good_version = self._release and not self._release.failures
            self._progress("waiting for a change" + ("; the last good version runs" if has_good_version else ""))
        return True

    async def _wait_for_cluster(self) -> bool:
        """Wait until the cluster is available. Return whether it was not, so that a failed update is worth a retry."""
        if await self._is_cluster_available():
            return False
        self._progress("waiting for the cluster to come back")
        while not await self._is_cluster_available():
            await self._clock.sleep(_CLUSTER_POLL_SECONDS)
        await self._rescan()
        return True

    async def _is_cluster_available(self) -> bool:
        target = self._pipeline.target
        try:
            await self._pipeline.client.request("GET", "/readyz", accept="*/*")
            if target.is_local:
                await NodeImageStore(target.layout).call("ImageFsInfo", {})
        except _FORESEEN as error:
            return isinstance(error, StatusError) and error.code < 500  # a refusal is an answer
        return True

    def _contents(self) -> Contents:
        return self._pipeline.options.contents(is_local=self._pipeline.target.is_local)

    async def _rescan(self) -> set[Path]:
        """Look at all files, and return those that have changed."""
        began = self._clock.monotonic()
        changed = await asyncio.to_thread(self._watched.rescan)
        self._rescanned_at = self._clock.monotonic()
        self._rescan_seconds = self._rescanned_at - began
        return changed

    async def _wait_for_change(self) -> None:
        """Wait until the watched files have changed and writing has paused, a sync has failed, or a failure is over."""
        failed = self._failed()
        while self._failed() <= failed and not self._has_recovered:
            if self._clock.monotonic() >= self._data_due:
                await self._copy_data()
            # Even with notifications there is a pause, as a log or a database may be written all the time.
            await self._clock.sleep(min(_IDLE_FACTOR * self._refresh_seconds, _NOTIFIED_PAUSE_SECONDS))
            is_notified = await self._is_woken(min(self._seconds_until_poll(), _NOTIFIED_POLL_SECONDS))
            changed = await self._notified_changes() if is_notified else set()
            if not self._seconds_until_poll():
                changed |= await self._polled_changes()
            if changed:
                edited = {file for file in changed if not self._is_copied(file)}
                if any(map(self._may_be_data, edited)):  # its sync would overwrite the container's version
                    await self._copy_data()
                return

    def _is_all_notified(self) -> bool:
        return self._watcher is not None and self._watcher.sees_all and self._watched.is_all_watched

    def _seconds_until_poll(self) -> float:
        if self._is_all_notified():
            pause = max(_NOTIFIED_POLL_SECONDS, _NOTIFIED_IDLE_FACTOR * self._rescan_seconds)
        else:
            pause = max(self._poll_seconds, _IDLE_FACTOR * self._rescan_seconds)
        return max(self._rescanned_at + pause - self._clock.monotonic(), 0.0)

    async def _notified_changes(self) -> set[Path]:
        """Wait until the notifications pause, and look at the files that they have named."""
        assert self._watcher is not None, "the loop runs"
        for _ in range(_SETTLE_ROUNDS):
            if not await self._is_woken(_SETTLE_SECONDS):
                break
        began = self._clock.monotonic()
        changed = await asyncio.to_thread(self._watched.refresh, self._watcher.take())
        self._refresh_seconds = self._clock.monotonic() - began
        if changed:
            self._poll_seconds = _NOTIFIED_POLL_SECONDS
        return changed

    async def _polled_changes(self) -> set[Path]:
        """Look at all files. If some have changed, look again until two looks agree."""
        changed = latest = await self._rescan()
        for _ in range(_SETTLE_ROUNDS):
            if not latest:
                break
            await self._clock.sleep(2 * _SETTLE_SECONDS)
            latest = await self._rescan()
            changed = changed | latest
        return changed

    def _may_be_data(self, file: Path) -> bool:
        if not self._may_have_data():
            return False
        return is_data(file.name) or file in self._pipeline.data.copied or may_be_declared_data(file)

    def _may_have_data(self) -> bool:
        return self._release is not None and any(one.sources_path for one in self._release.artifacts.values())

    async def _copy_data(self) -> None:
        if not self._may_have_data():
            return
        await self._pipeline.data.copy_ended(waits=False)
        await self._pipeline.salvaged.collect()
        await self._pass_on_late_files()
        began = self._clock.monotonic()
        await self._pipeline.data.copy_running()
        ended = self._clock.monotonic()
        self._data_due = ended + max(_DATA_SECONDS, _IDLE_FACTOR * (ended - began))

    async def _pass_on_late_files(self) -> None:
        try:
            if self._release:
                for name in await pass_on_late_files(self._pipeline, self._release):
                    self._edits[name].has_failed = True
        except _FORESEEN as error:
            self._progress(f"warning: files of ended pods wait for the next deployment: {one_sentence(error)}")

    def _is_copied(self, file: Path) -> bool:
        """Whether a file is as it came from a container."""
        copied = self._pipeline.data.copied if self._may_have_data() else {}
        return file in copied and self._watched.state_of(file) == copied[file]

    def _failed(self) -> set[str]:
        return {name for name, edits in self._edits.items() if edits.has_failed}

    async def _is_woken(self, seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with timeout(self._clock, seconds):
                await self._wake.wait()
        is_woken = self._wake.is_set()
        self._wake.clear()
        return is_woken

    async def _update(self) -> None:
        release = self._release
        watched = self._watched
        has_recovered = self._has_recovered
        self._has_recovered = False
        contents = watched.contents
        stale = await self._sync_all(release, contents) if release and contents else set()
        if stale or watched.is_search_due or not contents:
            contents = await asyncio.to_thread(watched.search)
        manifests = watched.manifests
        is_edited = not release or bool(stale) or (manifests, contents) != (self._manifests, release.project.contents)
        if is_edited or has_recovered:
            self._may_recover = False
            await self._redeploy(stale)
            self._manifests = manifests
            self._may_recover = is_edited  # once for each edit, as a workload may be ready only at times

    async def _redeploy(self, stale: set[str]) -> None:
        last = self._release
        watched = self._watched
        await asyncio.to_thread(self._own_writes.before_rollout, watched.sources, watched.source_files())
        try:
            release = self._release = await self._pipeline.run(last, stale)
            self._own_writes.after_good_start()
        except FailedStartError as error:  # what works is followed and synced, and an edit may mend the rest
            release = self._release = error.release
            self._progress(f"error: {error}")
            present = await asyncio.to_thread(watched.present_source_files)
            if output := await asyncio.to_thread(self._own_writes.after_failed_start, present):
                names = min(output).name + (f" and {len(output) - 1} more" if len(output) > 1 else "")
                self._progress(f"not trying again for changes of {names}, which a container seems to write")
        watched.built = release.project.sources
        self._syncer.forget_other_builds(release)
        for name, artifact in release.artifacts.items():
            if not last or last.build_ids.get(name) != release.build_ids[name]:
                files = (await asyncio.to_thread(watched.of, artifact.source)).files
                context = artifact.source.directory
                outside = {file: state for file, state in files.items() if not file.is_relative_to(context)}
                self._edits[name] = _Edits(artifact, outside)
        for name, obstacle in release.sync_obstacles.items():
            if not last or last.sync_obstacles.get(name) != obstacle:
                self._progress(f"edits of {name} are rebuilt, not synced: {obstacle}")
        await self._conclude(release, is_first=last is None)

    async def _conclude(self, release: Release, *, is_first: bool) -> None:
        announce(self._pipeline, release, self._output)
        if not release.failures:
            await self._pipeline.clean_up(release)
        if is_first:
            self._progress("watching for changes; Ctrl-C ends that and leaves the application running")

    async def _sync_all(self, release: Release, contents: Contents) -> set[str]:
        """Sync every source, and return those that need a rollout. A syntax error holds up only its own source."""
        stale = set()
        errors = []
        for name in release.artifacts:
            try:
                if not await self._sync(release, name, contents):
                    stale.add(name)
            except DevError as error:
                errors.append(str(error))
                await self._pipeline.updates.note_failed_sync(release.artifacts[name].source, error)
        if errors:
            raise DevError("\n".join(errors))
        return {name for name in sorted(stale) if not await self._sync_compiled(release, name)}

    async def _sync(self, release: Release, name: str, contents: Contents) -> bool:
        """Sync the edits of the source ``name`` into its running containers. Return False if they take a rebuild."""
        edits = self._edits[name]
        source = edits.artifact.source
        watched = await asyncio.to_thread(self._watched.of, source)
        files = watched.files
        differing = await asyncio.to_thread(watched.changed_since, edits.baseline)
        changed = await asyncio.to_thread(self._own_writes.without_rewrites, differing)
        # Beside a kustomization or chart, any YAML file counts as a manifest, but may be the application's own.
        if source.directory not in contents.manifest_places:
            changed = {file for file in changed if file not in self._watched.manifests}
        copied = set(filter(self._is_copied, changed))
        if release.has_failed(name):  # only a rollout shows that it works, and starts its dependents
            edits.has_failed |= self._own_writes.has_edit(changed - copied, files)
            return not edits.has_failed
        edits.files |= changed
        plan = await asyncio.to_thread(plan_files, edits.artifact, edits.files, copied)
        if plan is None and copied:  # only a new pod would need them, which is not worth a rebuild for each write
            plan = await asyncio.to_thread(plan_files, edits.artifact, edits.files - copied)
        return plan is not None and await self._deliver(release, name, edits.compiled | plan)

    async def _sync_compiled(self, release: Release, name: str) -> bool:
        """Rebuild the source ``name`` and sync what its image has gained. Return False if that takes a rollout."""
        edits = self._edits[name]
        source = edits.artifact.source
        users = workloads.users_of(name, release.project.objects)
        can_sync = name in release.sync_tokens and all(workloads.keeps_running(*user) for user in users)
        if not can_sync or edits.has_failed or not is_compiled(source, edits.files):
            return False
        artifact = await self._pipeline.prepare(source)
        try:
            plan = await asyncio.to_thread(plan_image_update, edits.artifact.image, artifact.image)
        except FileNotFoundError, NotFoundError:  # the build cache has been pruned
            return False
        # A file that was synced before, and is the same in both images, would keep its edit.
        synced = {
            path for path, file in self._syncer.plan_of(release, name).items() if edits.compiled.get(path) != file
        }
        if plan is None or not synced <= plan.keys() or not await self._deliver(release, name, edits.compiled | plan):
            return False
        self._edits[name] = _Edits(artifact, edits.outside, edits.compiled | plan)
        if not plan:
            self._progress(f"the image of {name} is unchanged")
        return True

    async def _deliver(self, release: Release, name: str, plan: SyncPlan) -> bool:
        edits = self._edits[name]
        earlier = self._syncer.plan_of(release, name)
        while plan and plan != self._syncer.plan_of(release, name) and not edits.has_failed:
            try:
                edits.has_failed = not await self._syncer.sync(release, name, plan, await self._pods())
            except UnreachableError as error:
                logger.debug("waiting to sync %s: %s", name, error)
                await self._clock.sleep(_POD_POLL_SECONDS)
        if not edits.has_failed:
            await self._pipeline.updates.note_sync(edits.artifact.source, has_copied=bool(plan) and plan != earlier)
        return not edits.has_failed

    async def _notice_recovery(self, release: Release) -> None:
        """Ask for a deployment, which starts what was held back, if all failed workloads have become ready."""
        failed = [
            change
            for change in release.applied
            if is_awaited(change.obj) and workloads.describe(change.obj) in release.failures
        ]
        live = [await self._pipeline.client.get(change.resource, change.name, change.namespace) for change in failed]
        if live and all(map(is_rolled_out, live)) and self._may_recover and release is self._release:
            self._has_recovered = True
            self._may_recover = False
            self._wake.set()

    async def _pods(self) -> list[JSONObject]:
        namespaces = (
            {change.namespace for change in self._release.applied if change.namespace} if self._release else set()
        )
        return await list_pods(self._pipeline.client, self._pipeline.options.name, namespaces)

    async def _follow_pods(self, follower: LogFollower) -> None:
        """Poll for new containers, stream their logs, and sync the files that changed since their image was built."""
        last_failure = ""
        while True:
            try:
                follower.follow(pods := await self._pods())
                release = self._release
                if release:
                    for name in await self._syncer.catch_up(release, pods):
                        self._edits[name].has_failed = True
                        self._wake.set()
                if release and release.failures and self._may_recover:
                    await self._notice_recovery(release)
                last_failure = ""
            except _FORESEEN as error:
                if last_failure != (last_failure := one_sentence(error)):
                    self._progress(f"warning: cannot follow the pods: {last_failure}")
            await self._clock.sleep(_POD_POLL_SECONDS)
