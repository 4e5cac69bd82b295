"""The operator framework, through the example in examples/02-operator, on the real API server."""

import asyncio
import importlib.util
from pathlib import Path
from typing import Annotated, Literal

import pytest
from msgspec import Meta, Struct

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.custom import CustomResource, cel, crd, definition_of
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.reconciliation import PRUNE_ANNOTATION, Context, OperatorDependencies
from sextant._shared.kube.client.controller.runner import Result, TerminalError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import ResourceType

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[3] / "examples" / "02-operator" / "guestbook_operator.py"


class Running:
    """An operator at work for the length of a block."""

    def __init__(self, app, client):
        self._app, self._client = app, client

    async def __aenter__(self):
        self._task = asyncio.ensure_future(self._app.run(self._client))
        while len(self._app.runners) == 0 and not self._task.done():
            await self._client.clock.sleep(0.02)
        return self._app

    async def __aexit__(self, *_):
        self._task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await self._task


def load_example():
    spec = importlib.util.spec_from_file_location("guestbook_operator", EXAMPLE)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


async def test_the_example_serves_a_guestbook_and_takes_everything_along(world):
    example = load_example()
    books = definition_of(example.Guestbook).resource
    namespace = await world.namespace()
    async with Running(example.app, world.client):
        await world.client.create(
            books, {"metadata": {"name": "v", "namespace": namespace}, "spec": {"greeting": "Hi", "replicas": 2}}
        )

        async def ready(count=2):
            found = await world.client.get(books, "v", namespace)
            return found if found.get("status", {}).get("ready") == count else None

        found = await world.until(ready)
        condition = found["status"]["conditions"][0]
        assert (condition["type"], condition["status"], condition["reason"]) == ("Ready", "True", "Serving")
        assert found["status"]["observedGeneration"] == found["metadata"]["generation"]
        owner = (await world.get(r.DEPLOYMENTS, "v", namespace))["metadata"]["ownerReferences"][0]
        assert (owner["kind"], owner["controller"]) == ("Guestbook", True)

        await world.client.delete(r.SERVICES, "v", namespace)
        await world.until(lambda: world.get(r.SERVICES, "v", namespace))
        await world.client.patch(books, "v", {"spec": {"replicas": 3}}, namespace)
        await world.until(lambda: ready(3))
        with pytest.raises(StatusError, match="should be less than or equal to 9"):
            await world.client.patch(books, "v", {"spec": {"replicas": 20}}, namespace)

        await world.client.delete(books, "v", namespace)

        async def gone():
            return not await world.items(r.DEPLOYMENTS, namespace) and not await world.items(r.PODS, namespace)

        await world.until(gone)


class PartSpec(Struct):
    names: list[str] = []
    engine: Literal["pg", "mysql"] = "pg"
    size: Annotated[int, Meta(ge=1)] = 1


@crd(group="test.example.com", short=["pt"], rules=[cel("self.size >= oldSelf.size", "no shrinking")])
class Part(CustomResource[PartSpec, None]):
    """Makes one config map per name."""


PARTS = definition_of(Part).resource


def test_the_class_says_the_schema():
    manifest = definition_of(Part).manifest()
    version = manifest["spec"]["versions"][0]
    spec = version["schema"]["openAPIV3Schema"]["properties"]["spec"]
    assert manifest["metadata"]["name"] == "parts.test.example.com"
    assert spec["properties"]["engine"] == {"type": "string", "enum": ["mysql", "pg"], "default": "pg"}
    assert spec["properties"]["size"] == {"type": "integer", "format": "int64", "minimum": 1, "default": 1}
    assert spec["properties"]["names"] == {"type": "array", "items": {"type": "string"}}
    assert spec["x-kubernetes-validations"] == [{"rule": "self.size >= oldSelf.size", "message": "no shrinking"}]
    assert "conditions" in version["schema"]["openAPIV3Schema"]["properties"]["status"]["properties"]
    with pytest.raises(TypeError, match="decorate it"):
        definition_of(CustomResource)


async def test_finalizer_prune_retry_and_no_needless_writes(world):
    app = Operator("parts")
    calls, cleaned, failures = [], [], ["once"]

    async def clean_up(part: Part, ctx: Context[Part]) -> None:
        cleaned.append(part.name)

    @app.reconciler(Part, owns=[r.CONFIGMAPS], finalizer="test.example.com/part", cleanup=clean_up, prune=True)
    async def reconcile(part: Part, ctx: Context[Part]) -> Result | None:
        calls.append(part.name)
        if failures:
            raise RuntimeError(failures.pop())
        if part.spec.engine == "mysql":
            raise TerminalError("not this one")
        written = await ctx.apply(
            *(
                {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"x": "y"}}
                for name in part.spec.names
            )
        )
        for obj in written:
            cached = await ctx.get(r.CONFIGMAPS, obj["metadata"]["name"])
            assert cached is not None, "the cache must show what was just applied"
        ctx.conditions.set("Ready", True, "Done")
        return None

    namespace = await world.namespace()
    async with Running(app, world.client):
        await world.client.create(
            PARTS, {"metadata": {"name": "p", "namespace": namespace}, "spec": {"names": ["a", "b"]}}
        )

        async def maps(*names):
            found = {one["metadata"]["name"] for one in await world.items(r.CONFIGMAPS, namespace)}
            return found - {"kube-root-ca.crt"} == set(names)

        await world.until(lambda: maps("a", "b"))
        version = (await world.get(r.CONFIGMAPS, "a", namespace))["metadata"]["resourceVersion"]
        await world.client.patch(PARTS, "p", {"metadata": {"labels": {"touch": "1"}}}, namespace)
        await world.client.patch(PARTS, "p", {"spec": {"names": ["a", "c"]}}, namespace)
        await world.until(lambda: maps("a", "c"))
        assert (await world.get(r.CONFIGMAPS, "a", namespace))["metadata"]["resourceVersion"] == version

        for _ in range(20):
            settled = len(calls)
            await world.client.clock.sleep(0.3)
            if len(calls) == settled:
                break
        else:
            pytest.fail("its own writes keep it going")

        await world.client.delete(PARTS, "p", namespace)

        async def gone():
            return await world.get(PARTS, "p", namespace) is None and await maps()

        await world.until(gone)
        assert cleaned == ["p"]
        assert app.runners["Part"].stats.failed >= 1


async def test_no_reconciler_runs_before_every_cache_has_listed(world, monkeypatch):
    namespace = await world.namespace()
    for resource in (r.CONFIGMAPS, r.SECRETS):
        await world.client.create(resource, {"metadata": {"name": "a", "namespace": namespace}})
    app, informers, found = Operator("readers", namespace=namespace), InformerFactory(world.client), asyncio.Queue()

    @app.reconciler(r.CONFIGMAPS)
    async def read(_obj, ctx):
        found.put_nowait(await ctx.get(r.SECRETS, "a"))

    @app.reconciler(r.SECRETS)
    async def other(_obj, _ctx): ...

    reflector = informers.informer(r.SECRETS, namespace).reflector

    async def list_late(run=reflector.run):
        await informers.informer(r.CONFIGMAPS, namespace).wait_synced()
        for _ in range(100):
            await world.client.clock.sleep(0)
        await run()

    monkeypatch.setattr(reflector, "run", list_late)
    task = asyncio.ensure_future(app.run_reconcilers(informers, world.client.clock))
    try:
        assert await found.get() is not None
    finally:
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task


@pytest.mark.parametrize("decorator", [Operator.reconciler, Operator.daemon])
async def test_a_kind_that_is_not_served_holds_up_no_other_function(world, decorator):
    namespace = await world.namespace()
    await world.client.create(r.SECRETS, {"metadata": {"name": "a", "namespace": namespace}})
    app, reconciled = Operator("optional", namespace=namespace), asyncio.Event()

    @app.reconciler(ResourceType("absent.example.com", "v1", "gadgets", "Gadget"))
    async def optional(_obj, _ctx): ...

    @decorator(app, r.SECRETS)
    async def reconcile(_obj, _ctx):
        reconciled.set()

    task = asyncio.ensure_future(app.run_reconcilers(InformerFactory(world.client), world.client.clock))
    try:
        await asyncio.wait_for(reconciled.wait(), 10)
    finally:
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task


def test_a_cleanup_without_a_finalizer_is_refused():
    async def clean_up(_part, _ctx): ...

    with pytest.raises(ValueError, match="belong together"):
        Operator("x").reconciler(Part, cleanup=clean_up)


def test_resource_names():
    assert ResourceType("test.example.com", "v1", "parts", "Part") == PARTS


async def test_the_pruned_kinds_of_dependencies_are_resource_types(world):
    client, definition = world.client, definition_of(Part)
    dependencies = OperatorDependencies("parts", client, {}, Discovery(client), EventRecorder(client, "parts"))
    dependencies.pruned = frozenset({(definition.resource, r.CONFIGMAPS)})
    ctx = Context(dependencies, definition, {"metadata": {"name": "p", "namespace": "default", "uid": "1"}})
    children = [{"apiVersion": "v1", "kind": kind, "metadata": {"name": "c"}} for kind in ("ConfigMap", "Secret")]
    marks = [child["metadata"].get("annotations") for child in await ctx.apply(*children)]
    assert marks == [{PRUNE_ANNOTATION: "false"}, None]
