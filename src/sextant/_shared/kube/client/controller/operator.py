"""Operator: runs reconcile functions for custom resources and other kinds.

Example::

    app = Operator("greeter")

    @app.reconciler(Greeting, owns=[DEPLOYMENTS])
    async def reconcile(greeting: Greeting, ctx: Context[Greeting]) -> None: ...
"""

import asyncio
import inspect
import warnings
from annotationlib import Format
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, overload

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery.admission import AdmissionRule
from sextant._shared.kube.apimachinery.validation import qualified_name
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.controller import blocking, command_line
from sextant._shared.kube.client.controller.caches import KindCache, operator_caches
from sextant._shared.kube.client.controller.custom import (
    CustomResource,
    Definition,
    definition_of,
    foreign,
    resource_type,
)
from sextant._shared.kube.client.controller.daemons import Daemons
from sextant._shared.kube.client.controller.deletions import DeletionCallback, Deletions
from sextant._shared.kube.client.controller.deployment import Blueprint
from sextant._shared.kube.client.controller.filters import Criteria, Filter, label_selector, object_filter
from sextant._shared.kube.client.controller.health import Health
from sextant._shared.kube.client.controller.installation import install_definitions, patiently
from sextant._shared.kube.client.controller.predicates import Predicate, resource_version_changed
from sextant._shared.kube.client.controller.reconciler import (
    MAX_BACKOFF_SECONDS,
    Callback,
    ReconciledKind,
    Reconciler,
    reconciler_runner,
)
from sextant._shared.kube.client.controller.reconciliation import AnyKind, Context, OperatorDependencies
from sextant._shared.kube.client.controller.runner import Keys, Result, Runner
from sextant._shared.kube.client.controller.staging import Staging
from sextant._shared.kube.client.controller.time_limits import TIMEOUT_SECONDS, TimedCalls
from sextant._shared.kube.client.controller.webhooks import admission_rules, registration
from sextant._shared.kube.client.controller.webhooks.configuration import Webhooks
from sextant._shared.kube.client.controller.webhooks.local_conversion import local_conversion
from sextant._shared.kube.client.controller.webhooks.server import WebhookOptions, WebhookServer
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.generics import ObjectT
from sextant._shared.kube.client.leaderelection import Candidacy, LeaderElector, LeaseSettings
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient

type Kind = type[CustomResource[Any, Any]] | ResourceType

type ReconcileFunction[C: CustomResource[Any, Any]] = Callable[[C, Context[C]], Awaitable[Result | None]]
type Cleanup[C: CustomResource[Any, Any]] = Callable[[C, Context[C]], Awaitable[None]]


class _Decorator(Protocol[ObjectT]):
    """Registers a function whose first parameter accepts the objects of a typed resource."""

    def __call__[ContextT, ResultT](
        self, function: Callable[[ObjectT, ContextT], ResultT], /
    ) -> Callable[[ObjectT, ContextT], ResultT]: ...


class Operator:
    """A set of reconcilers that run together, over shared caches and as one field manager.

    It is also a component: ``start`` and ``stop`` run it inside a larger process. With ``leader_elect``, the
    component reconciles only while it holds the Lease ``name`` in kube-system.
    """

    def __init__(
        self,
        name: str,
        client: RestClient | None = None,
        *,
        namespace: str = "",
        rules: Sequence[JSONObject] = (),
        leader_elect: bool = False,
    ) -> None:
        """Create an operator.

        ``namespace`` limits its watches to one namespace. ``rules`` are extra RBAC rules for resources that the
        reconcilers do not declare.
        """
        self.name = name
        self._leader_elect = leader_elect
        self._candidacy: Candidacy | None = None
        self._client = client
        self.namespace = namespace
        self._rules = rules
        self._registered: list[Reconciler] = []
        self._daemons: list[Callback] = []
        self._deletions: list[DeletionCallback] = []
        self._startup: list[Callable[[Any], Any]] = []
        self._shutdown: list[Callable[[Any], Any]] = []
        self._health = Health(lambda: self.runners)
        self._webhooks = Webhooks(name)
        self._caches: dict[ResourceType, KindCache] = {}
        self.runners: dict[str, Runner] = {}
        self.daemons: list[Daemons] = []

    @overload
    def reconciler[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        *,
        owns: Sequence[ResourceType[Any, Any]] = (),
        watches: Sequence[tuple[ResourceType[Any, Any], Callable[[Any], Keys]]] = (),
        when: Predicate = resource_version_changed,
        concurrency: int = 1,
        finalizer: str = "",
        cleanup: Callable[[Any, Any], Any] | None = None,
        prune: bool = False,
        every: float = 0.0,
        timeout: float | None = TIMEOUT_SECONDS,
        max_backoff: float = MAX_BACKOFF_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Filter | None = None,
    ) -> Callable[[F], F]: ...

    @overload
    def reconciler(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        owns: Sequence[ResourceType[Any, Any]] = (),
        watches: Sequence[tuple[ResourceType[Any, Any], Callable[[Any], Keys]]] = (),
        when: Callable[[Any, Any], bool] = resource_version_changed,
        concurrency: int = 1,
        finalizer: str = "",
        cleanup: Callable[[ObjectT, Any], Any] | None = None,
        prune: bool = False,
        every: float = 0.0,
        timeout: float | None = TIMEOUT_SECONDS,
        max_backoff: float = MAX_BACKOFF_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def reconciler(
        self,
        kind: AnyKind,
        *,
        owns: Sequence[ResourceType[Any, Any]] = (),
        watches: Sequence[tuple[ResourceType[Any, Any], Callable[[Any], Keys]]] = (),
        when: Callable[[Any, Any], bool] = resource_version_changed,
        concurrency: int = 1,
        finalizer: str = "",
        cleanup: Callable[[Any, Any], Any] | None = None,
        prune: bool = False,
        every: float = 0.0,
        timeout: float | None = TIMEOUT_SECONDS,
        max_backoff: float = MAX_BACKOFF_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a reconcile function, async or plain, for a ``@crd`` class or for any other kind's ResourceType.

        It is called when an object of the kind changes, when an object that it controls changes (``owns``), when
        ``watches`` maps a changed object to it, and at the latest ``every`` seconds after its last success. The
        operator's own status writes do not count as changes. With a ``finalizer``, ``cleanup`` runs before the object
        is deleted. With ``prune``, a call that returns None deletes the objects of ``owns`` that it did not apply.
        It is called only for objects that match ``labels``, ``annotations`` and ``where``.

        A call fails after ``timeout`` seconds; None sets no limit. Retries are at most ``max_backoff`` seconds apart.
        """
        if bool(finalizer) != (cleanup is not None):
            raise ValueError("finalizer and cleanup belong together: one is given without the other; see on_delete")
        if concurrency < 1 or every < 0:
            raise ValueError(f"concurrency must be at least 1 and every not negative: got {concurrency} and {every}")
        if max_backoff <= 0 or (timeout is not None and timeout <= 0):
            raise ValueError(f"timeout and max_backoff must be positive seconds: got {timeout} and {max_backoff}")
        if finalizer:
            _check_finalizer(finalizer, resource_type(kind))
        if prune and not owns:
            warnings.warn("prune=True has no effect without owns=[...], the kinds to prune", stacklevel=2)
        subject = (*_model_of(kind), object_filter(labels, annotations, where))
        owned = tuple(map(resource_type, owns))
        watched = tuple((resource_type(resource), mapper) for resource, mapper in watches)

        def register[F: Callable[[Any, Any], Any]](function: F) -> F:
            _check_signature(function)
            if cleanup is not None:
                _check_signature(cleanup)
            self._registered.append(
                Reconciler(
                    *subject,
                    function,
                    owned,
                    watched,
                    when,
                    concurrency,
                    finalizer,
                    cleanup,
                    prune,
                    every,
                    timeout,
                    max_backoff,
                )
            )
            return function

        return register

    @overload
    def timer[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        *,
        every: float,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Filter | None = None,
    ) -> Callable[[F], F]: ...

    @overload
    def timer(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        every: float,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def timer(
        self,
        kind: AnyKind,
        *,
        every: float,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a periodic function for a kind.

        It is called when an object appears and then every ``every`` seconds, but not on changes.
        """
        if every <= 0:
            raise ValueError(f"every must be a positive number of seconds: got {every}")
        return self.reconciler(
            kind,
            when=lambda old, _new: old is None,
            every=every,
            timeout=timeout,
            labels=labels,
            annotations=annotations,
            where=where,
        )

    @overload
    def daemon[F: Callable[[Any, Any], Any]](
        self, kind: Kind, *, labels: Criteria = "", annotations: Criteria = "", where: Filter | None = None
    ) -> Callable[[F], F]: ...

    @overload
    def daemon(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def daemon(
        self,
        kind: AnyKind,
        *,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a function that runs for each object for as long as it exists and matches the filters.

        Its second argument is a ``DaemonContext``. After an exception it is started again, with back-off.
        """
        return _registrar(self._daemons, Callback, kind, object_filter(labels, annotations, where))

    @overload
    def on_delete[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        *,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Filter | None = None,
    ) -> Callable[[F], F]: ...

    @overload
    def on_delete(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def on_delete(
        self,
        kind: AnyKind,
        *,
        timeout: float | None = TIMEOUT_SECONDS,
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a function that is called with an object's last state once the object is gone.

        There is no finalizer, so deletions that happen while the operator does not run are missed.
        """
        if timeout is not None and timeout <= 0:
            raise ValueError(f"timeout must be positive seconds: got {timeout}")
        callback = partial(DeletionCallback, timeout=timeout)
        return _registrar(self._deletions, callback, kind, object_filter(labels, annotations, where))

    def on_startup[H: Callable[..., Any]](self, function: H) -> H:
        """Register ``function(client)``, which every replica calls first. An exception ends the operator."""
        _check_signature(function, 1, "one argument, the client")
        self._startup.append(function)
        return function

    def on_shutdown[H: Callable[..., Any]](self, function: H) -> H:
        """Register ``function(client)``, which is called last if the startup hooks have succeeded."""
        _check_signature(function, 1, "one argument, the client")
        self._shutdown.append(function)
        return function

    def health_check[H: Callable[..., Any]](self, function: H) -> H:
        """Register ``function()``, which fails ``/healthz`` by raising an exception or returning False."""
        _check_signature(function, 0, "no arguments")
        self._health.checks.append(function)
        return function

    @overload
    def validator[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Filter | None = None,
    ) -> Callable[[F], F]: ...

    @overload
    def validator(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def validator(
        self,
        kind: AnyKind,
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a validating admission webhook, ``function(obj, request)``, which refuses with ``DeniedError``."""
        filters = (object_filter(labels, annotations, where), label_selector(labels))
        return self._admission(kind, operations, failure_policy, filters, is_mutating=False)

    @overload
    def mutator[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Filter | None = None,
    ) -> Callable[[F], F]: ...

    @overload
    def mutator(
        self,
        kind: ResourceType[ObjectT, Any],
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[ObjectT], object] | None = None,
    ) -> _Decorator[ObjectT]: ...

    def mutator(
        self,
        kind: AnyKind,
        *,
        operations: Sequence[str] = ("CREATE", "UPDATE"),
        failure_policy: str = "Fail",
        labels: Criteria = "",
        annotations: Criteria = "",
        where: Callable[[Any], object] | None = None,
    ) -> Any:
        """Register a mutating admission webhook, ``function(obj, request)``, which changes the dict in place."""
        filters = (object_filter(labels, annotations, where), label_selector(labels))
        return self._admission(kind, operations, failure_policy, filters, is_mutating=True)

    def _admission[F: Callable[[Any, Any], Any]](
        self,
        kind: Kind,
        operations: Sequence[str],
        policy: str,
        filters: tuple[Filter, JSONObject],
        *,
        is_mutating: bool,
    ) -> Callable[[F], F]:
        add = registration.admission(self._webhooks, kind, operations, policy, filters, is_mutating=is_mutating)

        def register(function: F) -> F:
            _check_signature(function)
            add(function)
            return function

        return register

    def add_rule(
        self, rule: Factory[Any, AdmissionRule], *, settings: JSONObject | None = None, reads: Sequence[str] = ()
    ) -> None:
        """Serve an ``@admission_rule`` as webhooks, with ``settings`` as its ``review.config``.

        ``reads`` are the resources that it gets from ``review.objects``, such as ``deployments.apps``.
        """
        admission_rules.add_rule(self._webhooks, rule, settings or {})
        self._rules = [*self._rules, *admission_rules.reading_rules(reads)]

    def converter[G: Callable[[Any], None]](
        self, source: type[CustomResource[Any, Any]], target: type[CustomResource[Any, Any]]
    ) -> Callable[[G], G]:
        """Register a plain ``function(obj)`` that changes a dict of version ``source`` into ``target``, in place."""
        return registration.converter(self._webhooks, source, target)

    @overload
    def cached(self, kind: Kind, namespace: str = "") -> list[JSONObject]: ...

    @overload
    def cached(self, kind: ResourceType[ObjectT, Any], namespace: str = "") -> list[ObjectT]: ...

    def cached(self, kind: AnyKind, namespace: str = "") -> list[Any]:
        """Return the cached objects of a reconciled, owned or watched kind. They must not be modified.

        Of a kind that is only in ``owns``, these are the objects that the operator has applied or its objects control.

        Raises:
            LookupError: the operator is not running, or does not watch the kind.

        """
        resource = resource_type(kind)
        if resource not in self._caches:
            raise LookupError(f"{resource} are not cached: name them in a reconciler, its owns or its watches")
        return self._caches[resource].objects(namespace)

    def manifests(self) -> list[JSONObject]:
        """Return the CustomResourceDefinitions of the registered ``@crd`` classes."""
        return self._blueprint().definitions()

    def deployment_manifests(self, image: str, namespace: str = "default") -> list[JSONObject]:
        """Return the service account, RBAC rules and Deployment that run the operator's ``image`` in ``namespace``."""
        return self._blueprint().manifests(image, namespace)

    def _blueprint(self) -> Blueprint:
        return Blueprint(
            self.name, self.namespace, self._rules, self._registered, self._daemons, self._deletions, self._webhooks
        )

    @asynccontextmanager
    async def serving(
        self, client: RestClient, *, installs: bool = True, webhooks: WebhookOptions | None = None
    ) -> AsyncIterator[Staging | None]:
        """Run the startup hooks, serve the webhooks during the block, and then run the shutdown hooks.

        With ``installs``, the operator's CRDs are applied before the block. A chart's replica gets its ``Staging``.
        """
        webhooks = webhooks or WebhookOptions()

        async def enter(what: str, block: Callable[[], AbstractAsyncContextManager[object]]) -> None:
            await patiently(what, lambda: stack.enter_async_context(block()), client)

        async with AsyncExitStack() as stack:
            for hook in self._startup:
                await blocking.call(hook, client)
            for hook in self._shutdown:
                stack.push_async_callback(blocking.call, hook, client)
            server = WebhookServer(self._webhooks, client, webhooks, self.namespace)
            if self._webhooks:
                await enter("serving webhooks", lambda: running({"webhooks": server}, clock=client.clock))
                if installs and "url" in server.target:
                    await enter(
                        "taking over conversion", lambda: local_conversion(client, self._webhooks, server.target)
                    )
                if installs:
                    await install_definitions(client, self._blueprint().converting_at(server.target), self.name)
            elif installs:
                await self.install(client)
            staging = Staging(self._blueprint(), client, webhooks, server) if webhooks.revision else None
            if staging:
                await enter("preparing the rollout", lambda: running({"staging": staging}, clock=client.clock))
            self._health.is_ready = True
            stack.callback(setattr, self._health, "is_ready", False)
            yield staging

    @property
    def factory(self) -> Factory[Any, Any]:
        """Return the factory for a ``controller/NAME`` entry point, to run the operator in the controller manager."""
        return Factory("controller", self.name, dict, lambda _, deps: _Managed(self, deps["context"].client))

    async def start(self, host: Host) -> None:
        if self._client is None:
            raise ValueError(f"operator {self.name!r} runs as a component: give it a client")
        if self._webhooks:
            raise ValueError(f"operator {self.name!r} has webhooks, which a component does not serve: use run()")
        if self._startup or self._shutdown:
            raise ValueError(f"operator {self.name!r} has hooks, which a component does not call: use run()")
        await self.install(self._client)
        if self._leader_elect:
            self._candidacy = Candidacy(self._client, self.name, partial(self._run_installed, self._client))
            await self._candidacy.start(host)
        else:
            host.spawn(self._run_installed(self._client), name=f"operator.{self.name}")

    async def stop(self) -> None:
        """Release the lease, if any. The host cancels the tasks; unfinished work is reconciled after the next start."""
        if self._candidacy is not None:
            await self._candidacy.stop()

    def main(self, arguments: Sequence[str] | None = None) -> None:
        """Run the operator's command line: ``run`` (the default), ``crds``, ``manifests`` or ``migrate``."""
        command_line.main(self, self._blueprint(), self._health, arguments)

    async def run(
        self,
        client: RestClient,
        *,
        lease: LeaseSettings | None = None,
        installs: bool = True,
        webhooks: WebhookOptions | None = None,
    ) -> None:
        """Run the operator until cancelled. With ``installs``, its CRDs are installed first.

        With a ``lease``, it reconciles only while it is the elected leader.
        """
        async with self.serving(client, installs=installs, webhooks=webhooks) as staging:
            if staging:
                await staging.is_defined.wait()
            if lease is None:
                await self._run_installed(client)
                return
            async with LeaderElector(client, lease).leading():
                await self._run_installed(client)

    async def install(self, client: RestClient) -> None:
        """Apply the operator's CRDs and wait until they are established."""
        await install_definitions(client, self.manifests(), self.name)

    async def _run_installed(self, client: RestClient) -> None:
        await self.run_reconcilers(InformerFactory(client), client.clock)

    async def run_reconcilers(
        self, informers: InformerFactory, delays: Clock, wall_clock: Callable[[], float] | None = None
    ) -> None:
        """Run the informers and reconcilers until cancelled.

        ``delays`` is the clock for requeues and backoff. ``wall_clock`` replaces the client's clock in ``ctx.now``.
        """
        client = informers.client
        whole = [callback.definition.resource for callback in (*self._registered, *self._daemons, *self._deletions)]
        whole += [resource for reconciler in self._registered for resource, _ in reconciler.watches]
        owned = [(one.definition.resource, child) for one in self._registered for child in one.owns]
        self._caches = caches = operator_caches(informers, self.name, self.namespace, whole, owned)
        recorder = EventRecorder(client, self.name)
        dependencies = OperatorDependencies(
            self.name, client, caches, Discovery(client), recorder, namespace=self.namespace, wall_clock=wall_clock
        )
        pruning = [reconciler for reconciler in self._registered if reconciler.prune]
        dependencies.pruned = frozenset(
            (reconciler.definition.resource, child) for reconciler in pruning for child in reconciler.owns
        )
        kinds: dict[ResourceType, ReconciledKind] = {}
        runners: dict[str, Runner] = {}

        def kind_of(callback: Callback) -> ReconciledKind:
            if (resource := callback.definition.resource) not in kinds:
                kinds[resource] = ReconciledKind(caches[resource].informers[0], TimedCalls(client.clock))
            return kinds[resource]

        queued: list[Reconciler | DeletionCallback] = [*self._registered, *self._deletions]
        for callback in queued:
            name = callback.definition.resource.kind
            name = f"{name}-{len(runners)}" if name in runners else name
            if isinstance(callback, Reconciler):
                runners[name] = reconciler_runner(name, callback, dependencies, kind_of(callback), delays)
            else:
                runners[name] = Deletions(name, callback, dependencies, kind_of(callback), delays).runner
        self.runners = runners
        self.daemons = [Daemons(callback, dependencies, kind_of(callback), delays) for callback in self._daemons]
        for informer in informers.all():
            informer.add_handler(EventHandler(on_delete=partial(dependencies.forget, informer.resource)))
        async with asyncio.TaskGroup() as group:
            group.create_task(informers.run(), name=f"{self.name}.informers")
            group.create_task(recorder.run(), name=f"{self.name}.events")
            for informer in informers.all():  # any function may read any cache; a kind that is refused may never list
                await first_of(informer.wait_synced(), informer.reflector.refused.wait())
            for runner in self.runners.values():
                group.create_task(runner.run(), name=f"{self.name}.{runner.name}")
            for daemons in self.daemons:
                group.create_task(daemons.run(), name=f"{self.name}.daemons")


def _model_of(kind: Kind) -> tuple[type[Any] | None, Definition]:
    resource = resource_type(kind)
    if isinstance(kind, ResourceType):
        return None, foreign(resource)
    if not definition_of(kind).is_served:
        raise ValueError(f"{kind.__name__} has served=False, so it cannot be watched: name a served version's class")
    return kind, definition_of(kind)


def _registrar[C: Callback, F: Callable[[Any, Any], Any]](
    callbacks: list[C], create: Callable[..., C], kind: Kind, matches: Filter
) -> Callable[[F], F]:
    model, definition = _model_of(kind)

    def register(function: F) -> F:
        _check_signature(function)
        callbacks.append(create(model, definition, matches, function))
        return function

    return register


def _check_finalizer(name: str, resource: ResourceType) -> None:
    """Refuse a finalizer that the API server would refuse on every object of the kind."""
    if problems := qualified_name(name):
        raise ValueError(f"finalizer {name!r}: {problems[0]}")
    if "/" not in name and resource.group in ("", "apps", "batch"):
        raise ValueError(f"finalizer {name!r}: on a {resource.kind} it needs a domain, as in 'example.com/{name}'")


def _check_signature(
    function: Callable[..., Any], count: int = 2, expected: str = "two arguments, the object and the context"
) -> None:
    try:
        inspect.signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(*[None] * count)
    except TypeError as error:
        raise TypeError(f"{function!r} must take {expected}: {error}") from None


@dataclass(frozen=True, slots=True)
class _Managed:
    """Adapts an operator to the controller manager's Controller interface."""

    operator: Operator
    client: RestClient

    async def run(self) -> None:
        await self.operator.run(self.client)
