"""Container lifecycle hooks: postStart runs alongside the entrypoint, preStop before the stop signal.

A postStart hook runs at least once per container instance; a marker file records completion across agent restarts.
Upstream counterpart: kubelet's ``lifecycle`` handler runner.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.handlers import UnsupportedHandlerError, attempt, http_hook
from sextant._systems.kubernetes.node.pod.spec import app_containers, init_containers
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus

type Report = Callable[[str, str], None]

POST_START_SECONDS = 600.0

logger = logging.getLogger("sextant.node.hooks")


async def run_hook(
    hook: JSONMapping, container: JSONMapping, run_id: str, address: str, cri: CRIClient, clock: Clock, seconds: float
) -> str:
    """Run a postStart or preStop hook for at most ``seconds``; return the failure message, or "" on success.

    ``container`` is the container's spec, ``run_id`` its CRI container id, and ``address`` the pod's IP.
    """
    if "sleep" in hook:
        await clock.sleep(min(float(hook["sleep"].get("seconds") or 0), seconds))
        return ""

    async def command(words: list[str]) -> str:
        output, code = await cri.exec_sync(run_id, words, max(1, int(seconds)))
        return f"command exited with {code}: {output.decode(errors='replace').strip()}" if code else ""

    try:
        async with asyncio.timeout(seconds):
            if "httpGet" not in hook:
                return await attempt(hook, container, address, command)
            await http_hook(hook["httpGet"], container, address)
            return ""
    except TimeoutError:
        return f"not finished within {seconds:.0f} s"
    except (OSError, TransportError, CRIError, UnsupportedHandlerError) as error:
        return str(error)


class PostStartHooks:
    """Runs the postStart hooks of one pod's containers, each in its own task."""

    def __init__(
        self, cri: CRIClient, clock: Clock, pod_dir: Path, changed: Callable[[], None], report: Report
    ) -> None:
        self._cri = cri
        self._clock = clock
        self._pod_dir = pod_dir
        self._changed = changed
        self._report = report
        self._known: set[str] = set()
        self._tasks = TaskSet(lambda error: logger.error("a hook crashed", exc_info=error))
        self.pending: set[str] = set()
        self.failed: set[str] = set()

    def ensure(self, pod: JSONMapping, observed: RuntimePodStatus, address: str) -> None:
        """Start the postStart hook of each running container that has not run it yet.

        ``observed`` is the pod's runtime status, and ``address`` its IP.
        """
        present = {run.id for runs in observed.containers.values() for run in runs}
        self._known &= present
        self.failed &= present
        for container in (*init_containers(pod), *app_containers(pod)):
            hook = (container.get("lifecycle") or {}).get("postStart")
            run = observed.latest(container["name"])
            if not hook or run is None or not run.is_running or run.id in self._known:
                continue
            self._known.add(run.id)
            if not self._mark(run).exists():
                self.pending.add(run.id)
                self._tasks.spawn(self._run(hook, container, run, address), name=f"postStart {run.name}")

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _run(self, hook: JSONMapping, container: JSONMapping, run: Container, address: str) -> None:
        error = await run_hook(hook, container, run.id, address, self._cri, self._clock, POST_START_SECONDS)
        if error:
            self._report("FailedPostStartHook", f"PostStartHook failed: {error}")
            self.failed.add(run.id)
        else:
            try:
                await asyncio.to_thread(self._set_mark, run)
            except OSError as problem:  # a full disk must not keep the container from becoming ready
                logger.warning("the postStart hook of %s runs again if the node restarts: %s", run.name, problem)
        self.pending.discard(run.id)
        self._changed()

    def _set_mark(self, run: Container) -> None:
        mark = self._mark(run)
        mark.parent.mkdir(parents=True, exist_ok=True, mode=0o750)
        mark.touch()

    def _mark(self, run: Container) -> Path:
        return self._pod_dir / "containers" / run.name / f"{run.attempt}.post-start"
