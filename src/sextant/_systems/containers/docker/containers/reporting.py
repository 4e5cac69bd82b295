"""Shows each container's state on its pod, and does what the pods of projects request. See ``kinds.containers``.

This happens in the background, so no client of the engine waits for it. Changes in quick succession make one write.
"""

import contextlib
import logging
from functools import partial

import msgspec

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, REQUEST_ANNOTATION, STATE_ANNOTATION, Answer, Request
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers import pods
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.containers.states import encode_state
from sextant._systems.containers.docker.containers.supervisor import Supervisor
from sextant._systems.containers.docker.errors import NotModifiedError
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

logger = logging.getLogger("sextant.docker")
_REPORT_DELAY_SECONDS = 0.2
_PLACEHOLDER_DELAY_SECONDS = 1.0
"""Most containers are started sooner. A failed start is shown at once."""
_REFUSAL_SECONDS = 600
"""How often a refused placeholder is tried again. The event about it would expire."""
_MAX_REQUEST_LENGTH = 256


class Reporter:
    """The link between the containers and those who see only the API server."""

    def __init__(self, parts: Parts, supervisor: Supervisor) -> None:
        self._parts = parts
        self._daemon = parts.daemon
        self._store = parts.store
        self._supervisor = supervisor
        self._locks = KeyedLocks()
        self._due: set[str] = set()
        """The IDs of the containers whose report has not begun yet."""
        self._requests: set[tuple[str, str]] = set()
        """Those under way, as the IDs of container and request."""
        self._refused: set[str] = set()
        """The IDs of the containers that may have an event about a refused pod."""

    def start(self) -> None:
        informer = self._daemon.informers.informer(PODS, "", Selection(labels=f"{CONTAINER_LABEL},{PROJECT_LABEL}"))
        handler = EventHandler(
            lambda pod, _: self._take_request(pod), lambda _, pod: self._take_request(pod), self._miss
        )
        informer.add_handler(handler)
        self._store.listeners.add(self._schedule)
        self._refused = {container.id for container in self._store.all() if not container.pod}
        self._daemon.spawn(self._retry_refused(), "retry refused placeholders")
        for container in self._store.all():
            self._schedule(container)

    async def _retry_refused(self) -> None:
        async for attempt in every(_REFUSAL_SECONDS, "refused status reports", self._daemon.clock, logger):
            with attempt:
                for container in self._store.all():
                    if container.id in self._refused:
                        self._schedule(container)

    def _container_of(self, pod: JSONObject) -> Container | None:
        """Return the container whose current pod this is. A copy of that pod has another UID."""
        return next((one for one in self._store.all() if one.pod and one.pod_uid == meta.uid(pod)), None)

    def _miss(self, pod: Deleted) -> None:
        if container := self._container_of(last_state(pod)):
            self._schedule(container)

    def _schedule(self, container: Container) -> None:
        if container.id not in self._due:
            self._due.add(container.id)
            self._daemon.spawn(self._report(container), "report a container's state")

    async def _report(self, container: Container) -> None:
        clock = self._daemon.clock
        await clock.sleep(_REPORT_DELAY_SECONDS)
        try:
            async with self._locks.hold(container.id):
                self._due.remove(container.id)
                pod = container.pod
                if container.id in self._refused and (pod or container not in self._store):
                    await pods.withdraw_refusal(self._daemon, container)
                    self._refused.discard(container.id)
                if container not in self._store:
                    return
                if container.failed_pod != pod:
                    await self._annotate(container, container.failed_pod, is_earlier_run=True)
                has_pod = await self._annotate(container, pod)
            if not has_pod and (container.extension or container.state.error):
                await clock.sleep(0 if container.state.error else _PLACEHOLDER_DELAY_SECONDS)
                await retrying("creating a placeholder", partial(self._replace_pod, container, pod), clock)
        except SextantError as error:
            logger.warning("no pod shows the state of container %s: %s", container.name, one_sentence(error))

    async def _annotate(self, container: Container, pod: str, *, is_earlier_run: bool = False) -> bool:
        """Write the state to a pod, and return whether that exists."""

        async def write() -> bool:
            annotations = {
                STATE_ANNOTATION: encode_state(container, self._parts.networks, is_earlier_run=is_earlier_run)
            }
            with suppress_status(404):
                await self._daemon.client.patch(
                    PODS, pod, {"metadata": {"annotations": annotations}}, container.namespace
                )
                return True
            return False

        return bool(pod) and await retrying(f"annotating the pod {pod}", write, self._daemon.clock)

    async def _replace_pod(self, container: Container, missing: str) -> None:
        """Give a container a placeholder, unless it has been started or removed meanwhile."""
        async with self._store.lock(container):
            if container not in self._store or container.pod != missing or container.id in self._store.runs:
                return
            placeholder = pods.new_pod(container, self._parts, node="")
            try:
                pod = await pods.create(self._daemon, placeholder)
            except StatusError as error:
                self._refused.add(container.id)
                await pods.report_refusal(self._daemon, container, placeholder, str(error))
                raise
            container.pod, container.pod_uid = meta.name(pod), meta.uid(pod)
            await self._store.checkpoint(container)

    def _take_request(self, pod: JSONObject) -> None:
        text = annotation(pod, REQUEST_ANNOTATION)
        container = self._container_of(pod) if text else None
        if container is None or container.extension is None:
            return
        try:
            request = msgspec.json.decode(text[:_MAX_REQUEST_LENGTH], type=Request)
        except msgspec.DecodeError as error:
            logger.warning("the pod %s has a malformed %s: %s", meta.name(pod), REQUEST_ANNOTATION, error)
            return
        if request.id != container.answer.id and (container.id, request.id) not in self._requests:
            self._requests.add((container.id, request.id))
            self._daemon.spawn(self._answer(container, request), "answer a pod's request")

    async def _answer(self, container: Container, request: Request) -> None:
        async with self._locks.hold(f"requests of {container.id}"):
            try:
                with contextlib.suppress(NotModifiedError):
                    await self._act(container, request)
                container.answer = Answer(request.id)
            except Exception as error:  # noqa: BLE001 - it is the answer
                container.answer = Answer(request.id, one_sentence(error))
            self._requests.remove((container.id, request.id))
            await self._store.checkpoint(container)

    async def _act(self, container: Container, request: Request) -> None:
        if request.action == "stop":
            await self._supervisor.stop(container, "", request.grace_seconds)
        elif request.action == "restart":
            await self._supervisor.restart(container, "", request.grace_seconds)
        else:
            await self._supervisor.start(container)
