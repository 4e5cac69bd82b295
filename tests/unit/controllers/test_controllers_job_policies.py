"""Jobs that end by their policies: indexes that fail by themselves, and success before the last index."""

import pytest

from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers.job import indexes, perindex, planning, success
from sextant._systems.kubernetes.controllers.job.accounting import PodCounters

pytestmark = pytest.mark.slow

NOW = 1_800_000_000.0


def job(**spec):
    limits = {"completions": 4, "parallelism": 4, "completionMode": "Indexed"}
    return {"spec": {"template": {"spec": {"restartPolicy": "Never"}}, **limits, **spec}, "status": {}}


def pod(index, phase="Failed", failures=0, ago=0.0, **more):
    name = f"p{index}-{failures}"
    marks = {indexes.ANNOTATION: str(index), perindex.FAILURES: str(failures)}
    metadata = {"name": name, "namespace": "ns", "uid": name, "creationTimestamp": rfc3339(NOW - ago)}
    return {"metadata": {**metadata, "annotations": marks}, "spec": {}, "status": {"phase": phase, **more}}


def test_an_index_is_tried_again_until_its_limit():
    subject = job(backoffLimitPerIndex=1)
    looked = perindex.index_failures(subject, [pod(0), pod(1, failures=1)], set())
    assert looked.failed == {1}
    assert set(looked.held) == {0}
    assert perindex.counts_for(subject, looked.held[0]) == {perindex.FAILURES: "1"}
    # its replacement has taken the count over
    assert perindex.index_failures(subject, [pod(0), pod(0, "Running", failures=1)], set()).held == {}


def test_a_policy_fails_an_index_before_its_limit():
    hopeless = [{"type": "Hopeless", "status": "True"}]
    subject = job(
        backoffLimitPerIndex=5, podFailurePolicy={"rules": [{"action": "FailIndex", "onPodConditions": hopeless}]}
    )
    assert perindex.index_failures(subject, [pod(0), pod(1, conditions=hopeless)], set()).failed == {1}


def test_a_job_that_shrinks_forgets_the_indexes_beyond_its_end():
    subject = job(completions=2, backoffLimitPerIndex=0) | {"status": {"completedIndexes": "1,2", "failedIndexes": "3"}}
    done = planning.completed_indexes(subject, [])
    assert (done, perindex.index_failures(subject, [], done).failed) == ({1}, set())
    assert planning.next_status(subject, [], PodCounters(succeeded=2), done, NOW)["succeeded"] == 1


def test_each_index_waits_by_itself():
    subject = job(backoffLimitPerIndex=5)
    looked = perindex.index_failures(subject, [pod(0, ago=4), pod(1, failures=1, ago=4), pod(2, ago=30)], set())
    assert perindex.ready_again([0, 1, 2, 3], looked, NOW) == ([2, 3], 0.0)
    assert perindex.ready_again([0, 1], looked, NOW) == ([], 6.0)


def test_failures_that_a_policy_ignores_are_counted_apart():
    rules = [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]
    subject = job(backoffLimitPerIndex=0, podFailurePolicy={"rules": rules})
    evicted = pod(0, conditions=[{"type": "DisruptionTarget", "status": "True"}])
    looked = perindex.index_failures(subject, [evicted], set())
    assert looked.failed == set()
    assert perindex.counts_for(subject, looked.held[0]) == {perindex.FAILURES: "0", perindex.IGNORED_FAILURES: "1"}


@pytest.mark.parametrize(
    ("rule", "done", "matches"),
    [
        ({"succeededCount": 2}, {0, 2}, True),
        ({"succeededCount": 3}, {0, 2}, False),
        ({"succeededIndexes": "0,2"}, {0, 2}, True),
        ({"succeededIndexes": "0,2-3"}, {0, 2}, False),
        ({"succeededIndexes": "0,2-3", "succeededCount": 2}, {0, 1, 2}, True),
        ({"succeededIndexes": "0,2-3", "succeededCount": 2}, {0, 1}, False),
        ({"succeededIndexes": "0-2000000000", "succeededCount": 3}, {0, 1, 2}, True),
    ],
)
def test_a_rule_declares_success(rule, done, matches):
    ending = success.ending_of(job(successPolicy={"rules": [{"succeededIndexes": "3"}, rule]}), done)
    assert (ending is not None) == matches
    if ending is not None:
        assert (ending.reason, ending.message) == ("SuccessPolicy", "Matched rules at index 1")


# ----------------------------------------------------------------------------------------------- against the API server
async def ended(world, phases, **spec):
    """Run an indexed job whose pods end as ``phases`` says, by index; its status, and its conditions by type."""
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda one: phases[indexes.index_of(one)]
    container = {"name": "c", "image": "app:1"}
    template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
    limits = {"completions": len(phases), "parallelism": len(phases), "completionMode": "Indexed"}
    await world.client.create(
        r.JOBS, {"metadata": {"name": "j", "namespace": namespace}, "spec": {"template": template, **limits, **spec}}
    )

    async def conditions():
        found = (await world.client.get(r.JOBS, "j", namespace)).get("status") or {}
        named = {one["type"]: one for one in found.get("conditions") or ()}
        return (found, named) if {"Complete", "Failed"} & set(named) else None

    return await world.until(conditions)


async def test_failed_indexes_do_not_stop_the_others(world):
    status, conditions = await ended(world, ["Failed", "Succeeded", "Failed", "Succeeded"], backoffLimitPerIndex=0)
    assert (status["failedIndexes"], status["completedIndexes"]) == ("0,2", "1,3")
    assert (status["succeeded"], status["failed"]) == (2, 2)
    assert conditions["Failed"]["reason"] == "FailedIndexes"
    assert conditions["FailureTarget"]["message"] == "Job has failed indexes"


async def test_a_policy_ends_an_index_that_has_tries_left(world):
    rule = {"action": "FailIndex", "onPodConditions": [{"type": "Ready", "status": "False"}]}
    status, _ = await ended(world, ["Failed", "Succeeded"], backoffLimitPerIndex=5, podFailurePolicy={"rules": [rule]})
    assert (status["failedIndexes"], status["completedIndexes"]) == ("0", "1")


async def test_too_many_failed_indexes_end_the_job(world):
    phases = ["Failed", "Failed", "Running"]
    _, conditions = await ended(world, phases, backoffLimitPerIndex=0, maxFailedIndexes=1)
    assert conditions["Failed"]["reason"] == "MaxFailedIndexesExceeded"


async def test_a_suspension_fails_no_index(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Pending"
    spec = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app:1"}]}
    template = {"metadata": {"finalizers": ["example.com/slow"]}, "spec": spec}
    subject = job(completions=1, backoffLimitPerIndex=0, template=template)
    await world.client.create(r.JOBS, {"metadata": {"name": "j", "namespace": namespace}, **subject})
    await world.until(lambda: world.items(r.PODS, namespace))
    await world.client.patch(r.JOBS, "j", {"spec": {"suspend": True}}, namespace)

    async def stopped():
        status = (await world.client.get(r.JOBS, "j", namespace)).get("status") or {}
        return status.get("conditions") and not status.get("active") and status

    assert not (await world.until(stopped)).get("failedIndexes")


async def test_a_success_policy_ends_the_job_early(world):
    rules = [{"succeededIndexes": "0"}]
    status, conditions = await ended(world, ["Succeeded", "Running"], successPolicy={"rules": rules})
    assert conditions["Complete"]["reason"] == conditions["SuccessCriteriaMet"]["reason"] == "SuccessPolicy"
    assert (status["succeeded"], status["completedIndexes"], "completionTime" in status) == (1, "0", True)
    assert "failed" not in status


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"successPolicy": {"rules": [{"succeededCount": 1}]}, "completionMode": "NonIndexed"}, "requires indexed"),
        (
            {"successPolicy": {"rules": [{"succeededIndexes": "0-9"}]}},
            'error parsing succeededIndexes: too large index: "9"',
        ),
        ({"successPolicy": {"rules": []}}, "at least one rules must be specified"),
        ({"maxFailedIndexes": 1}, "when maxFailedIndexes is specified"),
        ({"podFailurePolicy": {"rules": [{"action": "FailIndex"}]}}, "requires the backoffLimitPerIndex to be set"),
        (
            {"podFailurePolicy": {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [0]}}]}},
            "must not be 0 for the In operator",
        ),
    ],
)
@pytest.mark.long(but_every=3)
async def test_policies_that_cannot_be_carried_out_are_refused(world, spec, text):
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app:1"}]}}
    subject = {"metadata": {"name": "j", "namespace": "default"}}
    limits = {"completions": 2, "completionMode": "Indexed"}
    with pytest.raises(StatusError, match=text):
        await world.client.create(r.JOBS, {**subject, "spec": {"template": template, **limits, **spec}})
