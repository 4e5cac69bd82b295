"""The contract of admission plug-ins, and the chain that runs them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from sextant.apimachinery import meta, status
from sextant.apimachinery.gvk import GroupResource
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.request.context import RequestContext
from sextant.apiserver.request.user import UserInfo
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import Reply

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
    """One write. ``new`` is None for DELETE and may be changed in place by ``mutate``; ``old`` is None for CREATE.

    A plug-in that asks others, who may have changed what its predecessors had seen, sets ``wants_repetition``: all plug-ins mutate
    once more then, with ``is_repeated``. ``memory`` is theirs to remember the first round in.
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
    """Called with the reply to the request, a failure's too."""

    @property
    def subject(self) -> JSONObject:
        """The object that is written or deleted; at a subresource it may be of another kind, such as Scale."""
        return self.new if self.new is not None else self.old or {}

    def put(self, changed: JSONObject) -> None:
        """Take a third party's version of the new object.

        Raises:
            StatusError: 400, it is another object than the one that was authorized.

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
        """Whether the request is about one of these resources itself (or the named subresource of one)."""
        resource = self.registered.resource
        return resource.group == group and resource.plural in plurals and self.subresource == subresource

    def spec(self) -> dict[str, Any]:
        """The new object's spec, created where it is missing."""
        assert self.new is not None
        found = self.new.get("spec")
        if not isinstance(found, dict):
            found = self.new["spec"] = {}
        return found


class AdmissionPlugin(Protocol):
    """A plug-in refuses by raising StatusError."""

    @property
    def name(self) -> str: ...

    async def mutate(self, request: AdmissionRequest) -> None: ...

    async def validate(self, request: AdmissionRequest) -> None: ...


class PassivePlugin:
    """The base of plug-ins: does nothing in the phase that a plug-in does not define."""

    name = "Passive"

    async def mutate(self, request: AdmissionRequest) -> None:
        pass

    async def validate(self, request: AdmissionRequest) -> None:
        pass


class AdmissionChain:
    """Runs plug-ins in order. Quota comes last, whenever others are added: nothing is charged for what another refuses."""

    def __init__(self, plugins: Sequence[AdmissionPlugin]) -> None:
        self.plugins: list[AdmissionPlugin] = list(plugins)

    def add(self, plugin: AdmissionPlugin) -> None:
        """Ask one more plug-in, after the others but before the quota."""
        self.plugins.append(plugin)
        self.plugins.sort(key=lambda one: one.name == "ResourceQuota")

    async def mutate(self, request: AdmissionRequest) -> None:
        for plugin in self.plugins:
            await plugin.mutate(request)
        if request.wants_repetition:
            request.is_repeated = True
            for plugin in self.plugins:
                await plugin.mutate(request)

    async def validate(self, request: AdmissionRequest) -> None:
        for plugin in self.plugins:
            await plugin.validate(request)

    def hooks(
        self,
        ctx: RequestContext,
        registered: RegisteredResource,
        *,
        dry_run: bool = False,
        name: str | None = None,
        subresource: str | None = None,
        options: JSONObject | None = None,
    ) -> "RequestHooks":
        """The hooks for a store, bound to one request."""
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
    """AdmissionHooks of one request."""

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

    async def validate(self, new: JSONObject | None, old: JSONObject | None) -> None:
        request = self._request(new, old)
        if new is None:  # a deletion has nothing to change, but the mutating plug-ins may refuse it
            await self._chain.mutate(request)
        await self._chain.validate(request)

    async def admit(self, operation: str, new: JSONObject, old: JSONObject | None = None) -> None:
        """Run both phases on what is not stored itself: a Binding, an Eviction, a Scale, the options of a connection."""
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
        )
