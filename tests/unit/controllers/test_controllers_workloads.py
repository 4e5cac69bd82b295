"""Daemon sets, stateful sets and cron jobs: pure parts, then against the API server in process."""

from datetime import UTC, datetime

import pytest

from sextant._shared.kube.apimachinery.meta import labels, rfc3339
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers.cronjob.planning import beyond_history, make_job, most_recent_schedule
from sextant._systems.kubernetes.controllers.cronjob.schedule import ScheduleError, parse
from sextant._systems.kubernetes.controllers.daemonset.placement import pin, placement, target_node
from sextant._systems.kubernetes.controllers.history import HASH_LABEL

NOON = datetime(2026, 3, 28, 12, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "zone", "expected"),
    [
        ("* * * * *", None, "2026-03-28T12:01:00+00:00"),
        ("0 * * * *", None, "2026-03-28T13:00:00+00:00"),
        ("*/15 3 * * *", None, "2026-03-29T03:00:00+00:00"),
        ("@monthly", None, "2026-04-01T00:00:00+00:00"),
        ("30 6 * * mon-fri", None, "2026-03-30T06:30:00+00:00"),
        ("0 0 29 2 *", None, "2028-02-29T00:00:00+00:00"),
        # Either day suffices: the 1st, or a Sunday.
        ("0 0 1 * 0", None, "2026-03-29T00:00:00+00:00"),
        ("0 12 * * *", "America/New_York", "2026-03-28T16:00:00+00:00"),
        # Clocks jump from 02:00 to 03:00 on the 29th: half past two is left out that day.
        ("30 2 * * *", "Europe/Berlin", "2026-03-30T00:30:00+00:00"),
        ("5,35 10-14/2 * * 7", None, "2026-03-29T10:05:00+00:00"),
        ("0 0 31 2 *", None, None),
    ],
)
def test_the_next_time(text, zone, expected):
    found = parse(text, zone).next_after(NOON)
    assert (found.isoformat() if found else None) == expected


@pytest.mark.parametrize(
    ("text", "zone", "message"),
    [
        ("* * * *", None, "expected exactly 5 fields, found 4"),
        ("60 * * * *", None, "not within 0-59"),
        ("x * * * *", None, "failed to parse number 'x'"),
        ("* * * * *", "Mars/Olympus", "unknown time zone Mars/Olympus"),
        ("*/0 * * * *", None, "not within"),
    ],
)
def test_what_is_no_schedule_is_refused(text, zone, message):
    with pytest.raises(ScheduleError, match=message):
        parse(text, zone)


def cron_job(last, **spec):
    return {
        "metadata": {"name": "c", "namespace": "ns", "uid": "u", "creationTimestamp": rfc3339(NOON.timestamp() - 9e5)},
        "spec": {"schedule": "*/10 * * * *", "jobTemplate": {"spec": {}}, **spec},
        "status": {"lastScheduleTime": rfc3339(NOON.timestamp() - last)} if last else {},
    }


def test_of_several_missed_times_only_the_latest_is_caught_up_with():
    schedule = parse("*/10 * * * *")
    due = most_recent_schedule(cron_job(3600), schedule, NOON.timestamp() + 90)
    assert (due.time, due.missed) == (NOON, 6)
    assert due.next.minute == 10
    assert most_recent_schedule(cron_job(90), schedule, NOON.timestamp() - 1).time is None
    assert (
        most_recent_schedule(cron_job(3600, startingDeadlineSeconds=60), schedule, NOON.timestamp() + 90).time is None
    )
    assert most_recent_schedule(cron_job(0), schedule, NOON.timestamp()).missed > 100


def test_a_jobs_name_follows_from_its_minute():
    made = make_job(cron_job(0), NOON)
    assert made["metadata"]["name"] == f"c-{int(NOON.timestamp()) // 60}"
    assert made == make_job(cron_job(0), NOON)


def ended(name, kind, start):
    conditions = [{"type": kind, "status": "True"}]
    return {"metadata": {"name": name}, "status": {"conditions": conditions, "startTime": start}}


def test_the_history_keeps_the_newest():
    jobs = [ended(f"s{n}", "Complete", f"2026-01-0{n}") for n in range(1, 6)]
    jobs += [
        ended("f1", "Failed", "2026-01-01"),
        ended("f2", "Failed", "2026-01-02"),
        {"metadata": {"name": "running"}},
    ]
    assert [job["metadata"]["name"] for job in beyond_history(cron_job(0), jobs)] == ["s1", "s2", "f1"]


def node(name, *, taints=(), **node_labels):
    return {"metadata": {"name": name, "labels": node_labels}, "spec": {"taints": list(taints)}}


@pytest.mark.parametrize(
    ("pod_spec", "subject", "expected"),
    [
        ({}, node("n"), (True, True)),
        ({"nodeSelector": {"disk": "ssd"}}, node("n"), (False, False)),
        ({"nodeSelector": {"disk": "ssd"}}, node("n", disk="ssd"), (True, True)),
        ({"nodeName": "other"}, node("n"), (False, False)),
        ({}, node("n", taints=[{"key": "k", "effect": "NoSchedule"}]), (False, True)),
        ({}, node("n", taints=[{"key": "k", "effect": "NoExecute"}]), (False, False)),
        ({}, node("n", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]), (True, True)),
        ({}, node("n", taints=[{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]), (True, True)),
    ],
)
def test_where_a_daemon_belongs(pod_spec, subject, expected):
    assert placement({"spec": {"template": {"spec": pod_spec}}}, subject) == expected


def test_a_daemon_is_pinned_beside_its_own_affinity():
    terms = [{"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    pinned = pin({"affinity": {"nodeAffinity": required}}, "n7")
    assert target_node({"spec": pinned}) == "n7"
    kept = pinned["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"][0]
    assert kept["matchExpressions"] == terms[0]["matchExpressions"]
    assert "matchFields" not in terms[0]


def template(version="1"):
    return {
        "metadata": {"labels": {"app": "x"}},
        "spec": {"containers": [{"name": "c", "image": f"app:{version}"}]},
    }


@pytest.mark.slow
async def test_a_daemon_set_whose_pods_are_refused_still_counts_its_nodes(world):
    namespace = await world.namespace()
    await world.client.create(r.NODES, {"metadata": {"name": "node-1"}})
    spec = {"selector": {"matchLabels": {"app": "x"}}, "template": template()}
    spec["template"]["spec"]["priorityClassName"] = "absent"
    await world.client.create(r.DAEMONSETS, {"metadata": {"name": "d", "namespace": namespace}, "spec": spec})

    async def counted():
        return (await world.get(r.DAEMONSETS, "d", namespace))["status"].get("desiredNumberScheduled")

    assert await world.until(counted) == 1
    assert not await world.items(r.PODS, namespace)


@pytest.mark.slow
async def test_a_daemon_set_covers_the_nodes_and_follows_its_template(world):
    namespace = await world.namespace()
    for name in ("node-1", "node-2"):
        await world.client.create(r.NODES, {"metadata": {"name": name, "labels": {"role": "work"}}})
    await world.client.create(r.NODES, {"metadata": {"name": "node-3"}})
    spec = {"selector": {"matchLabels": {"app": "x"}}, "template": template()}
    spec["template"]["spec"]["nodeSelector"] = {"role": "work"}
    cause = {"kubernetes.io/change-cause": "a test"}
    metadata = {"name": "d", "namespace": namespace, "annotations": cause}
    await world.client.create(r.DAEMONSETS, {"metadata": metadata, "spec": spec})

    async def settled(count, updated=None):
        found = await world.get(r.DAEMONSETS, "d", namespace)
        status = found["status"]
        is_done = (
            status.get("observedGeneration") == found["metadata"]["generation"]
            and status["desiredNumberScheduled"] == status.get("numberAvailable", 0) == count
            and status.get("updatedNumberScheduled", 0) == count
        )
        return await world.items(r.PODS, namespace) if is_done else None

    pods = await world.until(lambda: settled(2))
    assert sorted(pod["spec"]["nodeName"] for pod in pods) == ["node-1", "node-2"]
    await world.client.patch(r.NODES, "node-3", {"metadata": {"labels": {"role": "work"}}})
    await world.until(lambda: settled(3))

    patch = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "app:2"}]}}}}
    await world.client.patch(r.DAEMONSETS, "d", patch, namespace)
    pods = await world.until(lambda: settled(3))
    assert {pod["spec"]["containers"][0]["image"] for pod in pods if not pod["metadata"].get("deletionTimestamp")} == {
        "app:2"
    }
    revisions = await world.items(r.CONTROLLERREVISIONS, namespace)
    assert sorted(one["revision"] for one in revisions) == [1, 2]
    assert all(cause.items() <= one["metadata"]["annotations"].items() for one in revisions)
    await world.client.patch(r.NODES, "node-3", {"metadata": {"labels": {"role": None}}})
    await world.until(lambda: settled(2))


@pytest.mark.slow
async def test_a_stateful_set_keeps_its_order(world):
    namespace = await world.namespace()
    seen = []
    starting = world.kubelet.phase_of

    def watching(pod):
        if pod["metadata"]["name"] not in seen:
            seen.append(pod["metadata"]["name"])
        return starting(pod)

    world.kubelet.phase_of = watching
    spec = {
        "replicas": 3,
        "serviceName": "s",
        "selector": {"matchLabels": {"app": "x"}},
        "template": template(),
        "volumeClaimTemplates": [
            {
                "metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            }
        ],
    }
    await world.client.create(r.STATEFULSETS, {"metadata": {"name": "s", "namespace": namespace}, "spec": spec})

    async def settled(count):
        found = await world.get(r.STATEFULSETS, "s", namespace)
        status = found["status"]
        is_done = (
            status.get("observedGeneration") == found["metadata"]["generation"]
            and status.get("readyReplicas", 0) == status["replicas"] == count
            and status["currentRevision"] == status["updateRevision"]
        )
        return found if is_done else None

    await world.until(lambda: settled(3))
    assert seen == ["s-0", "s-1", "s-2"]
    claims = [one["metadata"]["name"] for one in await world.items(r.PERSISTENTVOLUMECLAIMS, namespace)]
    assert sorted(claims) == ["data-s-0", "data-s-1", "data-s-2"]
    pod = await world.get(r.PODS, "s-1", namespace)
    assert (pod["spec"]["hostname"], pod["spec"]["subdomain"]) == ("s-1", "s")
    assert labels(pod)["apps.kubernetes.io/pod-index"] == "1"

    before = labels(pod)[HASH_LABEL]
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "app:2"}]}}}}
    await world.client.patch(r.STATEFULSETS, "s", patch, namespace)

    async def updated():
        pods = await world.items(r.PODS, namespace)
        return len(pods) == 3 and all(labels(one)[HASH_LABEL] != before for one in pods) and await settled(3)

    await world.until(updated)
    await world.client.patch(r.STATEFULSETS, "s", {"spec": {"replicas": 1}}, namespace)
    await world.until(lambda: settled(1))
    assert [one["metadata"]["name"] for one in await world.items(r.PODS, namespace)] == ["s-0"]


@pytest.mark.slow
async def test_below_the_partition_a_stateful_set_stays_what_it_was(world):
    namespace = await world.namespace()
    spec = {
        "replicas": 2,
        "serviceName": "s",
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": "x"}},
        "template": template(),
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}},
    }
    await world.client.create(r.STATEFULSETS, {"metadata": {"name": "s", "namespace": namespace}, "spec": spec})

    async def images(*expected):
        pods = sorted(await world.items(r.PODS, namespace), key=lambda pod: pod["metadata"]["name"])
        found = [pod["spec"]["containers"][0]["image"] for pod in pods]
        ready = [pod for pod in pods if (pod["status"].get("conditions") or [{}])[0].get("status") == "True"]
        return found == list(expected) and len(ready) == len(expected)

    await world.until(lambda: images("app:1", "app:1"))
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "app:2"}]}}}}
    await world.client.patch(r.STATEFULSETS, "s", patch, namespace)
    await world.until(lambda: images("app:1", "app:2"))
    await world.client.delete(r.PODS, "s-0", namespace)
    await world.until(lambda: images("app:1", "app:2"))
    await world.client.patch(
        r.STATEFULSETS, "s", {"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}}, namespace
    )
    await world.until(lambda: images("app:2", "app:2"))


@pytest.mark.slow
async def test_a_schedule_that_never_comes_is_told(world):
    namespace = await world.namespace()
    job = {"spec": {"template": {**template(), "spec": {**template()["spec"], "restartPolicy": "Never"}}}}
    spec = {"schedule": "59 23 31 2 *", "jobTemplate": job}
    await world.client.create(r.CRONJOBS, {"metadata": {"name": "never"}, "spec": spec}, namespace)

    async def told():
        return "InvalidSchedule" in [event["reason"] for event in await world.items(r.CORE_EVENTS, namespace)]

    await world.until(told)


@pytest.mark.slow
async def test_a_cron_job_starts_what_it_missed(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Succeeded"
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app:1"}]}
    spec = {"schedule": "*/5 * * * *", "suspend": True, "jobTemplate": {"spec": {"template": {"spec": pod}}}}
    created = await world.client.create(r.CRONJOBS, {"metadata": {"name": "c", "namespace": namespace}, "spec": spec})
    past = {"lastScheduleTime": rfc3339(world.client.clock.now() - 900)}
    await world.client.update_status(r.CRONJOBS, {**created, "status": past})
    await world.client.patch(r.CRONJOBS, "c", {"spec": {"suspend": False}}, namespace)

    async def done():
        found = await world.get(r.CRONJOBS, "c", namespace)
        return found if found["status"].get("lastSuccessfulTime") and not found["status"].get("active") else None

    found = await world.until(done)
    jobs = await world.items(r.JOBS, namespace)
    assert len(jobs) == 1
    assert (
        jobs[0]["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"]
        == (found["status"]["lastScheduleTime"])
    )
