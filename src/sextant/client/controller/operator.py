"""Operator: runs reconcile functions for custom resources.

Example::

    app = Operator("greeter")

    @app.reconciler(Greeting, owns=[DEPLOYMENTS])
    async def reconcile(greeting: Greeting, ctx: Context[Greeting]) -> None: ...
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

import msgspec

from sextant.client.cache.factory import InformerFactory
from sextant.client.cache.informer import SharedInformer
from sextant.client.controller.custom import CustomResource, Definition, definition_of
from sextant.client.controller.predicates import Predicate, resource_version_changed
from sextant.client.controller.reconciliation import Context, OperatorDependencies
from sextant.client.controller.runner import Mapper, Result, Runner, TerminalError, controller_key
from sextant.client.discovery import Discovery
from sextant.client.endpoint import connect
from sextant.client.events import EventRecorder
from sextant.client.kubeconfig import load_client_config
from sextant.client.leaderelection import LeaderElector, LeaseSettings
from sextant.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant.client.rest import RestClient
from sextant.foundation import logs
from sextant.foundation.component import Host
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.registry import Factory

C = TypeVar("C", bound=CustomResource[Any, Any])

ReconcileFunction = Callable[[C, Context[C]], Awaitable[Result | None]]
Cleanup = Callable[[C, Context[C]], Awaitable[None]]

ESTABLISH_SECONDS = 30.0


class NotEstablishedError(SextantError):
    """A CRD did not become established in time. The message includes the server's reason."""


@dataclass(frozen=True, slots=True)
class _Registered:
    kind: type[Any]
    definition: Definition
    function: Callable[[Any, Any], Awaitable[Result | None]]
    owns: tuple[ResourceType, ...]
    watches: tuple[tuple[ResourceType, Mapper], ...]
    when: Predicate
    concurrency: int
    finalizer: str
    cleanup: Callable[[Any, Any], Awaitable[None]] | None
    prune: bool


class Operator:
    """A set of reconcilers that run together, over shared caches and as one field manager.

    It is also a component: ``start`` and ``stop`` run it inside a larger process.
    """

    def __init__(self, name: str, client: RestClient | None = None, *, namespace: str = "") -> None:
        self.name = name
        self._client = client
        self._namespace = namespace
        self._registered: list[_Registered] = []
        self.runners: dict[str, Runner] = {}

    def reconciler(
        self,
        kind: type[C],
        *,
        owns: Sequence[ResourceType] = (),
        watches: Sequence[tuple[ResourceType, Mapper]] = (),
        when: Predicate = resource_version_changed,
        concurrency: int = 1,
        finalizer: str = "",
        cleanup: Cleanup[C] | None = None,
        prune: bool = False,
    ) -> Callable[[ReconcileFunction[C]], ReconcileFunction[C]]:
        """Register a reconcile function for a kind.

        It is called when an object of the kind changes, when an object that it controls changes (``owns``), and when
        ``watches`` maps a changed object to it. With a ``finalizer``, ``cleanup`` runs before the object is deleted.
        With ``prune``, controlled objects that the function no longer applies are deleted.
        """
        if bool(finalizer) != (cleanup is not None):
            raise ValueError("finalizer and cleanup belong together: one is given without the other")

        def register(function: ReconcileFunction[C]) -> ReconcileFunction[C]:
            self._registered.append(
                _Registered(
                    kind,
                    definition_of(kind),
                    function,
                    tuple(owns),
                    tuple(watches),
                    when,
                    concurrency,
                    finalizer,
                    cleanup,
                    prune,
                )
            )
            return function

        return register

    def manifests(self) -> list[JSONObject]:
        """Return the CustomResourceDefinitions of the registered kinds."""
        return [registered.definition.manifest() for registered in self._registered]

    @property
    def factory(self) -> Factory[Any, Any]:
        """Return the factory for a ``controller/NAME`` entry point, to run the operator in the controller manager."""
        return Factory("controller", self.name, dict, lambda _, deps: _Managed(self, deps["context"].client))

    async def start(self, host: Host) -> None:
        if self._client is None:
            raise ValueError(f"operator {self.name!r} runs as a component: give it a client")
        await self.install(self._client)
        host.spawn(self._run_installed(self._client), name=f"operator.{self.name}")

    async def stop(self) -> None:
        """Do nothing: the host cancels the tasks, and unfinished work is reconciled after the next start."""

    def main(self) -> None:
        """Run with the user's kubeconfig (or in a pod) until interrupted."""
        logs.configure()
        try:
            asyncio.run(self._main())
        except KeyboardInterrupt:
            return

    async def _main(self) -> None:
        client = connect(load_client_config(), user_agent=self.name)
        try:
            await self.run(client)
        finally:
            await client.close()

    async def run(self, client: RestClient, *, lease: LeaseSettings | None = None) -> None:
        """Install the CRDs and reconcile until cancelled. With a ``lease``, reconcile only while leader."""
        await self.install(client)
        if lease is None:
            await self._run_installed(client)
            return
        async with LeaderElector(client, lease).leading():
            await self._run_installed(client)

    async def install(self, client: RestClient) -> None:
        """Apply the definitions and wait until the server serves them."""
        await install_definitions(client, self.manifests(), self.name)

    async def _run_installed(self, client: RestClient) -> None:
        informers = InformerFactory(client)
        recorder = EventRecorder(client, self.name)
        dependencies = OperatorDependencies(self.name, client, informers, Discovery(client), recorder)
        self.runners = {
            registered.definition.resource.kind: self._runner(registered, dependencies)
            for registered in self._registered
        }
        async with asyncio.TaskGroup() as group:
            group.create_task(informers.run(), name=f"{self.name}.informers")
            group.create_task(recorder.run(), name=f"{self.name}.events")
            for runner in self.runners.values():
                group.create_task(runner.run(), name=f"{self.name}.{runner.name}")

    def _runner(self, one: _Registered, dependencies: OperatorDependencies) -> Runner:
        informers = dependencies.informers
        primary = informers.informer(one.definition.resource, self._namespace)
        owned = [informers.informer(resource, self._namespace) for resource in one.owns]
        work = _Work(one, dependencies, primary, owned)
        runner = Runner(one.definition.resource.kind, work.sync, dependencies.client.clock, concurrency=one.concurrency)
        runner.watch(primary, when=one.when)
        for informer in owned:
            runner.watch(informer, controller_key(one.definition.resource.kind), when=resource_version_changed)
        for resource, mapper in one.watches:
            runner.watch(informers.informer(resource, self._namespace), mapper, when=resource_version_changed)
        return runner


@dataclass(frozen=True, slots=True)
class _Managed:
    """Adapts an operator to the controller manager's Controller interface."""

    operator: Operator
    client: RestClient

    async def run(self) -> None:
        await self.operator.run(self.client)


async def install_definitions(client: RestClient, definitions: Sequence[JSONObject], field_manager: str) -> None:
    """Apply CustomResourceDefinitions and wait until the server serves them."""
    for manifest in definitions:
        await client.apply(CUSTOMRESOURCEDEFINITIONS, manifest, field_manager=field_manager, force=True)
    for manifest in definitions:
        await _established(client, manifest["metadata"]["name"])


async def _established(client: RestClient, name: str) -> None:
    deadline = client.clock.monotonic() + ESTABLISH_SECONDS
    while True:
        definition = await client.get(CUSTOMRESOURCEDEFINITIONS, name)
        found = {entry["type"]: entry for entry in (definition.get("status") or {}).get("conditions") or ()}
        if found.get("Established", {}).get("status") == "True":
            return
        if client.clock.monotonic() > deadline:
            reasons = "; ".join(entry.get("message", "") for entry in found.values() if entry["status"] == "False")
            raise NotEstablishedError(f"{name} is not established after {ESTABLISH_SECONDS:g} s: {reasons}")
        await client.clock.sleep(0.05)


class _Work:
    """Looks up a work queue key's object and calls the reconcile function with it."""

    def __init__(
        self, one: _Registered, dependencies: OperatorDependencies, primary: SharedInformer, owned: list[SharedInformer]
    ) -> None:
        self._one = one
        self._in = dependencies
        self._primary = primary
        self._owned = owned

    async def sync(self, key: str) -> Result | None:
        raw = self._primary.store.get(key)
        if raw is None:
            return None
        context: Context[Any] = Context(self._in, self._one.definition, raw)
        try:
            obj = msgspec.convert(self._typed_part(raw), self._one.kind)
        except msgspec.ValidationError as exc:
            raise TerminalError(f"{self._one.definition.resource.kind} {key!r} does not fit its class: {exc}") from exc
        if raw["metadata"].get("deletionTimestamp"):
            await self._clean_up(obj, context, raw)
            return None
        if self._one.finalizer and self._one.finalizer not in (raw["metadata"].get("finalizers") or ()):
            await self._set_finalizers(raw, [*(raw["metadata"].get("finalizers") or ()), self._one.finalizer])
        try:
            result = await self._one.function(obj, context)
        finally:
            # What was found out before a failure is worth telling, too.
            await context.write_status()
        if self._one.prune:
            await context.prune(self._owned)
        return result

    def _typed_part(self, raw: JSONObject) -> JSONObject:
        """Drop a status that holds only conditions, which the resource class does not model."""
        if self._one.definition.status is not type(None):
            return raw
        return {key: value for key, value in raw.items() if key != "status"}

    async def _clean_up(self, obj: Any, context: Context[Any], raw: JSONObject) -> None:
        finalizers = raw["metadata"].get("finalizers") or []
        if self._one.cleanup is None or self._one.finalizer not in finalizers:
            return
        await self._one.cleanup(obj, context)
        await self._set_finalizers(raw, [name for name in finalizers if name != self._one.finalizer])

    async def _set_finalizers(self, raw: JSONObject, finalizers: list[str]) -> None:
        metadata = raw["metadata"]
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}}
        resource = self._one.definition.resource
        await self._in.client.patch(resource, metadata["name"], patch, metadata.get("namespace", ""))
