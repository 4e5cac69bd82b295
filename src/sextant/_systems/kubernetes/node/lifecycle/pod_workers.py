"""The set of a node's pod workers, which follows the pods that are bound to the node.

Upstream counterpart: kubelet's ``podWorkers``.
"""

import logging
from collections import UserDict
from collections.abc import Awaitable, Callable

from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.lifecycle.worker import PodWorker
from sextant._systems.kubernetes.node.pod.spec import is_mirror

MIRROR_SECONDS = 2.0
"""How long a mirror pod stays, so that a controller that replaces it does not spin."""

logger = logging.getLogger("sextant.node")


class PodWorkers(UserDict[str, PodWorker]):
    """Pod workers by UID.

    ``spawn`` is ``Host.spawn``. ``find_pod`` looks a Pod up by name and namespace. ``on_done`` is awaited with the UID
    of each pod that has terminated.
    """

    def __init__(
        self,
        services: PodServices,
        spawn: Callable[..., None],
        find_pod: Callable[[str, str], JSONObject | None],
        on_done: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        super().__init__()
        self._services = services
        self._spawn = spawn
        self._find_pod = find_pod
        self._on_done = on_done
        self._doomed_mirrors: set[str] = set()

    def event_handler(self) -> EventHandler:
        """Return the handler for an informer of the node's pods."""
        return EventHandler(lambda pod, _initial: self.sync(pod), self._changed, self.deleted)

    def sync(self, pod: JSONObject) -> None:
        """Pass a pod to its worker. A new worker waits for that of an older pod with the same name."""
        if is_mirror(pod):
            self._discard_mirror(pod)
            return
        worker = self.get(pod["metadata"]["uid"])
        if worker is not None:
            worker.update(pod)
        else:
            name = (pod["metadata"]["namespace"], pod["metadata"]["name"])
            older = [worker for worker in self.values() if worker.name == name and not worker.done.is_set()]
            self._begin(PodWorker(pod, self._services, older[-1] if older else None))

    def _discard_mirror(self, pod: JSONObject) -> None:
        """Delete a mirror pod, as the kubelet deletes one without a static pod. A failed request is repeated."""
        uid, name, clock = meta.uid(pod), f"mirror pod {meta.key_of(pod)}", self._services.client.clock
        if uid in self._doomed_mirrors or pod["metadata"].get("deletionGracePeriodSeconds") == 0:
            return

        async def delete() -> None:
            await clock.sleep(MIRROR_SECONDS)
            await guard(name, lambda: self._services.delete_pod(pod), clock, Backoff(1.0, 30.0), logger)
            self._doomed_mirrors.discard(uid)

        self._doomed_mirrors.add(uid)
        self._spawn(delete(), name=name)

    def _changed(self, old: JSONObject, new: JSONObject) -> None:
        if old["metadata"]["uid"] != new["metadata"]["uid"]:
            self.deleted(old)
        self.sync(new)

    def deleted(self, pod: Deleted) -> None:
        last = last_state(pod)
        worker = self.get(last["metadata"]["uid"])
        if worker is None:
            return
        if worker.done.is_set():
            del self[worker.uid]
        else:
            worker.remove(last)

    def terminate_orphan(self, pod: JSONObject) -> None:
        """Terminate a pod that exists on the node but no longer in the API."""
        worker = PodWorker(pod, self._services)
        worker.remove(pod)
        self._begin(worker)

    def wake(self, *uids: str) -> None:
        for uid in self.data.keys() & uids:
            self[uid].wake()

    def neighbours(self, pod: JSONObject) -> list[JSONObject]:
        """Return the other pods that use the node's resources.

        As in the kubelet, a force-deleted pod does not count while it stops: the scheduler no longer sees it.
        """
        others = (worker for uid, worker in self.items() if uid != pod["metadata"]["uid"])
        return [worker.reserved for worker in others if worker.is_counted and not worker.is_removed]

    def _begin(self, worker: PodWorker) -> None:
        self[worker.uid] = worker
        self._spawn(self._run(worker), name=f"pod {worker.label}")

    async def _run(self, worker: PodWorker) -> None:
        """Run a pod worker. If it fails, log the error and restart it, without affecting the node."""
        await guard(f"pod {worker.label}", worker.run, self._services.client.clock, Backoff(1.0, 30.0), logger)
        if self._on_done is not None:
            await self._on_done(worker.uid)
        self._services.forget(worker.uid)
        # one with finalizers is still in the API, and must not be begun anew
        namespace, name = worker.name
        found = self._find_pod(name, namespace)
        if found is None or found["metadata"]["uid"] != worker.uid:
            self.pop(worker.uid, None)
