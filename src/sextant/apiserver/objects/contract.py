"""The verbs of a resource as their callers see them: options, results, and what a write asks on its way."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from sextant.apiserver.cache.listing import ListOptions
from sextant.foundation.jsonio import JSONObject

# From the live object (None: it does not exist) to the wished one. The input is the transform's own copy.
Transform = Callable[[JSONObject | None], Awaitable[JSONObject]]


class AdmissionHooks(Protocol):
    """What a store asks on the way of a write; ``old`` is None on create, ``new`` None on delete."""

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        """Change ``new`` in place; runs after the field managers are recorded and before validation."""
        ...

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> None:
        """Accept, or raise StatusError; runs after validation, right before the write."""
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
class Written:
    """The object as stored. ``created`` tells an update that created; ``gone`` a write after which nothing is left."""

    object: JSONObject
    created: bool = False
    gone: bool = False


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """A change as in-process observers see it: ADDED, MODIFIED or DELETED. ``object`` is shared: do not change it."""

    type: str
    object: JSONObject
    old: JSONObject | None = None


Observer = Callable[[WatchEvent], None]


class Subscription(Protocol):
    def cancel(self) -> None:
        """Stop; safe twice. The callback is not called after it."""
        ...


class ResourceStore(Protocol):
    """All objects of one kind in one served version: what kube-apiserver calls the generic registry.

    Writes run the kind's strategy and validation and keep the rules of metadata (uid, generation, managedFields,
    finalizers); they do not authorize, and admit only as ``options.admission`` says. Returned objects are the caller's own.
    Every method raises StatusError with Kubernetes' own code and text.
    """

    async def create(self, obj: JSONObject, *, namespace: str = "", options: WriteOptions = ...) -> JSONObject:
        """Store a new object; generates the name from ``generateName`` where the name is empty."""
        ...

    async def get(self, namespace: str, name: str, *, resource_version: str = "") -> JSONObject: ...

    async def list(self, namespace: str = "", options: ListOptions = ...) -> JSONObject:
        """The whole ``<Kind>List`` document."""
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
    ) -> Written:
        """Read, transform and write back; runs ``transform`` again when somebody else wrote in between.

        A resourceVersion in the transformed object that is not the live one is a conflict; an unchanged object is not written.
        """
        ...

    async def delete(self, namespace: str, name: str, options: DeleteOptions = ...) -> Written:
        """Delete at once, or mark as being deleted where finalizers or a grace period ask for it (``gone`` is False)."""
        ...

    async def observe(self, callback: Observer, *, with_old: bool = True) -> Subscription:
        """Call back for every present object (as ADDED) before returning, then for every change, in order.

        ``with_old`` False leaves out what the object was before, which costs a parse.

        Callbacks run in the event loop and must not block. This is how edges keep indexes (roles, CRDs, API services).
        """
        ...
