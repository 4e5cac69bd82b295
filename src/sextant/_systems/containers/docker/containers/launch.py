"""One attempt to start a container: its pod, and the hooks by which the runtime completes that pod.

The request's task creates the pod and waits, with the container's lock. The node agent then calls the runtime, whose
tasks call the hooks. Once the attempt is over, no hook runs any more, so the pod cannot start later by itself.
Others may write pods in a project's namespace, even under the same name, so the hooks serve only the UID of this one.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.retries import retrying
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers import pods
from sextant._systems.containers.docker.containers.copies import SupersededError, describe_task
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.errors import DockerError, LockedError, UnavailableError
from sextant._systems.containers.docker.oci import spec as oci_spec
from sextant._systems.containers.docker.store.service import Run
from sextant._systems.containers.docker.volumes.sharing import shares_of
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.pods.kept_user_choice import Shares
from sextant._systems.containers.runtime.pods.kept_users import SharerRunsError
from sextant._systems.containers.runtime.pods.single_owner import RivalCopyError
from sextant._systems.containers.runtime.pods.state import EXITED, PINNED_LAYER, Sandbox
from sextant._systems.containers.runtime.pods.state import Container as Task

_START_SECONDS = 120
_RETRY_SECONDS = 20
_EXIT_CODES = {
    "permission denied": (126, ""),
    "is a directory": (126, ": permission denied"),
    "not a directory": (127, ": Are you trying to mount a directory onto a file (or vice-versa)?"),
    "executable file not found": (127, ""),
    "no such file or directory": (127, ""),
}
"""By a part of the OCI runtime's message: the exit code, and what Docker adds to the message."""
UNKNOWN_EXIT_CODE = 128


class ProcessError(DockerError):
    """The OCI runtime could not start the process. As in a shell, ``exit_code`` tells why."""

    def __init__(self, message: str) -> None:
        matches = (outcome for part, outcome in _EXIT_CODES.items() if part in message.lower())
        self.exit_code, addition = next(matches, (UNKNOWN_EXIT_CODE, ""))
        self.status = 500 if self.exit_code == UNKNOWN_EXIT_CODE else 400
        super().__init__(message + addition)


class Launch:
    """The runtime's ``PodHooks`` for a run of a container."""

    def __init__(self, parts: Parts, container: Container, run: Run, *, can_wait: bool = False) -> None:
        self._parts = parts
        self._container = container
        self._run = run
        self._can_wait = can_wait
        self._in_hook = asyncio.Lock()
        self._over = asyncio.Event()
        self._created = asyncio.Event()
        """Set when the pod's UID is known, or never will be."""
        self._error: Exception | None = None

    async def start(self) -> None:
        """Return when the process runs. After a failure nothing of the pod runs."""
        daemon, container = self._parts.daemon, self._container
        if daemon.is_shutting_down:
            raise UnavailableError("the node is shutting down")
        await self._parts.store.mount(container)
        self._parts.images.register(container)  # a restored backup has lost the image's pin
        await self._parts.networks.check_start(container)
        await self._parts.volumes.check_start(container)
        previous = container.pod
        container.pod = container.pod_uid = ""
        try:
            await first_of(self._over.wait(), self._submit(), daemon.clock.sleep(_START_SECONDS))
        finally:
            self._end(DockerError(f"the node has not started the container's pod within {_START_SECONDS} seconds"))
            daemon.pods.sandboxes.hooks.pop((container.namespace, container.pod), None)
        if previous != container.failed_pod:
            pods.delete_later(daemon, container.namespace, previous)
        if self._error is not None:
            await self._withdraw()
            raise self._error

    async def _submit(self) -> None:
        daemon, container = self._parts.daemon, self._container
        try:
            await retrying("creating a container's pod", self._create_pod, daemon.clock, _RETRY_SECONDS)
            await pods.raise_refusal(daemon, container.namespace, container.pod)
        except Exception as error:  # noqa: BLE001 - start raises it
            self._end(error)

    async def _create_pod(self) -> None:
        """Create the pod, in place of one whose reply was lost."""
        daemon, container = self._parts.daemon, self._container
        daemon.pods.sandboxes.hooks.pop((container.namespace, container.pod), None)
        pods.delete_later(daemon, container.namespace, container.pod)
        pod = pods.new_pod(container, self._parts, daemon.node.name)
        container.pod = meta.name(pod)
        daemon.pods.sandboxes.hooks[container.namespace, container.pod] = self
        container.pod_uid = meta.uid(await pods.create(daemon, pod))
        self._created.set()

    async def _withdraw(self) -> None:
        """Take back the pod, which the node would keep trying. One whose process has failed is over, and stays."""
        async with self._in_hook:
            if self._run.task is not None and self._run.task.state == EXITED:
                return
        pods.delete_later(self._parts.daemon, self._container.namespace, self._container.pod)
        self._container.pod = ""
        if self._run.sandbox is not None:
            await self._parts.daemon.pods.sandboxes.stop(self._run.sandbox)

    def _end(self, error: Exception | None) -> None:
        """Record the attempt's outcome. Only the first counts."""
        if not self._over.is_set():
            self._error = error
            self._over.set()
            self._created.set()

    @contextlib.asynccontextmanager
    async def _hook(self) -> AsyncIterator[None]:
        """Give a hook's error to the client as it is, and to the runtime as one of its own."""
        async with self._in_hook:
            if self._over.is_set():
                raise FailedPreconditionError("the container's start was given up")
            try:
                yield
            except Exception as error:
                self._end(error)
                raise FailedPreconditionError(one_sentence(error)) from error

    async def admit(self, sandbox: Sandbox) -> None:
        await self._created.wait()
        if sandbox.metadata.get("uid") != self._container.pod_uid:
            raise FailedPreconditionError("the engine has not made this pod")

    async def set_up_network(self, sandbox: Sandbox) -> str:
        async with self._hook():
            self._run.sandbox = sandbox
            pods.weigh(self._parts.daemon, sandbox, self._container.host_config["CpuShares"])
            return await self._parts.networks.set_up(self._container, sandbox)

    async def configure(self, container: Task) -> None:
        async with self._hook():
            if self._run.task is not None or container.image_id != self._container.image_id:
                raise DockerError("an admission webhook or policy has changed the containers of the container's pod")
            container.config[PINNED_LAYER] = self._parts.store.layer_key(self._container)
            describe_task(self._container, container)
            self._parts.volumes.take_over_mounts(self._container, container)
            self._run.task = container

    async def adjust(self, spec: JSONObject) -> None:
        parts, sandbox = self._parts, self._run.sandbox
        assert sandbox is not None, "a sandbox comes before its container"
        async with self._hook():
            link_variables = parts.networks.environment(self._container)
            await oci_spec.adjust(spec, self._container, sandbox, parts.daemon, parts.store, link_variables)
            parts.networks.adjust(self._container, spec)
            await parts.volumes.mount(self._container, spec)

    async def shares(self) -> Shares:
        async with self._hook():
            store, catalog = self._parts.store, self._parts.volumes.catalog
            return await asyncio.to_thread(shares_of, self._container, store, catalog, can_wait=self._can_wait)

    async def before_start(self, container: Task) -> None:
        async with self._hook():
            if self._parts.daemon.context.findings.clamps.is_rootless:
                await asyncio.to_thread(oci_spec.set_domain_name, self._container, container.pid)
            await self._parts.streams.connect(self._container, container)

    def started(self) -> None:
        self._end(None)

    def failed(self, error: BaseException) -> None:
        is_of_process = self._run.task is not None and self._run.task.state == EXITED
        if isinstance(error, RivalCopyError):
            self._end(SupersededError(str(error)))
        elif isinstance(error, SharerRunsError):
            self._end(LockedError(str(error)))
        else:
            self._end(ProcessError(str(error)) if is_of_process else DockerError(one_sentence(error)))
