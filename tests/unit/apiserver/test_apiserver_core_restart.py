"""A server that starts on what another one left."""

import pytest

from .conftest import running_api

pytestmark = pytest.mark.slow

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
SERVICES = "/api/v1/namespaces/default/services"


def service(name, **spec):
    return {"metadata": {"name": name}, "spec": {"ports": [{"port": 80}], "type": "NodePort", **spec}}


async def test_objects_revisions_and_watches_carry_over(tmp_path):
    async with running_api(tmp_path) as api:
        first = await api.config_map("a")
        await api.config_map("b", finalizers=["example.com/x"])
        await api.delete(f"{CONFIG_MAPS}/b")
        before = (await api.get(CONFIG_MAPS)).json
    async with running_api(tmp_path) as api:
        after = (await api.get(CONFIG_MAPS)).json
        assert after["items"] == before["items"]
        events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={first['metadata']['resourceVersion']}")
        assert await events.take(2) == [("ADDED", "b"), ("MODIFIED", "b")]
        await api.patch(f"{CONFIG_MAPS}/b", {"metadata": {"finalizers": None}})
        assert await events.take(1) == [("DELETED", "b")]


async def test_addresses_stay_taken(tmp_path):
    async with running_api(tmp_path) as api:
        spec = (await api.post(SERVICES, service("a"))).json["spec"]
    async with running_api(tmp_path) as api:
        address, port = spec["clusterIP"], spec["ports"][0]["nodePort"]
        clash = await api.post(SERVICES, service("b", clusterIP=address))
        assert "provided IP is already allocated" in clash.message
        clash = await api.post(SERVICES, service("b", ports=[{"port": 80, "nodePort": port}]))
        assert "provided port is already allocated" in clash.message
        await api.delete(f"{SERVICES}/a")
        assert (await api.post(SERVICES, service("b", clusterIP=address))).status == 201
