"""Pod control for ReplicaSets, DaemonSets and Jobs: claiming, creating and deleting pods.

Upstream counterpart: ``RealPodControl`` and the expectations in ``pkg/controller/controller_utils.go``.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import controller_of, key_of, labels
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._shared.kube.client.controller.runner import Runner, controller_key
from sextant._shared.kube.client.resources import PODS, ResourceType
from sextant._shared.kube.client.response_status import is_namespace_terminating, is_not_found
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.expectations import Expectations
from sextant._systems.kubernetes.controllers.ownership import (
    CONTROLLER_INDEX,
    ControllerRefManager,
    by_controller,
    candidates,
    controller_reference,
)
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex, selector_of
from sextant._systems.kubernetes.controllers.slow_start import slow_start


class OwnedPods(NamedTuple):
    """An owner's pods. If ``is_current`` is false, the cache lacks some of its writes and must not be acted on."""

    pods: list[JSONObject]
    is_current: bool


class PodControl:
    """Manages pods for the owners of one kind. Enqueues an owner when it or an owned or adoptable pod changes."""

    def __init__(self, context: ControllerContext, kind: ResourceType, runner: Runner) -> None:
        self._client = context.client
        self._recorder = context.recorder
        # By the owner's UID: a successor of the same name inherits none.
        self._expectations = Expectations(context.clock)
        # Owners by the UIDs of the pods that they are deleting: a pod may lose its reference before it goes.
        self._deleters: dict[str, JSONObject] = {}
        self._runner = runner
        self._ref_manager = ControllerRefManager(context.client, kind, PODS)
        owners, pod_informer = context.informers.informer(kind), context.informers.informer(PODS)
        self._pods = pod_informer.store
        self._pods.add_index(CONTROLLER_INDEX, by_controller)
        self._selectors = SelectorIndex(owners.store)
        runner.watch(owners)
        runner.add_handler(owners, EventHandler(on_delete=self._owner_deleted))
        # Before the watch: when a key is queued, what was expected of its pods must already be struck off.
        runner.add_handler(pod_informer, EventHandler(self._pod_added, self._pod_updated, self._pod_deleted))
        runner.watch(pod_informer, controller_key(kind.kind))
        runner.watch(pod_informer, self._adopters, when=_may_be_adopted)

    async def claim(self, owner: JSONObject, counts: Callable[[JSONObject], bool] = lambda _pod: True) -> OwnedPods:
        """Adopt and release pods by the owner's selector, and return its pods.

        Only pods for which the predicate ``counts`` is true are considered.
        """
        return await self.claim_among(owner, filter(counts, self.candidates(owner)))

    def candidates(self, owner: JSONObject) -> list[JSONObject]:
        """Return the pods that the owner has or may adopt."""
        return candidates(self._pods, owner, selector_of(owner))

    async def claim_among(self, owner: JSONObject, found: Iterable[JSONObject]) -> OwnedPods:
        """Adopt and release the pods ``found`` by the owner's selector, and return the owner's pods.

        ``found`` must have been read from the cache since the last ``await``, so that it is consistent with the
        controller's expectations.
        """
        is_current = self._expectations.satisfied(_uid(owner))
        return OwnedPods(await self._ref_manager.claim(owner, selector_of(owner), found), is_current)

    async def create[T](self, owner: JSONObject, places: Sequence[T], make: Callable[[T], JSONObject]) -> None:
        """Create one pod, ``make(item)``, for each item of ``places``, in slow-start batches of 1, 2, 4 and so on.

        The first failure stops further batches and is raised.
        """
        if not places:
            return
        self._expectations.expect_creations(_uid(owner), len(places))
        succeeded, failure = await slow_start(len(places), lambda at: self._create(owner, make(places[at])))
        self._expectations.creation_observed(_uid(owner), len(places) - succeeded)
        if failure is not None:
            raise failure

    async def delete(self, owner: JSONObject, doomed: Sequence[JSONObject]) -> None:
        """Try to delete every one of the pods, then raise the first failure."""
        if not doomed:
            return
        self._expectations.expect_deletions(_uid(owner), map(_uid, doomed))
        self._deleters.update(dict.fromkeys(map(_uid, doomed), owner))
        for failure in await asyncio.gather(*(self._delete(owner, pod) for pod in doomed), return_exceptions=True):
            if failure is not None:
                raise failure

    async def _create(self, owner: JSONObject, pod: JSONObject) -> None:
        try:
            created = await self._client.create(PODS, pod)
        except StatusError as exc:
            if is_namespace_terminating(exc):
                # No pod will come, and trying again is vain: the expectation is left to keep this owner still.
                return
            self._recorder.warning(owner, "FailedCreate", f"Error creating: {exc}")
            raise
        self._recorder.normal(owner, "SuccessfulCreate", f"Created pod: {created['metadata']['name']}")

    async def _delete(self, owner: JSONObject, pod: JSONObject) -> None:
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        try:
            await self._client.delete(PODS, name, namespace, options=DeleteOptions(uid=_uid(pod)))
        except StatusError as exc:
            self._strike_off(pod)
            if is_not_found(exc):
                return
            self._recorder.warning(owner, "FailedDelete", f"Error deleting: {exc}")
            raise
        except BaseException:
            self._strike_off(pod)
            raise
        self._recorder.normal(owner, "SuccessfulDelete", f"Deleted pod: {name}")

    def _adopters(self, pod: JSONObject) -> Iterable[str]:
        return () if controller_of(pod) else self._selectors.keys_selecting(pod)

    def _owner_deleted(self, deleted: Deleted) -> None:
        self._expectations.forget(_uid(last_state(deleted)))

    def _pod_added(self, pod: JSONObject, _initial: bool) -> None:
        if reference := controller_of(pod):
            self._expectations.creation_observed(reference["uid"])

    def _pod_updated(self, old: JSONObject, new: JSONObject) -> None:
        if _uid(old) != _uid(new):
            self._pod_deleted(old)
            self._pod_added(new, False)
        elif pods.is_terminating(new):
            # The deletion counts from its beginning: how long a pod takes to die must not hold its replacement up.
            self._pod_deleted(new)

    def _pod_deleted(self, deleted: Deleted) -> None:
        if owner := self._strike_off(last_state(deleted)):
            self._runner.enqueue(key_of(owner))

    def _strike_off(self, pod: JSONObject) -> JSONObject | None:
        """Clear the expectation of a pod's deletion; return the owner that expected it."""
        if owner := self._deleters.pop(_uid(pod), None):
            self._expectations.deletion_observed(_uid(owner), _uid(pod))
        return owner


def pod_of(owner: JSONObject, kind: ResourceType) -> JSONObject:
    """Build a pod from the owner's template, with ``generateName`` set."""
    name, namespace = owner["metadata"]["name"], owner["metadata"]["namespace"]
    return pods.pod_from_template(
        owner["spec"]["template"], controller_reference(owner, kind), namespace, prefix=f"{name}-"
    )


def _may_be_adopted(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a pod update may lead to adoption: the pod is newly orphaned, or an orphan's labels changed."""
    if new is None or controller_of(new):
        return False
    return old is None or _uid(old) != _uid(new) or bool(controller_of(old)) or labels(old) != labels(new)


def _uid(obj: JSONObject) -> str:
    uid: str = obj["metadata"]["uid"]
    return uid
