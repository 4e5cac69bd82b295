"""Follows a node's sandboxes, and keeps the records of those that have ended. An idle node does no work here."""

import logging
from collections import Counter
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.flows import (
    DNS_SEARCH_ANNOTATION,
    RETENTION_SECONDS,
    Drop,
    NodeRecord,
    PodRecord,
    peer_of,
)
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.flows.lookups import Lookups
from sextant._systems.kubernetes.node.flows.sandbox import SandboxRecording
from sextant._systems.kubernetes.node.pod.dns import MAX_SEARCH_BYTES, MAX_SEARCHES, DNSSettings, dns_config
from sextant._systems.kubernetes.node.runtime_status import Sandbox

ENDED_SECONDS = 900.0
MAX_ENDED = 128
MAX_ENDED_OF_WORKLOAD = 3

logger = logging.getLogger("sextant.node.flows")


class FlowRecorder:
    """Records the flows of a node's pods. ``drops`` returns what its network policies have dropped."""

    def __init__(
        self, cri: CRIClient, clock: Clock, dns: Callable[[], DNSSettings], drops: Callable[[], Sequence[Drop]]
    ) -> None:
        self._cri = cri
        self._clock = clock
        self._dns = dns
        self._drops = drops
        self._since = clock.now()
        self._running: dict[str, SandboxRecording] = {}
        self._ending: set[SandboxRecording] = set()
        self._ended: list[PodRecord] = []
        self._tasks = TaskSet(lambda error: logger.error("an ended pod's flows were lost", exc_info=error))

    async def sync(self, pod: JSONObject, sandbox: Sandbox | None) -> None:
        """Record in the pod's ``sandbox`` while that is ready. A failure only marks the pod as not recorded."""
        uid = meta.uid(pod)
        known = self._running.get(uid)
        if known and sandbox and sandbox.is_ready and known.sandbox_id == sandbox.id:
            return
        self.forget(uid)
        if sandbox is None or not sandbox.is_ready:
            return
        identity = PodRecord(peer_of(pod), sandbox.addresses, sandbox.created_at)
        searches = dns_config(pod, self._dns())["searches"]
        searches += meta.annotations(pod).get(DNS_SEARCH_ANNOTATION, "")[:MAX_SEARCH_BYTES].split()[:MAX_SEARCHES]
        recording = self._running[uid] = SandboxRecording(sandbox.id, identity, Lookups(searches), self._clock)
        if pod["spec"].get("hostNetwork"):
            recording.identity = replace(identity, addresses=(), problem="it uses the node's network")
            return
        try:
            await recording.start(await self._cri.network_namespace(sandbox.id))
        except Exception as error:  # noqa: BLE001 - the pod must start, whatever the runtime or the kernel answers
            logger.info("the flows of pod %s are not recorded: %s", meta.name(pod), error)
            recording.identity = replace(identity, problem=f"its network namespace cannot be observed: {error}")

    def forget(self, uid: str) -> None:
        """Read a pod's counts for the last time and release its network namespace, in the background."""
        if recording := self._running.pop(uid, None):
            recording.identity = replace(recording.identity, ended=self._clock.now())
            self._ending.add(recording)
            self._tasks.spawn(self._finish(recording), name="last flows")

    async def stop(self) -> None:
        """Close the sockets. The kernel goes on counting for the next agent."""
        recordings = [*self._running.values(), *self._ending]
        await self._tasks.cancel()
        for recording in recordings:
            await recording.close()

    async def report(self, namespace: str = "") -> NodeRecord:
        """Return all records. Running pods outside ``namespace``, if one is given, come with their addresses only."""
        self._ended = retained(self._ended, self._clock.now())
        records = list(self._ended)
        for recording in [*self._ending, *self._running.values()]:
            is_wanted = namespace in ("", recording.identity.pod.namespace)
            records.append(await recording.read() if is_wanted else recording.identity)
        if self._clock.now() - self._since < RETENTION_SECONDS:
            records = [replace(record, is_late=record.started < self._since) for record in records]
        return NodeRecord(tuple(records), tuple(self._drops()))

    async def _finish(self, recording: SandboxRecording) -> None:
        try:
            record = await recording.read()
            recording.identity = record  # for a report that is under way
            self._ended = retained([*self._ended, record], self._clock.now())
        finally:
            self._ending.discard(recording)
            await recording.close()


def retained(ended: Sequence[PodRecord], now: float) -> list[PodRecord]:
    """Return the records to keep, oldest first. Room is made at the cost of the namespace that has the most."""
    kept: list[PodRecord] = []
    runs = Counter[tuple[str, str, str]]()
    for record in reversed(ended):
        runs[record.pod.workload_key] += 1
        if runs[record.pod.workload_key] <= MAX_ENDED_OF_WORKLOAD and now - (record.ended or now) < ENDED_SECONDS:
            kept.insert(0, record)
    while len(kept) > MAX_ENDED:
        fullest, _ = Counter(record.pod.namespace for record in kept).most_common(1)[0]
        kept.remove(next(record for record in kept if record.pod.namespace == fullest))
    return kept
