"""The admission plug-in interface, and the chain that runs the plug-ins."""

import functools
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol, cast

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.objects.deletion import with_grace_period
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.objects.slicer import AT_ONCE, Slicer
from sextant._systems.kubernetes.apiserver.persistence.fencing import Reservation
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

CREATE, UPDATE, DELETE, CONNECT = "CREATE", "UPDATE", "DELETE", "CONNECT"
_SERVERS_OWN = (
    "uid",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "resourceVersion",
    "generation",
)


@dataclass(slots=True)
class AdmissionRequest:
    """The admission attributes of one write.

    ``new`` is None for DELETE and may be changed in place by ``mutate``; ``old`` is None for CREATE. A plug-in requests
    reinvocation by setting ``wants_repetition``: all mutating plug-ins then run once more, with ``is_repeated`` set.
    Plug-ins keep state between the two passes in ``memory``.
    """

    registered: RegisteredResource
    operation: str
    namespace: str
    name: str
    subresource: str
    user: UserInfo
    dry_run: bool
    new: JSONObject | None
    old: JSONObject | None
    warn: Callable[[str], None]
    options: JSONObject = field(default_factory=dict)
    wants_repetition: bool = False
    is_repeated: bool = False
    memory: dict[str, Any] = field(default_factory=dict)
    audit_annotations: dict[str, str] = field(default_factory=dict)
    on_reply: list[Callable[[Reply], None]] = field(default_factory=list)
    """Callbacks that receive the response to the request, including error responses."""
    reservations: list[Reservation] = field(default_factory=list)
    """Reservations, such as quota, that must still hold when the object is written to a shared store."""
    slicer: Slicer = AT_ONCE

    @property
    def subject(self) -> JSONObject:
        """The object that is written or deleted; at a subresource it may be of another kind, such as Scale."""
        return self.new if self.new is not None else self.old or {}

    @property
    def shown_name(self) -> str:
        """The name for a refusal: the ``generateName``, while mutating admission sees no name yet."""
        return self.name or str(meta.metadata(self.subject).get("generateName") or "")

    def put(self, changed: JSONObject) -> None:
        """Replace the new object of the request with ``changed``, a version mutated by a webhook, rule or policy.

        Raises:
            StatusError: 400, it has another apiVersion, kind, namespace or (except on create) name than was authorized.

        """
        assert self.new is not None
        if not isinstance(changed.get("metadata", {}), dict) or self._identity(changed) != self._identity(self.new):
            raise status.bad_request("admission may not change the kind, the namespace or the name of the object")
        if "metadata" in self.new:
            before, after = self.new["metadata"], changed.setdefault("metadata", {})
            for key in _SERVERS_OWN:
                if key in before:
                    after[key] = before[key]
                else:
                    after.pop(key, None)
        self.new.clear()
        self.new.update(changed)

    def _identity(self, obj: JSONObject) -> tuple[Any, ...]:
        name = "" if self.operation == CREATE and not self.subresource else meta.name(obj)
        return obj.get("apiVersion"), obj.get("kind"), meta.namespace(obj), name

    @property
    def group_resource(self) -> GroupResource:
        resource = self.registered.resource
        return GroupResource(resource.group, resource.plural)

    def concerns(self, group: str, *plurals: str, subresource: str = "") -> bool:
        """Whether the request targets one of the given resources of ``group``, with exactly this ``subresource``."""
        resource = self.registered.resource
        return resource.group == group and resource.plural in plurals and self.subresource == subresource

    def spec(self) -> dict[str, Any]:
        """Return the spec of the new object, adding an empty one if it is missing."""
        assert self.new is not None
        found = self.new.get("spec")
        if not isinstance(found, dict):
            found = self.new["spec"] = {}
        return found


class AdmissionPlugin(Protocol):
    """An admission plug-in. It rejects a request by raising StatusError."""

    @property
    def name(self) -> str: ...

    async def mutate(self, request: AdmissionRequest) -> None: ...

    async def validate(self, request: AdmissionRequest) -> None: ...


type _Guard = Callable[[Any, AdmissionRequest], bool]
# By function, so that neither an override nor a wrapper of a phase inherits its guard.
_GUARDS: dict[object, _Guard] = {}


def guarded_by[Phase: Callable[[Any, AdmissionRequest], Coroutine[Any, Any, None]]](
    guard: _Guard,
) -> Callable[[Phase], Phase]:
    """Restrict a ``mutate`` or ``validate`` method to the requests for which ``guard(plugin, request)`` holds.

    The chain keeps the answer, so it may depend only on the resource, subresource and operation.
    """

    def decorate(phase: Phase) -> Phase:
        @functools.wraps(phase)
        async def guarded(self: Any, request: AdmissionRequest) -> None:
            if guard(self, request):
                await phase(self, request)

        _GUARDS[guarded] = guard
        return cast("Phase", guarded)

    return decorate


def only_for[Phase: Callable[[Any, AdmissionRequest], Coroutine[Any, Any, None]]](
    *resources: str, on: Sequence[str] = (CREATE, UPDATE, DELETE, CONNECT)
) -> Callable[[Phase], Phase]:
    """Restrict a phase to the operations ``on`` of ``resources``, such as ``pods/resize`` or ``jobs.batch``."""
    targets = {resource.partition("/")[::2] for resource in resources}

    def matches(_plugin: object, request: AdmissionRequest) -> bool:
        return request.operation in on and (request.registered.group_resource, request.subresource) in targets

    return guarded_by(matches)


class BasePlugin:
    """Base class of admission plug-ins; both phases do nothing by default."""

    name = "Passive"

    async def mutate(self, request: AdmissionRequest) -> None:
        pass

    async def validate(self, request: AdmissionRequest) -> None:
        pass


def _runs_for(phase: Any, request: AdmissionRequest) -> bool:
    function = getattr(phase, "__func__", None)
    if function in _GUARDS:
        return _GUARDS[function](phase.__self__, request)
    return function not in (BasePlugin.mutate, BasePlugin.validate)


class _Phases(NamedTuple):
    """The plug-ins that have something to do for one kind of request."""

    mutating: list[AdmissionPlugin]
    validating: list[AdmissionPlugin]


class AdmissionChain:
    """Runs admission plug-ins in order. ResourceQuota always runs last, so that rejected requests are not charged."""

    def __init__(self, plugins: Sequence[AdmissionPlugin]) -> None:
        self.plugins: list[AdmissionPlugin] = list(plugins)
        self._selected_from: list[AdmissionPlugin] = []
        self._selected: dict[tuple[str, ...], _Phases] = {}

    def add(self, plugin: AdmissionPlugin) -> None:
        """Append a plug-in, before ResourceQuota."""
        self.plugins.append(plugin)
        self.plugins.sort(key=lambda one: one.name == "ResourceQuota")

    async def mutate(self, request: AdmissionRequest) -> None:
        plugins = self._phases(request).mutating
        for plugin in plugins:
            await plugin.mutate(request)
        if request.wants_repetition:
            request.is_repeated = True
            for plugin in plugins:
                await plugin.mutate(request)

    async def validate(self, request: AdmissionRequest) -> None:
        for plugin in self._phases(request).validating:
            await plugin.validate(request)

    def _phases(self, request: AdmissionRequest) -> _Phases:
        if self._selected_from != self.plugins:
            self._selected_from, self._selected = list(self.plugins), {}
        resource = request.registered.resource
        key = (resource.group, resource.plural, request.subresource, request.operation)
        phases = self._selected.get(key)
        if phases is None:
            phases = self._selected[key] = _Phases(
                [one for one in self.plugins if _runs_for(one.mutate, request)],
                [one for one in self.plugins if _runs_for(one.validate, request)],
            )
        return phases

    def hooks(
        self,
        ctx: RequestContext,
        registered: RegisteredResource,
        *,
        dry_run: bool = False,
        name: str | None = None,
        subresource: str | None = None,
        options: JSONObject | None = None,
    ) -> RequestHooks:
        """Return the admission hooks of one request, to pass to a resource store.

        ``name`` and ``subresource`` default to those in the request's URL.
        """
        return RequestHooks(
            self,
            ctx,
            registered,
            dry_run=dry_run,
            name=ctx.info.name if name is None else name,
            subresource=ctx.info.subresource if subresource is None else subresource,
            options=options or {},
        )


class RequestHooks:
    """Runs the admission chain for one request. Implements the AdmissionHooks that a resource store calls."""

    def __init__(
        self,
        chain: AdmissionChain,
        ctx: RequestContext,
        registered: RegisteredResource,
        *,
        dry_run: bool,
        name: str,
        subresource: str,
        options: JSONObject,
    ) -> None:
        self._chain = chain
        self._ctx = ctx
        self._registered = registered
        self._dry_run = dry_run
        self._name = name
        self._subresource = subresource
        self._options = options

    async def mutate(self, new: JSONObject, old: JSONObject | None) -> None:
        await self._chain.mutate(self._request(new, old))

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> list[Reservation]:
        request = self._request(new, old)
        if new is None and self._name and request.concerns("", "pods"):
            request.options = with_grace_period(request.options, request.subject)
        if new is None:  # a deletion has nothing to change, but the mutating plug-ins may refuse it
            await self._chain.mutate(request)
        await self._chain.validate(request)
        return request.reservations

    async def admit(self, operation: str, new: JSONObject, old: JSONObject | None = None) -> None:
        """Run both admission phases on an object that is not stored: a Binding, Eviction, Scale or connect options."""
        request = self._request(new, old)
        request.operation = operation
        await self._chain.mutate(request)
        await self._chain.validate(request)

    def _request(self, new: JSONObject | None, old: JSONObject | None) -> AdmissionRequest:
        operation = UPDATE if new is not None else DELETE
        if old is None:
            operation = CREATE
        subject = new if new is not None else old or {}
        return AdmissionRequest(
            registered=self._registered,
            operation=operation,
            namespace=self._ctx.info.namespace or meta.namespace(subject),
            name=self._name or subject.get("metadata", {}).get("name", ""),
            subresource=self._subresource,
            user=self._ctx.user,
            dry_run=self._dry_run,
            new=new,
            old=old,
            warn=self._ctx.warn,
            options=self._options,
            audit_annotations=self._ctx.audit_annotations,
            on_reply=self._ctx.on_reply,
            slicer=self._ctx.slicer,
        )
