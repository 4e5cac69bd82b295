"""Starts, stops and restarts containers.

    created, exited --start--> running <--> paused
    running, paused --exit--> exited, or restarting if the restart policy says so
    restarting --delay--> running;  --stop--> exited;  --failed start--> restarting, with a longer delay

Each change holds the container's lock. A wait for an exit does not, since the exit needs it.
"""

import asyncio
import contextlib
import logging
import signal
from collections.abc import Coroutine
from typing import Any

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.kube.client.retries import retrying
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers import creation, health, pods
from sextant._systems.containers.docker.containers.copies import SupersededError, require_no_workload
from sextant._systems.containers.docker.containers.launch import UNKNOWN_EXIT_CODE, Launch, ProcessError
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.errors import ConflictError, DockerError, NotFoundError, NotModifiedError
from sextant._systems.containers.docker.model import restarts
from sextant._systems.containers.docker.model.health import Check, starting
from sextant._systems.containers.docker.model.pod import DEFAULT_STOP_SECONDS
from sextant._systems.containers.docker.model.signals import parse_signal
from sextant._systems.containers.docker.store.files import describe_missing_image
from sextant._systems.containers.docker.store.service import Run
from sextant._systems.containers.docker.times import SECOND
from sextant._systems.containers.docker.volumes.mounting import MissingSubpathError
from sextant._systems.containers.runtime.pods.containers import LOST_CODE
from sextant._systems.containers.runtime.pods.state import EXITED, RUNNING
from sextant._systems.kubernetes.node.lifecycle.freezer import Freezer

logger = logging.getLogger("sextant.docker")
_MAX_STOP_SECONDS = 10**8
_DEPENDENCY_SECONDS = 30
_IMAGE_POLL_SECONDS = 2.0
_SIGNAL_SECONDS = 30
_FINAL_ERRORS = (SupersededError, pods.DeletedNamespaceError, NotFoundError)
"""What ends a restart policy's attempts: another owner runs the service, or what the container needs was deleted."""


class Supervisor:
    """Changes the states of containers."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._daemon = parts.daemon
        self._store = parts.store
        self._restarted_by_client: list[str] = []
        """The IDs of the containers between the two halves of ``restart``, which ``AutoRemove`` spares."""

    # --- starts -------------------------------------------------------------------------------------------------------

    async def start(self, container: Container, *, can_wait: bool = False) -> None:
        """Start a container. With ``can_wait``, raise ``LockedError`` if it could keep its user after others stop."""
        async with self._store.lock(container):
            if container.state.status == "paused":
                raise ConflictError("cannot start a paused container, try unpause instead")
            has_failed_restart = container.state.status == "restarting" and container.state.error
            if container.state.is_running and not has_failed_restart:
                raise NotModifiedError("container is already running")
            if container not in self._store:
                raise ConflictError("container is marked for removal and cannot be started")
            container.is_stopped_by_user = False
            await self._launch(container, resets_count=True, can_wait=can_wait)

    async def restart(self, container: Container, signal_name: str, seconds: int | None) -> None:
        self._restarted_by_client.append(container.id)
        try:
            with contextlib.suppress(NotModifiedError):
                await self.stop(container, signal_name, seconds)
        finally:
            self._restarted_by_client.remove(container.id)
        with contextlib.suppress(NotModifiedError):
            await self.start(container)
        self._store.emit(container, "restart")

    async def _launch(
        self, container: Container, delay: float = 0.0, *, resets_count: bool = False, can_wait: bool = False
    ) -> None:
        """Start a run. ``delay`` is how long the restart policy has waited for it.

        As in Docker, a start that fails before it gets to the process, say at a network, keeps the count of restarts.
        """
        state = container.state
        run = self._store.runs[container.id] = Run()
        earlier_count = container.restart_count
        if resets_count:
            container.restart_count = 0
        try:
            await Launch(self._parts, container, run, can_wait=can_wait).start()
        except Exception as error:
            if not isinstance(error, ProcessError):
                container.restart_count = earlier_count
            await self._record_failed_start(container, error)
            raise
        assert run.task is not None, "its process runs"
        state.status = "running"
        state.started_at = run.task.started_at
        state.exit_code, state.error, state.is_oom_killed, state.is_lost = 0, "", False, False
        if Check.of(container.config):
            state.health = starting(state.health)
        self._daemon.spawn(self._supervise(container, run, delay), "supervise a container")
        await self._store.checkpoint(container)
        self._store.emit(container, "start")

    async def _record_failed_start(self, container: Container, error: Exception) -> None:
        state = container.state
        await self._clean_up(container)
        state.error = one_sentence(error)
        if state.status == "restarting":  # `_restart_after` tries again
            await self._store.checkpoint(container)
            return
        state.exit_code = error.exit_code if isinstance(error, ProcessError) else state.exit_code or UNKNOWN_EXIT_CODE
        if container.host_config["AutoRemove"]:
            await self._auto_remove(container)
        else:
            await self._store.checkpoint(container)

    # --- exits --------------------------------------------------------------------------------------------------------

    async def _supervise(self, container: Container, run: Run, previous_delay: float) -> None:
        """Follow a run to its end, and then apply the restart policy or ``AutoRemove``."""
        assert run.task is not None, "its process runs"
        state = container.state
        if check := Check.of(container.config):
            await first_of(run.task.exited.wait(), health.monitor(self._parts, container, check))
        await run.task.exited.wait()
        async with self._store.lock(container):
            await self._record_exit(container, run)
            if not run.is_stopping and _should_restart(container):
                state.status = "restarting"
                container.restart_count += 1
            is_removed = container.host_config["AutoRemove"] and container.id not in self._restarted_by_client
            if not is_removed:
                await self._store.checkpoint(container)
            ran_seconds = max(0, state.finished_at - state.started_at) // SECOND
            self._store.emit(container, "die", exitCode=str(state.exit_code), execDuration=str(ran_seconds))
            self._store.notify(container)
            if is_removed:
                await self._auto_remove(container)
        if state.status == "restarting":
            await self._restart_after(container, restarts.next_delay(previous_delay, ran_seconds), state.finished_at)

    async def _record_exit(self, container: Container, run: Run) -> None:
        state, task = container.state, run.task
        if task is not None and task.reason == "OOMKilled":
            state.is_oom_killed = True
            self._store.emit(container, "oom")
        await self._clean_up(container)
        state.status = "exited"
        if task is not None and task.state == EXITED:
            state.exit_code, state.finished_at = task.exit_code, task.finished_at
            state.is_lost = task.reason == "Unknown"
        else:
            state.is_lost = True
            state.exit_code, state.finished_at = LOST_CODE, self._daemon.now()
            container.pod = ""  # the node would try to start it
        pods.delete_later(self._daemon, container.namespace, container.failed_pod)
        container.failed_pod = container.pod if state.exit_code and not run.is_stopping else ""
        if state.health is not None:
            state.health["Status"] = "unhealthy"

    async def _clean_up(self, container: Container) -> None:
        """Release what a run has held. No failure keeps the run from ending."""
        for release in (self._parts.streams.finish, self._parts.networks.tear_down, self._parts.volumes.unmount):
            try:
                await release(container)
            except Exception:
                logger.exception("a part of the run of container %s was not cleaned up", container.name)
        del self._store.runs[container.id]

    async def _auto_remove(self, container: Container) -> None:
        async def remove() -> None:
            if container in self._store:
                await creation.destroy(self._parts, container, removes_volumes=True)

        await retrying(f"removing container {container.name}", remove, self._daemon.clock)

    async def _restart_after(self, container: Container, delay: float, exited_at: int) -> None:
        """Start a container that restarts since its exit at ``exited_at``, unless a client stops or starts it first.

        The cause of a failed start may pass, as a full disk does, so a task of its own tries again. Unlike a run, such
        an attempt does not count against the policy's limit. Attempts must not go on beside another owner's copy: one
        of them would take the service back while that copy restarts.
        """
        await self._daemon.clock.sleep(delay)
        while self._daemon.is_shutting_down:  # a shutdown that fails reopens the node
            await self._daemon.clock.sleep(1.0)
        async with self._store.lock(container):
            if container.state.status == "restarting" and container.state.finished_at == exited_at:
                try:
                    await require_no_workload(self._daemon, container)
                    await self._launch(container, delay)
                except Exception as error:  # noqa: BLE001 - the container's state has it too
                    await self._follow_failed_restart(container, error, delay)

    async def _follow_failed_restart(self, container: Container, error: Exception, previous_delay: float) -> None:
        state = container.state
        state.error = one_sentence(error)
        if isinstance(error, _FINAL_ERRORS) and not isinstance(error, MissingSubpathError):
            logger.warning("container %s is not restarted: %s", container.name, state.error)
            await self._cancel_restart(container)
            return
        delay = restarts.delay_after_failed_start(previous_delay)
        logger.warning("container %s is tried again in %g s: %s", container.name, delay, state.error)
        self._daemon.spawn(self._restart_after(container, delay, state.finished_at), "restart a container")

    async def _cancel_restart(self, container: Container) -> None:
        container.state.status = "exited"
        await self._store.checkpoint(container)
        self._store.notify(container)

    # --- signals ------------------------------------------------------------------------------------------------------

    async def stop(self, container: Container, signal_name: str, seconds: int | None) -> None:
        """Send the stop signal, and SIGKILL after ``seconds``, unless those are negative."""
        if seconds is None:
            seconds = container.config.get("StopTimeout")
        if seconds is None:
            seconds = DEFAULT_STOP_SECONDS
        exited = await self._in_time(self._begin_stop(container, signal_name))
        await asyncio.wait([exited], timeout=seconds if 0 <= seconds < _MAX_STOP_SECONDS else None)
        if not exited.done():
            await self._in_time(self._force_stop(container, exited))
        self._store.emit(container, "stop")

    async def _begin_stop(self, container: Container, signal_name: str) -> asyncio.Future[int]:
        async with self._store.lock(container):
            if not container.state.is_running:
                raise NotModifiedError("container is already stopped")
            number = parse_signal(signal_name or container.config.get("StopSignal") or "TERM")
            await self._signal(container, number, is_stop=True)
            return self._store.wait(container, "not-running")

    async def _force_stop(self, container: Container, exited: asyncio.Future[int]) -> None:
        async with self._store.lock(container):
            if not exited.done():
                await self._signal(container, signal.SIGKILL, is_stop=True)
        await exited

    async def _in_time[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        """Fail if ``work`` hangs, as on a process in a dead mount. It goes on, so a late exit is still recorded."""

        async def attempt() -> Result | DockerError:
            try:
                return await work
            except DockerError as error:  # the client's, not one for the node's log
                return error

        try:
            async with timeout(self._daemon.clock, _SIGNAL_SECONDS):
                outcome = await self._daemon.shield(attempt())
        except TimeoutError:
            raise DockerError("tried to kill container, but did not receive an exit event") from None
        if isinstance(outcome, DockerError):
            raise outcome
        return outcome

    async def kill(self, container: Container, number: int) -> None:
        """Send a signal. After SIGKILL, wait for the exit."""
        await self._in_time(self._kill(container, number))

    async def _kill(self, container: Container, number: int) -> None:
        stop_signal = container.config.get("StopSignal")
        is_stop = number == signal.SIGKILL or not stop_signal or number == parse_signal(stop_signal)
        async with self._store.lock(container):
            if not container.state.is_running:
                raise ConflictError(f"container {container.id} is not running")
            await self._signal(container, number, is_stop=is_stop)
        if number == signal.SIGKILL:
            await self._store.wait(container, "not-running")

    async def _signal(self, container: Container, number: int, *, is_stop: bool) -> None:
        container.is_stopped_by_user = True
        run = self._store.runs.get(container.id)
        if run is None or run.task is None:
            if is_stop:
                await self._cancel_restart(container)
            return
        run.is_stopping |= is_stop
        if container.host_config["RestartPolicy"]["Name"] == "unless-stopped":
            await self._store.checkpoint(container)
        runtime = self._daemon.pods.containers
        if run.task.state == RUNNING:
            await (runtime.kill(run.task) if number == signal.SIGKILL else runtime.send_signal(run.task, number))
        self._store.emit(container, "kill", signal=str(int(number)))
        if is_stop and container.state.status == "paused" and run.task.state == RUNNING:
            await self._store.set_paused(container, is_paused=False)

    # --- recovery -----------------------------------------------------------------------------------------------------

    async def recover(self) -> None:
        """Take over the runs that go on, and treat the other containers as Docker does at its own start."""
        for container in self._store.all():
            await self._recover_state(container)
        await pods.remove_strays(self._daemon, self._store.all())
        attempts = {one.id: asyncio.Event() for one in self._store.all() if one.state.status == "restarting"}
        for container in self._store.all():
            if run := self._store.runs.get(container.id):
                self._daemon.spawn(self._supervise(container, run, 0.0), "supervise a container")
            elif container.id in attempts:
                self._daemon.spawn(self._restart_in_turn(container, attempts), "restart a container")

    async def _recover_state(self, container: Container) -> None:
        if run := self._store.runs.get(container.id):
            if run.task is not None and run.task.state == RUNNING:
                is_in_backup = Freezer(self._daemon.node.data_dir, None).epoch() is None
                if not is_in_backup:  # the crash may have come between a pause and its record
                    is_paused = self._daemon.context.cgroups.is_frozen(run.task.cgroups_path)
                    container.state.status = "paused" if is_paused else "running"
                return
            await self._record_exit(container, run)
            await self._store.save(container)
        if container.state.status == "removing":  # a save has overlapped a removal that did not finish
            container.state.status = "exited"
        if container.state.status == "created":
            return
        if container.host_config["AutoRemove"]:
            await self._auto_remove(container)
        elif container.state.status == "restarting" or _should_restart(container):
            container.state.status = "restarting"
            container.restart_count = 0
            container.is_stopped_by_user = False

    async def _restart_in_turn(self, container: Container, attempts: dict[str, asyncio.Event]) -> None:
        """Restart a container after those whose namespaces it joins, or to which it has links.

        It also waits for its image, which a restored backup lacks.
        """
        while container.state.status == "restarting" and not self._store.files.find_image(container):
            if container.state.error != (error := describe_missing_image(container)):
                container.state.error = error
                await self._store.checkpoint(container)
            await self._daemon.clock.sleep(_IMAGE_POLL_SECONDS)
        modes = (container.host_config[key] for key in ("NetworkMode", "PidMode", "IpcMode"))
        joined = [mode.removeprefix("container:") for mode in modes if mode.startswith("container:")]
        with contextlib.suppress(TimeoutError, NotFoundError):  # the start then names what is missing
            async with timeout(self._daemon.clock, _DEPENDENCY_SECONDS):
                for term in (*joined, *container.links.values()):
                    if attempt := attempts.get(self._store.get(term).id):
                        await attempt.wait()
        await self._restart_after(container, 0.0, container.state.finished_at)
        attempts[container.id].set()


def _should_restart(container: Container) -> bool:
    return restarts.should_restart(
        container.host_config["RestartPolicy"],
        container.state.exit_code,
        container.restart_count,
        is_stopped_by_user=container.is_stopped_by_user,
    )
