"""The TTL-after-finished controller, which deletes finished Jobs.

Upstream counterpart: ``pkg/controller/ttlafterfinished``.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import JOBS
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext


class TTLAfterFinishedController:
    """Deletes finished Jobs and their dependents after ttlSecondsAfterFinished."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        jobs = context.informers.informer(JOBS)
        self._jobs = jobs.store
        self.runner = Runner("ttl-after-finished", self.sync, context.clock)
        self.runner.watch(jobs, when=lambda _old, new: new is not None)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        cached = self._jobs.get(key)
        left = seconds_left(cached, self._clock.now()) if cached else None
        if left is None:
            return None
        if left > 0:
            return Result(after=left)
        # The time may have been extended since: only the server's own object decides.
        namespace, name = split_key(key)
        with suppress_status(404):
            job = await self._client.get(JOBS, name, namespace)
            left = seconds_left(job, self._clock.now())
            if left is None or left > 0:
                return Result(after=left or 0.0)
            metadata = job["metadata"]
            options = DeleteOptions("Foreground", uid=metadata["uid"], resource_version=metadata["resourceVersion"])
            await self._client.delete(JOBS, name, namespace, options=options)
        return None


def seconds_left(job: JSONObject, now: float) -> float | None:
    """Return the seconds until a finished Job's ``ttlSecondsAfterFinished`` expires, or None if none applies."""
    ttl = job["spec"].get("ttlSecondsAfterFinished")
    if ttl is None or job["metadata"].get("deletionTimestamp"):
        return None
    found = (job.get("status") or {}).get("conditions")
    for kind in ("Complete", "Failed"):
        condition = conditions.find(found, kind)
        if condition is not None and condition["status"] == "True":
            return max(0.0, parse_rfc3339(condition["lastTransitionTime"]) + float(ttl) - now)
    return None
