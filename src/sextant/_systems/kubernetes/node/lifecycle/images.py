"""The image manager: pulls container images and reports failures with the API's waiting reasons.

Promises: pulls run outside the pod workers, so a slow registry blocks only the containers that need the image; pods
with the same image and credentials share one pull. Upstream counterpart: kubelet's ``images`` image manager.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import orjson

from sextant._shared.foundation import tracing
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError

type Key = tuple[str, str, int]

FIRST_BACKOFF_SECONDS = 10.0
MAX_BACKOFF_SECONDS = 300.0
PARALLEL_PULLS = 3

logger = logging.getLogger("sextant.node.images")


class ImageError(Exception):
    """The image is unavailable. ``reason`` is the container's waiting reason, and ``retry_seconds`` the retry delay."""

    def __init__(self, reason: str, message: str, retry_seconds: float = FIRST_BACKOFF_SECONDS) -> None:
        super().__init__(message)
        self.reason = reason
        self.retry_seconds = retry_seconds


class ImagePending(Exception):  # noqa: N818 - an answer, not an error
    """The image is still being pulled; the caller's ``wake`` callback runs when the pull ends.

    ``has_begun`` is true when the wait has just started.
    """

    def __init__(self, has_begun: bool) -> None:
        super().__init__("the image is being pulled")
        self.has_begun = has_begun


@dataclass(frozen=True, slots=True)
class PresentImage:
    """A CRI Image, with the event text that says whether it was pulled or already present."""

    image: JSONObject
    story: str

    @property
    def id(self) -> str:
        return str(self.image.get("id") or "")


@dataclass(slots=True)
class _Backoff:
    until: float
    seconds: float
    message: str


@dataclass(slots=True)
class _Pull:
    """An image pull in progress, with the containers that are waiting for it."""

    waiters: dict[Key, Callable[[], None]] = field(default_factory=dict)


class ImageManager:
    """Pulls images according to ``imagePullPolicy``, with back-off after failures."""

    def __init__(self, cri: CRIClient, clock: Clock) -> None:
        self._cri = cri
        self._clock = clock
        self._backoffs: dict[tuple[str, str], _Backoff] = {}
        self._pulls: dict[tuple[str, bytes], _Pull] = {}
        self._outcomes: dict[Key, PresentImage | CRIError] = {}
        self._slots = asyncio.Semaphore(PARALLEL_PULLS)
        self._tasks = TaskSet(lambda error: logger.error("a pull crashed", exc_info=error))

    async def stop(self) -> None:
        """Stop waiting for pulls. The runtime may finish them, and the next agent finds the images."""
        await self._tasks.cancel()

    async def ensure(
        self,
        key: Key,
        container: Mapping[str, Any],
        auth: Sequence[JSONObject] | JSONObject | None,
        wake: Callable[[], None],
    ) -> PresentImage:
        """Return the container's image, pulling it if needed. ``key`` is the pod UID, container name and attempt.

        The credentials in ``auth`` are tried in order; without any, the pull is anonymous.

        Raises:
            ImagePending: the pull is in progress; ``wake`` is called when it ends.
            ImageError: ErrImagePull, ImagePullBackOff, ErrImageNeverPull, InvalidImageName or ImageInspectError.

        """
        name, policy = container.get("image") or "", container.get("imagePullPolicy") or "IfNotPresent"
        outcome = self._outcomes.pop(key, None)
        if isinstance(outcome, PresentImage):
            return outcome
        if outcome is not None:
            raise self._failed(key[0], name, outcome)
        image = await self._present(name)
        if image is not None and policy != "Always":
            return PresentImage(image, f'Container image "{name}" already present on machine')
        if policy == "Never":
            raise ImageError("ErrImageNeverPull", f'Container image "{name}" is not present with pull policy of Never')
        self._check_backoff(key[0], name)
        raise ImagePending(self._join(key, name, [auth] if isinstance(auth, dict) else auth or (), wake))

    async def needs_pull(self, container: Mapping[str, Any]) -> bool:
        """Whether ``ensure`` would ask a registry for the container's image."""
        policy = container.get("imagePullPolicy")
        return policy == "Always" or (policy != "Never" and await self._present(container.get("image") or "") is None)

    def forget(self, uid: str) -> None:
        """Drop a deleted pod's state. Its pulls continue, since a replacement pod may need the images."""
        for place in [place for place in self._backoffs if place[0] == uid]:
            del self._backoffs[place]
        for key in [key for key in self._outcomes if key[0] == uid]:
            del self._outcomes[key]
        for pull in self._pulls.values():
            pull.waiters = {key: wake for key, wake in pull.waiters.items() if key[0] != uid}

    async def _present(self, name: str) -> JSONObject | None:
        try:
            return await self._cri.image(name)
        except CRIError as error:
            if error.code == "INVALID_ARGUMENT":
                raise ImageError("InvalidImageName", f'Failed to apply default image tag "{name}": {error}') from error
            raise ImageError("ImageInspectError", f'Failed to inspect image "{name}": {error}') from error

    def _check_backoff(self, uid: str, name: str) -> None:
        waiting = self._backoffs.get((uid, name))
        if waiting and (left := waiting.until - self._clock.monotonic()) > 0:
            raise ImageError("ImagePullBackOff", f'Back-off pulling image "{name}": {waiting.message}', left)

    def _failed(self, uid: str, name: str, error: CRIError) -> ImageError:
        before = self._backoffs.get((uid, name))
        seconds = min(before.seconds * 2, MAX_BACKOFF_SECONDS) if before else FIRST_BACKOFF_SECONDS
        self._backoffs[uid, name] = _Backoff(self._clock.monotonic() + seconds, seconds, f"ErrImagePull: {error}")
        return ImageError("ErrImagePull", str(error), retry_seconds=1.0)

    def _join(self, key: Key, name: str, credentials: Sequence[JSONObject], wake: Callable[[], None]) -> bool:
        place = (name, orjson.dumps(list(credentials)))
        pull = self._pulls.get(place)
        if pull is None:
            pull = self._pulls[place] = _Pull()
            self._tasks.spawn(self._pull(place, name, credentials, pull), name=f"pull {name}")
        is_new = key not in pull.waiters
        pull.waiters[key] = wake
        return is_new

    async def _pull(self, place: tuple[str, bytes], name: str, credentials: Sequence[JSONObject], pull: _Pull) -> None:
        asked = self._clock.monotonic()
        try:
            async with self._slots:
                started = self._clock.monotonic()
                outcome = await self._pull_once(name, credentials, asked, started)
        finally:
            del self._pulls[place]
        start, failure = self._clock.now() - (self._clock.monotonic() - asked), isinstance(outcome, CRIError)
        for key, wake in pull.waiters.items():
            tracing.record(
                self._clock,
                start,
                "kubelet",
                f"PullImage {name}",
                {"uid": key[0]},
                error=str(outcome) if failure else "",
            )
            self._outcomes[key] = outcome
            if isinstance(outcome, PresentImage):
                self._backoffs.pop((key[0], name), None)
            wake()

    async def _pull_once(
        self, name: str, credentials: Sequence[JSONObject], asked: float, started: float
    ) -> PresentImage | CRIError:
        errors: list[CRIError] = []
        for auth in credentials or (None,):
            try:
                reference = await self._cri.pull(name, auth)
                image = await self._cri.image(reference or name) or {"id": reference}
                break
            except CRIError as error:
                errors.append(error)
        else:
            texts = ", ".join(dict.fromkeys(map(str, errors)))
            return CRIError(errors[-1].code, f"[{texts}]" if ", " in texts and len(errors) > 1 else texts)
        now = self._clock.monotonic()
        times = f"{now - started:.3f}s ({now - asked:.3f}s including waiting)"
        size = int(image.get("size") or 0)
        return PresentImage(image, f'Successfully pulled image "{name}" in {times}. Image size: {size} bytes.')
