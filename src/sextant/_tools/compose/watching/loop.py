"""Compares snapshots of the watched files, and carries out the rules for those that differ.

Beyond Compose, and as in ``dev``'s loop: an edit of a Compose file or Dockerfile is applied, a failed sync becomes a
rebuild, a container that another command has created gets the earlier edits, and no failure ends the loop.
Only a takeover from ``dev`` must succeed before the loop begins.
"""

import asyncio
import contextlib
import json
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock, timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.linux import inotify
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.compose.convergence.backend import EngineBackend
from sextant._tools.compose.convergence.creation import Convergence
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.definition import Definition, load_definition, with_running
from sextant._tools.compose.engine.client import EngineError, NoEngineError
from sextant._tools.compose.engine.lifecycle import services_of
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.output import show
from sextant._tools.compose.overrides import scaled
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.steps.restarting import restart_services
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.watching.rules import WatchedService
from sextant._tools.compose.watching.syncing import Edit, execute, sync
from sextant._tools.project.sources.watch_rules import WatchAction
from sextant._tools.project.sources.watching import EMPTY_FOLDER, Snapshot, changed_files, snapshot_of_files
from sextant._tools.project.sync.planning import covers

_POLL_SECONDS = 1.0
_SETTLE_SECONDS = 0.1
_IDLE_FACTOR = 10
"""Without notifications, scanning takes a tenth of a processor at most."""
_COMPOSE_FILES = ""
"""The key of their snapshot, beside those of the services."""
_FORESEEN = (SextantError, OSError, TransportError)


class Watcher:
    """Keeps the services that a ``creation`` chooses up to date."""

    def __init__(self, backend: EngineBackend, creation: Creation, printer: Printer) -> None:
        project = backend.project
        assert project.definition is not None, "a verb that creates has files"
        self._project = project
        self._backend = backend
        self._creation = creation
        self._printer = printer
        self._define(project.definition)
        self._seen = self._scan()
        self._stale: dict[str, bool] = {}
        """The services that await a build and start, and whether even unchanged containers are then replaced."""
        self._edits: dict[str, set[Edit]] = {}
        """By service, what was synced since its build."""
        self._synced_ids: set[str] = set()

    def run(self, to_start: Collection[str], *, must_start: bool) -> None:
        """Build and start some services, then watch until interrupted. With ``must_start``, a failed start raises."""
        self._stale = dict.fromkeys(to_start, False)
        with contextlib.nullcontext() if must_start else self._reporting():
            self._converge(list(to_start), self._creation)
        for service in self.services.values():
            with self._reporting():
                self._sync(service, set(self._initial_edits(service)))
        show("Watch enabled")
        while True:
            with self._reporting():
                self._update(asyncio.run(self._next_scan()))

    def _define(self, definition: Definition) -> None:
        definition = scaled(definition, self._creation.scale)
        self.services = {
            key: WatchedService(definition, key) for key in self._backend.chosen(definition, self._creation)
        }
        self._definition = self._project.definition = definition
        for key, service in self.services.items():
            for warning in service.warnings:
                self._project.output.warn(warning.text)
            if service.is_built and not service.rules:
                self._project.output.warn(
                    f"service {key}: its files are not watched, as it has no 'develop.watch': 'sextant dev' needs none"
                )

    @contextlib.contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except _FORESEEN as error:
            self._project.output.progress(f"error: {error}")

    # --- noticing -----------------------------------------------------------------------------------------------------

    def _scan(self) -> dict[str, Snapshot]:
        own = snapshot_of_files([*self._definition.files, *self._definition.model.files])
        return {_COMPOSE_FILES: own} | {key: service.snapshot() for key, service in self.services.items()}

    async def _next_scan(self) -> dict[str, Snapshot]:
        """Wait until a file has changed or a container lacks edits, and the engine answers."""
        clock = SystemClock()
        wake = asyncio.Event()
        with inotify.watching(wake.set) as watcher:
            for folder in {file.parent for files in self._seen.values() for file in files}:
                watcher.add(folder)
            while True:
                await clock.sleep(_SETTLE_SECONDS)
                wake.clear()
                began = clock.monotonic()
                scan = self._scan()
                pause = max(_POLL_SECONDS, _IDLE_FACTOR * (clock.monotonic() - began))
                with contextlib.suppress(NoEngineError):
                    if scan != self._seen or any(map(self._lagging, self.services)):
                        self._project.engine.get("/version")
                        return scan
                with contextlib.suppress(TimeoutError):
                    async with timeout(clock, pause):
                        await wake.wait()

    def _lagging(self, key: str) -> list[Container]:
        containers = self._project.containers([key]) if self._edits.get(key) else []
        return [one for one in containers if one.id not in self._synced_ids]

    def _initial_edits(self, service: WatchedService) -> Iterator[Edit]:
        """Yield the files under ``initial_sync``. One that is older than the image need not be in that."""
        rules = [rule for rule, entry in service.rules if entry.get("initial_sync")]
        for file in self._seen[service.key].keys() - set(service.build_files):
            yield from (Edit(rule, file) for rule in rules if covers(rule, file) and service.copies(rule, file))

    # --- acting -------------------------------------------------------------------------------------------------------

    def _update(self, scan: dict[str, Snapshot]) -> None:
        changed = {key: changed_files(self._seen[key], files) for key, files in scan.items()}
        before = self._seen
        self._seen = scan
        due = set()
        for key, service in self.services.items():
            with self._reporting():
                if self._follow_rules(service, changed[key], before[key]):
                    due.add(key)
        if changed[_COMPOSE_FILES] or any(changed[key] & {*one.build_files} for key, one in self.services.items()):
            self._reload()
            due.update(self._stale)
        if not due & self._stale.keys():
            return
        for is_forced in (True, False):
            names = [key for key in self.services if self._stale.get(key) is is_forced]
            if names := [key for key in names if key in due or not is_forced]:
                show(f"Rebuilding service(s) {json.dumps(names)} after changes were detected...")
                self._converge(names, self._rebuild_of(names, is_forced=is_forced))

    def _rebuild_of(self, names: list[str], *, is_forced: bool) -> Creation:
        """Return the command's flags without those that were meant for the first start alone."""
        return replace(
            self._creation,
            services=tuple(names),
            force_recreate=is_forced,
            pull="policy",
            no_recreate=False,
            renew_anon_volumes=False,
            yes=True,
            remove_orphans=False,
        )

    def _reload(self) -> None:
        """Read the Compose files again, and mark the services whose definitions have changed."""
        before = self._definition
        choice = self._project.choice
        named = self._creation.services
        definition = load_definition(choice, named)
        if not definition or (definition.name, definition.directory) != (before.name, before.directory):
            raise RefusalError(f"the Compose files no longer define the project {before.name}")
        definition.require_complete(named)
        self._define(with_running(definition, choice, named, self._backend.inherited))
        shared = ("volumes", "networks", "secrets", "configs")
        kinds = {kind for kind in shared if before.model.document.get(kind) != definition.model.document.get(kind)}
        for key in self.services:
            entry = self._definition.services[key]
            if key not in self._seen or entry != before.services.get(key) or kinds & entry.keys():
                self._stale.setdefault(key, False)
        # Other files may be watched now, which is no edit of them.
        renewed = {_COMPOSE_FILES, *self._stale}
        self._seen = {key: now if key in renewed else self._seen[key] for key, now in self._scan().items()}

    def _follow_rules(self, service: WatchedService, files: set[Path], before: Snapshot) -> bool:
        """Sync, restart and run commands, or mark the service for a rebuild. Return whether any file concerns it."""
        key = service.key
        covered = ((rule, file) for rule, _ in service.rules for file in files if covers(rule, file))
        edits = {Edit(rule, file, was_folder=before.get(file) == EMPTY_FOLDER) for rule, file in covered}
        if files & {*service.build_files} or any(edit.rule.action is WatchAction.REBUILD for edit in edits):
            self._stale[key] = True
            return True
        if self._lagging(key):
            edits |= self._edits[key]
        if not edits:
            return False
        if not self._sync(service, {edit for edit in edits if service.copies(edit.rule, edit.path)}):
            return True
        rules = {edit.rule for edit in edits}
        has_ended = service.is_built and not self._project.containers([key])
        if has_ended or any(rule.action.endswith("restart") for rule in rules):
            restart_services(self._backend, [key], None)
            show(f'service(s) ["{key}"] restarted')
        for rule, entry in service.rules:
            if rule in rules and rule.action is WatchAction.SYNC_EXEC and rule.command:
                for container in self._project.containers([key]):
                    if code := execute(self._project, container, entry["exec"], self._printer):
                        self._project.output.warn(f"{rule.command[0]} exited with status {code} in {container.name}")
        return True

    def _sync(self, service: WatchedService, edits: set[Edit]) -> bool:
        """Copy edits into the service's containers. Return False if they take a rebuild."""
        key = service.key
        containers = self._project.containers([key], all=True)
        self._synced_ids.update(one.id for one in containers)
        if not edits:
            return True
        show(f'Syncing service "{key}" after {len(edits)} changes were detected')
        self._edits.setdefault(key, set()).update(edits)
        try:
            for container in containers:
                sync(self._project, container, edits, self._printer)
        except (RefusalError, EngineError) as error:
            if not service.is_built:
                raise
            self._project.output.warn(f"cannot sync {key}, so it needs a rebuild: {error}")
            self._stale[key] = True
            return False
        return True

    def _converge(self, names: list[str], creation: Creation) -> None:
        """Build and start services. Their dependencies are awaited, and started if the services never ran."""
        if not names:
            return
        project = self._project
        is_first = creation is self._creation or not project.containers(names)
        created = self._backend.with_inherited_dependencies(names) if is_first else names
        Convergence(self._backend, created, replace(creation, build=True)).run()
        for key in filter(self._definition.builder_of, names):
            self._edits.pop(key, None)
        self._stale |= dict.fromkeys(names, False)
        needed = self.services.keys() & self._definition.with_dependencies(names) if is_first else names
        Starter(self._backend, services_of(project.containers(needed, all=True))).start(creation.wait_timeout)
        for key in names:
            del self._stale[key]
