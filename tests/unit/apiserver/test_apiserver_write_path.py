"""What the write path leaves out or reorders changes no result."""

import asyncio
import functools
import uuid

import orjson
import pytest

from sextant._shared.kube.apimachinery.names import new_uid
from sextant._shared.kube.apimachinery.schema import NestingError, compile_schema
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer
from sextant._systems.kubernetes.apiserver.admission.chain import BasePlugin, only_for
from sextant._systems.kubernetes.apiserver.admission.plugins.nodes import TaintNodesByCondition

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


class Recorder(BasePlugin):
    def __init__(self):
        self.phases = []
        self.release = asyncio.Event()

    @only_for("configmaps")
    async def mutate(self, request):
        self.phases.append("mutate")
        if request.name == "slow":
            await self.release.wait()

    @only_for("configmaps")
    async def validate(self, request):
        self.phases.append("validate")


async def create(transport, name, path=CONFIG_MAPS):
    return (await transport.request("POST", path, body=orjson.dumps({"metadata": {"name": name}}))).status


async def test_a_plugin_added_later_runs_for_its_resources_only(api):
    assert await create(api.transport, "before") == 201
    api.server.admission.plugins.append(recorder := Recorder())
    assert await create(api.transport, "after") == 201
    assert await create(api.transport, "other", "/api/v1/namespaces/default/secrets") == 201
    assert recorder.phases == ["mutate", "validate"]


@pytest.mark.parametrize("decorate", [lambda phase: phase, functools.wraps(TaintNodesByCondition.mutate)])
async def test_a_subclass_sees_more_resources_than_the_phase_that_it_extends(api, decorate):
    seen = []

    class Wider(TaintNodesByCondition):
        handles = only_for = ("its", "own")

        @decorate
        async def mutate(self, request):
            await super().mutate(request)
            if request.concerns("", "configmaps"):
                seen.append(request.new.get("spec"))

        async def validate(self, request):
            if request.concerns("", "configmaps"):
                seen.append(request.name)

    api.server.admission.add(Wider())
    assert await create(api.transport, "a") == 201
    assert seen == [None, "a"]


@pytest.mark.parametrize(
    "declared", [only_for("configmaps.apps"), only_for("configmaps/status"), only_for("configmaps", on=["UPDATE"])]
)
async def test_a_phase_is_not_for_another_group_subresource_or_operation(api, declared):
    class Narrow(Recorder):
        mutate = declared(Recorder.mutate)

    api.server.admission.add(recorder := Narrow())
    assert await create(api.transport, "a") == 201
    assert recorder.phases == ["validate"]


async def test_concurrent_creates_share_stages_and_wait_for_no_slow_one(api):
    remote = InProcessTransport(api.server.handler, Peer("127.0.0.1:1"))
    assert await create(remote, "first") == 201
    api.server.admission.add(recorder := Recorder())
    slow = asyncio.create_task(create(remote, "slow"))
    codes = await asyncio.gather(*(create(remote, name) for name in "abcdefgg_"))
    assert sorted(codes) == [201] * 7 + [409, 422]
    assert recorder.phases[-4:] == ["validate"] * 4
    recorder.release.set()
    assert await slow == 201


async def test_an_observer_of_specs_hears_of_nothing_else(api):
    store, events = api.server.registry.store_of("coordination.k8s.io", "leases"), []
    await store.create({"metadata": {"name": "a"}, "spec": {"holderIdentity": "x"}}, namespace="default")
    await store.observe_specs(events.append)
    for change in ({"metadata": {"labels": {"a": "b"}}}, {"spec": {"holderIdentity": "y"}}):

        async def transform(old, change=change):
            return old | {key: old[key] | part for key, part in change.items()}

        await store.update("default", "a", transform)
    await store.delete("default", "a")
    await store.kind.cache.fresh()
    assert [(event.type, event.object) for event in events] == [
        (type_, {"metadata": {"name": "a", "namespace": "default"}, "spec": {"holderIdentity": holder}})
        for type_, holder in (("ADDED", "x"), ("MODIFIED", "y"), ("DELETED", "y"))
    ]


async def test_a_create_owns_its_containers_but_not_their_list(api):
    body = orjson.dumps(
        {"metadata": {"name": "a"}, "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}}
    )
    reply = await api.transport.request("POST", "/api/v1/namespaces/default/podtemplates", body=body)
    (entry,) = orjson.loads(reply.body)["metadata"]["managedFields"]
    assert list(entry["fieldsV1"]["f:template"]["f:spec"]["f:containers"]) == ['k:{"name":"c"}']


async def owned_after_create(api, plural, **fields):
    body = orjson.dumps({"metadata": {"name": "a"}, **fields})
    reply = await api.transport.request("POST", f"/api/v1/namespaces/default/{plural}", body=body)
    (entry,) = orjson.loads(reply.body)["metadata"]["managedFields"]
    return entry["fieldsV1"]


async def test_a_create_owns_all_of_an_optional_template(api):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    owned = await owned_after_create(api, "replicationcontrollers", spec={"template": template})
    assert "." in owned["f:spec"]["f:template"]["f:spec"]["f:containers"]


async def test_a_create_with_string_data_owns_the_data(api):
    owned = await owned_after_create(api, "secrets", stringData={"k": "v"})
    assert owned == {"f:data": {".": {}, "f:k": {}}, "f:type": {}}


def test_decoding_refuses_deep_nesting_in_a_recursive_schema():
    schema, document = compile_schema({"$ref": "node"}, lambda _: {"properties": {"not": {"$ref": "node"}}}), {}
    for _ in range(2000):
        document = {"not": document}
    with pytest.raises(NestingError):
        schema.decode(document)


def test_uids_are_random_uuids():
    uids = {new_uid() for _ in range(100)}
    assert len(uids) == 100
    assert all(str(uuid.UUID(uid, version=4)) == uid for uid in uids)
