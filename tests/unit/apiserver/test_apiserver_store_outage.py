"""An API server outlives an outage of its store, such as an etcd without a quorum."""

import asyncio
from types import SimpleNamespace

import pytest

from sextant._cluster.serve import _is_unforeseen
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._systems.etcd.engine import CompareTarget
from sextant._systems.etcd.errors import Code
from sextant._systems.etcd.etcd_client import UnavailableError
from sextant._systems.kubernetes.apiserver.admission.plugins import quota
from sextant._systems.kubernetes.apiserver.persistence.compaction import compact_regularly
from tests.support.stalls import ignoring_stalls
from tests.support.waits import becomes
from tests.unit.apiserver.test_apiserver_shared_store import admin, engine, limit, server_on, started_together

__all__ = ["engine"]
pytestmark = [pytest.mark.slow, ignoring_stalls]
NO_LEADER = UnavailableError(Code.UNAVAILABLE, "etcdserver: no leader")


@pytest.fixture
async def server(engine, tmp_path):
    async with started_together(server_on(engine, tmp_path / "pki")) as (server,):
        yield server


def fail_once(monkeypatch, engine, method, matches):
    """Make the first matching call of one of the engine's methods fail; return the list of the failed requests."""
    real, failed = getattr(engine, method), []

    async def call(request):
        if not failed and matches(request):
            failed.append(request)
            raise NO_LEADER
        return await real(request)

    monkeypatch.setattr(engine, method, call)
    return failed


def is_update_of(name):
    return lambda txn: txn.compare[0].key.endswith(name) and txn.compare[0].target is CompareTarget.MOD


def test_a_store_error_ends_a_process_without_a_traceback():
    assert not _is_unforeseen(ExceptionGroup("start", [NO_LEADER]))
    assert _is_unforeseen(ExceptionGroup("start", [NO_LEADER, KeyError()]))


async def test_a_watch_cache_that_cannot_start_tries_again(server, engine, monkeypatch):
    fail_once(monkeypatch, engine, "range", lambda request: b"/ingress" in request.key)

    async def code():
        try:
            await admin(server).list(resources.INGRESSES)
        except StatusError as error:
            return error.code
        return 200

    assert await code() == 503
    await becomes(code, 200)


async def test_a_definition_is_established_after_a_failed_write(server, engine, monkeypatch):
    failed = fail_once(monkeypatch, engine, "txn", is_update_of(b"/things.example.com"))
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "things", "kind": "Thing"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]}
    kind = resources.CUSTOMRESOURCEDEFINITIONS
    await admin(server).create(kind, {"metadata": {"name": "things.example.com"}, "spec": spec})

    async def has_conditions():
        return bool((await admin(server).get(kind, "things.example.com"))["status"].get("conditions"))

    await becomes(has_conditions)
    assert failed


async def test_a_role_is_aggregated_after_a_failed_write(server, engine, monkeypatch):
    failed = fail_once(monkeypatch, engine, "txn", is_update_of(b"/clusterroles/sum"))
    selector = {"matchLabels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}
    role = {"metadata": {"name": "sum"}, "aggregationRule": {"clusterRoleSelectors": [selector]}}
    await admin(server).create(resources.CLUSTERROLES, role)

    async def has_rules():
        return bool((await admin(server).get(resources.CLUSTERROLES, "sum")).get("rules"))

    await becomes(has_rules)
    assert failed


async def test_compaction_skips_an_outage():
    answers, compacted, clock = [NO_LEADER, 5, NO_LEADER, 9, 12], [], VirtualClock()

    async def status():
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return SimpleNamespace(revision=answer)

    async def compact(revision):
        compacted.append(revision)

    task = asyncio.ensure_future(compact_regularly(SimpleNamespace(status=status, compact=compact), clock, 10))
    await clock.advance(45)
    task.cancel()
    await asyncio.wait([task])
    assert compacted == [5, 9]


@pytest.mark.parametrize("disconnects", [False, True], ids=["waits", "disconnects"])
async def test_a_stalled_write_keeps_its_share_of_a_quota(server, engine, monkeypatch, disconnects):
    monkeypatch.setattr(quota, "_RESERVATION_SECONDS", 1000.0 if disconnects else 0.0)
    await limit([server], secrets="1")
    real, stalled = engine.txn, asyncio.Event()

    async def txn(request):
        if request.compare[0].key.endswith(b"/default/stalled"):
            stalled.set()
            await asyncio.Event().wait()
        return await real(request)

    monkeypatch.setattr(engine, "txn", txn)
    first = asyncio.ensure_future(admin(server).create(resources.SECRETS, {"metadata": {"name": "stalled"}}, "default"))
    await stalled.wait()
    if disconnects:
        first.cancel()
        await asyncio.wait([first])
    with pytest.raises(StatusError, match="exceeded quota"):
        await admin(server).create(resources.SECRETS, {"metadata": {"name": "second"}}, "default")
    first.cancel()
    await asyncio.wait([first])
