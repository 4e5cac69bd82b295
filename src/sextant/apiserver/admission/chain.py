"""The contract of admission plug-ins, and the chain that runs them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from sextant.apimachinery.gvk import GroupResource
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.request.context import RequestContext
from sextant.apiserver.request.user import UserInfo
from sextant.foundation.jsonio import JSONObject

CREATE, UPDATE, DELETE, CONNECT = "CREATE", "UPDATE", "DELETE", "CONNECT"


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
    """Runs plug-ins in order. The last one stays last: it charges quotas, and nothing is charged for what another refuses."""

    def __init__(self, plugins: Sequence[AdmissionPlugin]) -> None:
        self.plugins: list[AdmissionPlugin] = list(plugins)

    def add(self, plugin: AdmissionPlugin) -> None:
        """Ask one more plug-in, after the others but before the last."""
        self.plugins.insert(max(len(self.plugins) - 1, 0), plugin)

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
        await self._chain.validate(self._request(new, old))

    def _request(self, new: JSONObject | None, old: JSONObject | None) -> AdmissionRequest:
        operation = UPDATE if new is not None else DELETE
        if old is None:
            operation = CREATE
        subject = new if new is not None else old or {}
        return AdmissionRequest(
            registered=self._registered,
            operation=operation,
            namespace=self._ctx.info.namespace,
            name=self._name or subject.get("metadata", {}).get("name", ""),
            subresource=self._subresource,
            user=self._ctx.user,
            dry_run=self._dry_run,
            new=new,
            old=old,
            warn=self._ctx.warn,
            options=self._options,
        )
