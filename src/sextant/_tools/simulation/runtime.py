"""The container runtime and the images of a simulated node, which act out each container's Outcome."""

import itertools
import math
import re
from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any, cast

from sextant._shared.foundation.clock import Clock, Timer, call_later
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.kube.apimachinery.meta import rfc3339_micro
from sextant._shared.kube.kinds.ip_families import IPV4
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._shared.wire.http.messages import Transport
from sextant._systems.kubernetes.node.cri import POD_UID, CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.images import ImageError, ImageManager, ImagePending, Key, PresentImage
from sextant._tools.simulation.fake_cri import CallError, FakeContainer, FakeRuntime
from sextant._tools.simulation.ip_families import in_families
from sextant._tools.simulation.outcomes import Outcome

type Outcomes = Callable[[str, str], Outcome]
"""Returns the outcome for a pod UID and a container name, or raises ValueError."""

_NONROOT_UID = 65532
_STOP_SECONDS = 0.5
"""Long enough for a controller to see a pod terminating, as on a real node, and brief enough for settling to skip."""


class SimulatedRuntime(FakeRuntime):
    """A fake runtime without a socket. Its pods get addresses of ``pod_network``, and only ``false`` fails in them."""

    def __init__(self, clock: Clock, pod_network: IPv4Network, outcomes: Outcomes) -> None:
        super().__init__(Path(), clock, commands=_run_command)
        self.ip_families: Sequence[str] = (IPV4,)
        self.presumed: dict[str, str] = {}
        """By container and image: the last pod in which it has succeeded only because it is simulated."""
        self._network = pod_network
        self._allocations = itertools.count()
        self._outcome = outcomes
        self._exits: dict[str, Timer] = {}

    async def stop(self) -> None:
        for timer in self._exits.values():
            timer.cancel()

    def exit(self, container: FakeContainer, code: int, reason: str = "") -> None:
        if timer := self._exits.pop(container.id, None):
            timer.cancel()
        super().exit(container, code, reason)

    def write_log(self, container: FakeContainer, lines: Sequence[str] = ()) -> None:
        """Append to a container's log in the CRI format, creating it if it is missing."""
        path = Path(self.sandboxes[container.sandbox].config["logDirectory"], container.config["logPath"])
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8", newline="\n") as log:
            log.writelines(f"{rfc3339_micro(self.clock.now())} stdout F {line}\n" for line in lines)

    async def _run_sandbox(self, body: JSONObject) -> JSONObject:
        address = self._free_address()
        response = await super()._run_sandbox(body)
        self.sandboxes[response["podSandboxId"]].address = address
        return response

    async def _sandbox_status(self, body: JSONObject) -> JSONObject:
        response = await super()._sandbox_status(body)
        primary, *others = in_families(response["status"]["network"]["ip"], self.ip_families)
        response["status"]["network"] = {"ip": primary, "additionalIps": [{"ip": address} for address in others]}
        return response

    def allocate_addresses(self) -> tuple[str, ...]:
        """Return the next free address in each IP family, for a pod that gets no sandbox."""
        return tuple(in_families(self._free_address(), self.ip_families))

    def _free_address(self) -> str:
        """Allocate round robin, as the host-local plug-in does, so that a replaced pod gets another address."""
        taken = {sandbox.address for sandbox in self.sandboxes.values() if sandbox.state == "SANDBOX_READY"}
        usable = self._network.num_addresses - 3  # without the network, gateway and broadcast addresses
        for number in itertools.islice(self._allocations, usable):
            if (address := str(self._network[2 + number % usable])) not in taken:
                return address
        raise CallError("RESOURCE_EXHAUSTED", f"no IP addresses available in range {self._network}")

    async def _start(self, body: JSONObject) -> JSONObject:
        container = self._find(body)
        try:
            outcome = self._outcome(container.config["labels"][POD_UID], container.name)
        except ValueError as error:
            raise CallError("INVALID_ARGUMENT", str(error)) from error
        await super()._start(body)
        self.stop_seconds[container.name] = _STOP_SECONDS
        if outcome.logs:
            self.write_log(container, outcome.logs)

        def finish() -> None:
            if outcome.is_presumed and not outcome.exit_code:
                pod = self.sandboxes[container.sandbox].config["metadata"]["name"]
                self.presumed[f"{container.name} ({container.config['image']['image']})"] = pod
            self.exit(container, outcome.exit_code, outcome.exit_reason)

        if not outcome.run_for:
            finish()
        elif outcome.run_for < math.inf:
            self._exits[container.id] = call_later(self.clock, outcome.run_for, finish)
        return {}


async def _run_command(_container: str, command: list[str]) -> tuple[str, int]:
    return ("the container is simulated as not ready", 1) if command == ["false"] else ("", 0)


class DirectCRIClient(CRIClient):
    """A CRI client that calls a runtime of the same process, without a transport."""

    def __init__(self, runtime: FakeRuntime) -> None:
        super().__init__(cast("Transport", None))
        self._runtime = runtime

    async def _call(self, service: str, method: str, body: JSONObject, _seconds: float | None) -> JSONObject:
        self._runtime.calls.clear()  # nobody reads this record, which would grow without bound
        try:
            return await self._runtime.call(service, method, body)
        except GrpcError as error:
            raise CRIError(Status(error.code).name, error.message) from error


def simulated_image(name: str) -> JSONObject:
    """Return the CRI Image that a simulated node has under this name."""
    return {"id": name, "uid": {"value": _NONROOT_UID}}


def _check_name(image: str) -> None:
    """Refuse a name that no kubelet could pull. It accepts longer digests than Sextant's own nodes do."""
    try:
        parse_reference(re.sub(r"@sha(384|512):[0-9a-f]+$", "", image))
    except InvalidArgumentError as error:
        raise ImageError("InvalidImageName", f'Failed to apply default image tag "{image}": {error}') from error


class SimulatedImages(ImageManager):
    """An image manager that has every image, with a non-root user, unless an outcome delays or fails the pull."""

    def __init__(self, cri: CRIClient, clock: Clock, outcomes: Outcomes) -> None:
        super().__init__(cri, clock)
        self._outcome = outcomes
        self._pull_ends: dict[str, dict[str, float]] = {}  # by pod UID and container; kept while the node is lost
        self._awaited_pulls: set[tuple[str, str]] = set()

    async def ensure(
        self,
        key: Key,
        container: Mapping[str, Any],
        auth: Sequence[JSONObject] | JSONObject | None,
        wake: Callable[[], None],
    ) -> PresentImage:
        del auth
        uid, name, image = key[0], key[1].partition("/")[0], container["image"]
        try:
            outcome = self._outcome(uid, name)
        except ValueError as error:
            raise ImageError("CreateContainerConfigError", str(error)) from error
        _check_name(image)
        if outcome.start_delay:
            now = self._clock.monotonic()
            end = self._pull_ends.setdefault(uid, {}).setdefault(name, now + outcome.start_delay)
            if now < end:
                if is_new := (uid, name) not in self._awaited_pulls:
                    self._awaited_pulls.add((uid, name))
                    self._tasks.spawn(self._wake_at(end, wake), name=f"pull {image}")
                raise ImagePending(is_new)
        if outcome.pull_error:
            self._check_backoff(uid, image)
            raise self._failed(uid, image, CRIError("UNKNOWN", outcome.pull_error))
        return PresentImage(simulated_image(image), f'Container image "{image}" already present on machine')

    def forget(self, uid: str) -> None:
        super().forget(uid)
        self._awaited_pulls -= {(uid, name) for name in self._pull_ends.pop(uid, ())}

    async def stop(self) -> None:
        await super().stop()
        self._awaited_pulls.clear()

    async def _wake_at(self, deadline: float, wake: Callable[[], None]) -> None:
        while (left := deadline - self._clock.monotonic()) > 0:
            await self._clock.sleep(left)
        wake()
