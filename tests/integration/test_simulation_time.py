"""The clock of a simulated cluster: what skipped time moves, what it leaves alone, and settling."""

import asyncio
from contextlib import aclosing
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import CRONJOBS, JOBS, NAMESPACES, NODES, PODS, SERVICEACCOUNTS
from sextant._tools.simulation.settling import NotSettledError
from tests.support.simulation import by_name, condition, create, job, pod, simulated, workload


async def test_a_cronjob_runs_at_each_scheduled_time():
    hourly = {**job("hourly"), "spec": {"schedule": "0 * * * *", "timeZone": "UTC", "jobTemplate": job("hourly")}}
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, CRONJOBS, hourly)
        await cluster.advance(3 * 3600)
        jobs = (await by_name(cluster, JOBS)).values()
        assert [condition(found, "Complete") for found in jobs] == ["True"] * 3
        assert {parse_rfc3339(found["metadata"]["creationTimestamp"]) % 3600 for found in jobs} == {0}


async def test_ttls_deadlines_and_back_off_follow_the_clock():
    jobs = [
        job("brief", ttlSecondsAfterFinished=7200),
        job("endless", {"run-for": "forever"}, activeDeadlineSeconds=7200),
        job("failing", {"exit-code": "1"}, backoffLimit=3),
    ]
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, JOBS, *jobs)
        await create(cluster, PODS, pod("limited", activeDeadlineSeconds=7200))
        for seconds, failed, phase in (
            (7000, {"brief": None, "endless": None, "failing": "True"}, "Running"),
            (210, {"endless": "True", "failing": "True"}, "Failed"),
        ):
            await cluster.advance(seconds)
            found = await by_name(cluster, JOBS)
            assert {name: condition(one, "Failed") for name, one in found.items()} == failed
            assert (await by_name(cluster))["limited"]["status"]["phase"] == phase


async def test_two_idle_years_take_few_requests_and_break_no_node_watch_or_credential(tmp_path):
    audit = tmp_path / "audit.log"
    async with simulated(3, listen=True, audit_log=audit) as cluster:
        await create(cluster, PODS, pod("idle"))
        config = load_file(cluster.kubeconfig).client_config()
        admin = connect(config)
        token = await admin.post_subresource(SERVICEACCOUNTS, "default", "token", {"spec": {}}, "default")
        account = connect(replace(config, cert_data=None, key_data=None, token=token["status"]["token"]))
        watch = await admin.watch(JOBS, "default")
        nodes, requests = await by_name(cluster, NODES), audit.read_text().count("\n")
        await cluster.advance(2 * 365 * 86400)
        assert 0 < audit.read_text().count("\n") - requests < 200
        assert await by_name(cluster, NODES) == nodes
        assert (await account.call("GET", "/api"))["versions"] == ["v1"]
        await admin.create(JOBS, job("later"))
        async with aclosing(watch.batches()) as batches:
            assert (await anext(batches))[0].object["metadata"]["name"] == "later"
        for opened in (watch, admin.transport, account.transport):
            await opened.close()


async def test_settle_completes_a_namespaces_deletion_and_skips_no_time_for_a_followed_log():
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, NAMESPACES, {"metadata": {"name": "team"}})
        await create(cluster, PODS, {**pod("a"), "metadata": {"name": "a", "namespace": "team"}})
        log = await cluster.client().transport.stream("GET", "/api/v1/namespaces/team/pods/a/log?follow=true")
        before = cluster.clock.now()
        await cluster.settle()
        assert (log.status, cluster.clock.now()) == (200, before)
        await log.close()
        await cluster.client().delete(NAMESPACES, "team")
        await cluster.settle()
        assert "team" not in await by_name(cluster, NAMESPACES)


async def test_settle_names_what_is_busy_and_nothing_outlives_the_cluster():
    async def spin():
        while True:
            await cluster.clock.sleep(0)

    before = asyncio.all_tasks()
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, PODS, pod("a", {"run-for": "1h"}), pod("b", {"start-delay": "1h"}))
        spinner = asyncio.create_task(spin(), name="spinner")
        with pytest.raises(NotSettledError, match="spinner"):
            await cluster.settle(timeout=0.01)
        spinner.cancel()
        for seconds in (-1, float("nan"), float("inf")):
            with pytest.raises(ConfigError, match="between 0 and 10 years"):
                await cluster.advance(seconds)
    assert asyncio.all_tasks() == before
    assert asyncio.get_running_loop().get_task_factory() is None


@pytest.mark.cluster({"apiVersion": "apps/v1", "kind": "DaemonSet", **workload("agent")}, nodes=2)
def test_the_fixture_controls_nodes_and_time(cluster):
    def ready():
        cluster.settle()
        return cluster.call("GET", "/apis/apps/v1/namespaces/default/daemonsets/agent")["status"]["numberReady"]

    start = cluster.now()
    assert ready() == 2
    cluster.lose_node("node-2")
    cluster.advance(3600)
    assert cluster.now() - start >= 3600
    assert ready() == 1
    cluster.restore_node("node-2")
    assert ready() == 2
