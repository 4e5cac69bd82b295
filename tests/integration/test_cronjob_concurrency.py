"""A CronJob's concurrency policy applies to the Jobs of its schedule, and not to those that are started by hand."""

from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.client.resources import CORE_EVENTS, CRONJOBS, JOBS
from sextant._systems.kubernetes.controllers.cronjob.planning import active_references
from sextant._systems.kubernetes.controllers.ownership import controller_reference
from tests.support.simulation import by_name, create, job, simulated

HOUR = 3600


@asynccontextmanager
async def hourly(policy, run_for="forever"):
    template = job("backup", {"run-for": run_for})
    spec = {"schedule": "@every 1h", "concurrencyPolicy": policy, "jobTemplate": template}
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, CRONJOBS, {**template, "spec": spec})
        yield cluster


async def cron_job(cluster):
    return (await by_name(cluster, CRONJOBS))["backup"]


async def active(cluster):
    return [reference["name"] for reference in (await cron_job(cluster))["status"].get("active", ())]


async def events(cluster, reason):
    return [event["message"] for event in (await by_name(cluster, CORE_EVENTS)).values() if event["reason"] == reason]


async def set_status(cluster, **fields):
    patch = {"status": fields}
    await cluster.client().patch(CRONJOBS, "backup", patch, "default", subresource="status")


@pytest.mark.parametrize("policy", ["Replace", "Forbid"])
@pytest.mark.parametrize("is_listed", [False, True], ids=["new", "listed as active by release 0.5.0"])
async def test_a_job_started_by_hand_runs_beside_the_scheduled_one(policy, is_listed):
    async with hourly(policy) as cluster:
        manual = job("backup-1", {"run-for": "forever"})
        manual["metadata"]["ownerReferences"] = [controller_reference(await cron_job(cluster), CRONJOBS)]
        await create(cluster, JOBS, manual)
        if is_listed:
            await set_status(cluster, active=active_references(list((await by_name(cluster, JOBS)).values())))
        await cluster.advance(HOUR + 10)
        [scheduled] = await active(cluster)
        assert sorted(await by_name(cluster, JOBS)) == sorted(["backup-1", scheduled])
        assert "Saw a job that the controller did not create or forgot: backup-1" in await events(
            cluster, "UnexpectedJob"
        )


async def test_replace_records_the_deletion_of_the_scheduled_job():
    async with hourly("Replace") as cluster:
        await cluster.advance(HOUR + 10)
        [first] = await active(cluster)
        await cluster.advance(HOUR)
        assert list(await by_name(cluster, JOBS)) == await active(cluster) != [first]
        assert await events(cluster, "SuccessfulDelete") == [f"Deleted job {first}"]
        assert await events(cluster, "MissingJob") == await events(cluster, "UnexpectedJob") == []


@pytest.mark.parametrize("policy", ["Replace", "Forbid"])
async def test_a_job_whose_start_was_not_recorded_is_active_and_not_started_again(policy):
    async with hourly(policy) as cluster:
        await cluster.advance(HOUR + 10)
        before = await cron_job(cluster)
        await set_status(cluster, active=None, lastScheduleTime=None)
        await cluster.advance(10)
        assert (await cron_job(cluster))["status"] == before["status"]


async def test_the_end_and_the_loss_of_an_active_job_are_events():
    async with hourly("Forbid", run_for="60") as cluster:
        await cluster.advance(HOUR + 10)
        [first] = await active(cluster)
        await cluster.advance(120)
        assert await events(cluster, "SawCompletedJob") == [f"Saw completed job: {first}, condition: Complete"]
        await cluster.advance(HOUR - 120)
        [second] = await active(cluster)
        await cluster.client().delete(JOBS, second, "default")
        await cluster.advance(10)
        assert await active(cluster) == []
        assert await events(cluster, "MissingJob") == [f"Active job went missing: {second}"]
