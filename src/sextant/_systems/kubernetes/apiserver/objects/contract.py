"""The ResourceStore interface, with its options, results and admission hooks."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.cache.listing import ListOptions
from sextant._systems.kubernetes.apiserver.objects.slicer import AT_ONCE, Slicer
from sextant._systems.kubernetes.apiserver.persistence.fencing import Reservation

# From the live object (None: it does not exist) to the wished one. The input is the transform's own copy.
type Transform = Callable[[JSONObject | None], Awaitable[JSONObject]]


class AdmissionHooks(Protocol):
    """Admission callbacks that a store runs during a write. ``old`` is None on create, ``new`` is None on delete."""

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        """Run mutating admission, changing ``new`` in place.

        It is called after managedFields are updated and before validation.
        """
        ...

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> Sequence[Reservation] | None:
        """Run validating admission right before the write; raise StatusError to reject it.

        Returns reservations, such as quota, that must still hold when the write commits.
        """
        ...


class _AdmitNothing:
    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        pass

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> None:
        pass


ADMIT_NOTHING: AdmissionHooks = _AdmitNothing()


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """Options of create and update. ``field_manager`` "" leaves managedFields alone."""

    dry_run: bool = False
    field_manager: str = ""
    admission: AdmissionHooks = ADMIT_NOTHING
    warn: Callable[[str], None] = lambda _text: None
    slicer: Slicer = AT_ONCE


@dataclass(frozen=True, slots=True)
class DeleteOptions:
    """DeleteOptions of meta/v1. None means the kind's default."""

    grace_period_seconds: int | None = None
    propagation_policy: str | None = None
    orphan_dependents: bool | None = None
    uid: str | None = None
    resource_version: str | None = None
    dry_run: bool = False
    admission: AdmissionHooks = ADMIT_NOTHING


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of a write: the stored object.

    ``created`` is set if an update created it, ``gone`` if the write removed it.
    """

    object: JSONObject
    created: bool = False
    gone: bool = False


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """An ADDED, MODIFIED or DELETED event for in-process observers. ``object`` is shared: do not modify it."""

    type: str
    object: JSONObject
    old: JSONObject | None = None


type Observer = Callable[[WatchEvent], None]


class Subscription(Protocol):
    def cancel(self) -> None:
        """Cancel the subscription; the callback is not called afterwards. Idempotent."""
        ...


class ResourceStore(Protocol):
    """REST storage for one kind in one served version; kube-apiserver's generic registry.

    Writes run the kind's strategy and validation and maintain uid, generation, managedFields and finalizers. They are
    not authorized here, and admission runs only through ``options.admission``. The caller owns the returned objects.
    Every method raises StatusError with Kubernetes' code and message.
    """

    async def create(self, obj: JSONObject, *, namespace: str = "", options: WriteOptions = ...) -> JSONObject:
        """Store a new object; generates the name from ``generateName`` where the name is empty."""
        ...

    async def get(self, namespace: str, name: str, *, resource_version: str = "") -> JSONObject: ...

    async def list(self, namespace: str = "", options: ListOptions = ...) -> JSONObject:
        """List objects and return the complete ``<Kind>List`` document."""
        ...

    async def update(
        self,
        namespace: str,
        name: str,
        transform: Transform,
        *,
        subresource: str = "",
        allow_create: bool = False,
        options: WriteOptions = ...,
    ) -> WriteResult:
        """Read an object, pass it to ``transform`` and store the result, retrying after a concurrent write.

        With ``allow_create``, a missing object is passed as None and the result is created. ``subresource``, such as
        "status", limits the fields that may change. A resourceVersion in the result that is not the live one is a
        conflict. An unchanged object is not written.
        """
        ...

    async def delete(self, namespace: str, name: str, options: DeleteOptions = ...) -> WriteResult:
        """Delete an object, or set its deletionTimestamp if finalizers or a grace period delay the deletion.

        The result's ``gone`` tells whether the object was removed.
        """
        ...

    async def observe(self, callback: Observer, *, with_old: bool = True) -> Subscription:
        """Subscribe to changes: call back with ADDED for each existing object before returning, then for every change.

        ``with_old=False`` omits the previous state, which saves a parse. Callbacks run in order in the event loop and
        must not block. The indexes of roles, CRDs and APIServices are maintained this way.
        """
        ...
