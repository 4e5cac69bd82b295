"""A program without typed resources."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypedDict, assert_type

from sextant.client import (
    DeletedFinalStateUnknown,
    EventHandler,
    Indexer,
    InformerFactory,
    Lister,
    RestClient,
    SharedInformer,
    Watch,
    WatchEvent,
    last_state,
)
from sextant.client.controller import Context, Operator
from sextant.client.resources import NODES, PODS, ResourceType
from sextant.client.rest import PLAIN, WriteOptions

Object = dict[str, Any]
SITES = ResourceType("example.com", "v1", "sites", "Site")
app = Operator("untyped")


class Recording(RestClient):
    async def get(
        self, resource: Any, name: str, namespace: str = "", *, subresource: str = "", resource_version: str = ""
    ) -> Any:
        return await super().get(resource, name, namespace, subresource=subresource)

    async def create(self, resource: Any, obj: Any, namespace: str = "", *, options: WriteOptions = PLAIN) -> Any:
        return obj


async def calls(client: RestClient, resource: ResourceType, labels: dict[str, str]) -> Mapping[str, object]:
    assert_type(await client.get(PODS, "a"), Object)
    assert_type(await client.get(ResourceType("", "v1", "pods", "Pod"), "a"), Object)
    assert_type(await client.list(resource), Object)
    assert_type(await client.create(SITES, {"anything": 1}), Object)
    assert_type(await client.update(PODS, labels), Object)
    assert_type(await client.patch(PODS, "a", [{"op": "test"}]), Object)
    update: Callable[[ResourceType, Object], Awaitable[Object]] = client.update
    await update(NODES, {})
    watch: Watch = await client.watch(PODS)
    event: WatchEvent = await anext(watch)
    assert_type(event.object, Object)
    assert_type(WatchEvent("ADDED", {"kind": "Pod", "metadata": {"name": "a"}}).object["metadata"], Any)
    return await client.get(resource, "a")


def on_add(obj: Mapping[str, Any], is_initial: bool) -> None: ...


def on_delete(deleted: Object | DeletedFinalStateUnknown) -> None:
    assert_type(last_state(deleted), Object)


def inform(factory: InformerFactory, names: list[str]) -> Lister:
    informer: SharedInformer = factory.informer(PODS, transform=lambda obj: {"metadata": obj["metadata"]})
    handler = EventHandler(lambda obj, _: names.append(obj.pop("anything")))
    handlers: list[EventHandler] = [handler, EventHandler(on_add), EventHandler(on_delete=on_delete)]
    informer.add_handler(handlers[0])
    assert_type(Indexer({"a": lambda obj: [obj.pop("a")]}).list(), list[Object])
    assert_type(DeletedFinalStateUnknown("a", {"kind": "Pod", "metadata": {"name": "a"}}).object["metadata"], Any)
    return informer.lister


class OwnPod(TypedDict):
    spec: Object


@app.reconciler(PODS, owns=[SITES], where=lambda obj: obj["anything"])
async def reconcile(pod: OwnPod, ctx: Context[Any], attempts: int = 1) -> None:
    assert_type(await ctx.get(SITES, "a"), Object | None)
    assert_type(app.cached(PODS), list[Object])


async def again(pod: OwnPod, ctx: Context[Any]) -> None:
    await reconcile(pod=pod, ctx=ctx, attempts=2)
