"""Deadlines, health checks and the metrics that dashboards and alerts read."""

import asyncio

import pytest

from sextant._systems.etcd.engine import StoreError
from tests.unit.apiserver.conftest import CONFIG_MAPS


async def samples(api, path="/metrics"):
    lines = (line.rpartition(" ") for line in (await api.get(path)).body.decode().splitlines() if line[0] != "#")
    return {name: float(value) for name, _, value in lines}


async def test_a_client_shortens_its_deadline(api, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(api.server.engine, "range", lambda _: asyncio.Event().wait())
        async with asyncio.timeout(30):
            assert (await api.get(f"{CONFIG_MAPS}/a?timeout=10ms")).status == 504
    found = await samples(api)
    assert [found[name] for name in found if name.startswith('apiserver_request_terminations_total{code="504"')] == [1]
    assert found['apiserver_current_inflight_requests{request_kind="readOnly"}'] == 1


@pytest.mark.parametrize(("timeout", "code"), [("0s", 200), ("-1s", 200), ("", 200), ("5", 400)])
async def test_a_timeout_must_be_a_duration(api, timeout, code):
    assert (await api.get(f"{CONFIG_MAPS}?timeout={timeout}")).status == code


async def test_checks_ask_the_store_and_are_counted(api, monkeypatch):
    async def refuse(_):
        raise StoreError("gone")

    paths = ("/healthz", "/readyz", "/healthz/etcd", "/livez/etcd", "/readyz/etcd-readiness")
    assert {(await api.get(path)).status for path in paths} == {200}
    monkeypatch.setattr(api.server.engine, "range", refuse)
    assert {(await api.get(path)).status for path in paths} == {500}
    assert {(await api.get(path)).status for path in ("/livez", "/healthz?exclude=etcd", "/metrics")} == {200}
    found = await samples(api, "/metrics/slis")
    assert [found[f'kubernetes_healthcheck{{name="{name}",type="healthz"}}'] for name in ("ping", "etcd")] == [1, 0]
    assert found['kubernetes_healthchecks_total{name="etcd",status="error",type="healthz"}'] == 1


async def test_objects_are_counted_with_and_without_a_cache(api):
    await api.config_map("a")
    assert (await samples(api))['apiserver_storage_objects{resource="configmaps"}'] == 1
    await api.config_map("b")
    await api.get(CONFIG_MAPS)
    assert (await samples(api))['apiserver_resource_objects{group="",resource="configmaps"}'] == 2


async def test_the_use_of_a_deprecated_api_shows(api):
    await api.get("/api/v1/endpoints")
    labels = 'group="",version="v1",resource="endpoints",removed_release=""'
    assert (await samples(api))[f"apiserver_requested_deprecated_apis{{{labels}}}"] == 1
