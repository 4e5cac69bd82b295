"""Disruption budgets and quotas: what the controllers count, against the real API server in process."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers import disruption

pytestmark = pytest.mark.slow


def pod(name, *, ready=True, **metadata):
    return {
        "metadata": {"name": name, **metadata},
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }


NOW = 1_000_000.0
JUST_NOW, LONG_AGO = "1970-01-12T13:46:00Z", "1970-01-12T13:40:00Z"


@pytest.mark.parametrize(
    ("pods", "expected", "wanted", "disrupted", "allowed", "healthy"),
    [
        ([pod("a"), pod("b")], 2, 1, {}, 1, 2),
        ([pod("a"), pod("b", ready=False)], 2, 1, {}, 0, 1),
        ([pod("a"), pod("b", deletionTimestamp=JUST_NOW)], 2, 0, {}, 1, 1),
        ([pod("a"), pod("b")], 2, 1, {"b": JUST_NOW}, 0, 1),
        ([pod("a"), pod("b")], 2, 1, {"b": LONG_AGO, "gone": JUST_NOW}, 1, 2),
        ([], 0, 0, {}, 0, 0),
    ],
)
def test_what_a_budget_allows(pods, expected, wanted, disrupted, allowed, healthy):
    budget = {"metadata": {"generation": 2}, "spec": {}, "status": {"disruptedPods": disrupted}}
    status = disruption.counted(budget, pods, expected, wanted, NOW)
    assert (status["disruptionsAllowed"], status["currentHealthy"]) == (allowed, healthy)
    assert status["conditions"][0]["reason"] == ("SufficientPods" if allowed else "InsufficientPods")
    assert set(status["disruptedPods"]) == {name for name, at in disrupted.items() if at == JUST_NOW and name != "gone"}


async def test_evictions_wait_for_a_successor(world):
    namespace = await world.namespace()
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "app:1"}]}}
    deployment = {"replicas": 3, "selector": {"matchLabels": labels}, "template": template}
    await world.client.create(r.DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": deployment}, namespace)
    budget = {"maxUnavailable": "30%", "selector": {"matchLabels": labels}}
    await world.client.create(r.PODDISRUPTIONBUDGETS, {"metadata": {"name": "web"}, "spec": budget}, namespace)

    async def allows_one():
        found = await world.get(r.PODDISRUPTIONBUDGETS, "web", namespace)
        status = found.get("status") or {}
        return (status.get("disruptionsAllowed"), status.get("desiredHealthy"), status.get("expectedPods")) == (1, 2, 3)

    await world.until(allows_one)
    world.kubelet.phase_of = lambda _pod: "Pending"
    first, second, _ = [one["metadata"]["name"] for one in await world.items(r.PODS, namespace)]
    await world.client.post_subresource(r.PODS, first, "eviction", {"metadata": {"name": first}}, namespace)
    with pytest.raises(StatusError, match="disruption budget"):
        await world.client.post_subresource(r.PODS, second, "eviction", {"metadata": {"name": second}}, namespace)
    world.kubelet.phase_of = lambda _pod: "Running"
    # the evicted one may still be there, but not for long
    for name in {one["metadata"]["name"] for one in await world.items(r.PODS, namespace)} - {first}:
        await world.client.patch(r.PODS, name, {"metadata": {"labels": {"seen": "1"}}}, namespace)
    await world.until(allows_one)


async def test_pods_that_nobody_counts_are_not_evicted(world):
    namespace = await world.namespace()
    job = {"template": {"metadata": {"labels": {"a": "b"}}, "spec": {"restartPolicy": "Never"}}}
    job["template"]["spec"]["containers"] = [{"name": "c", "image": "app:1"}]
    await world.client.create(r.JOBS, {"metadata": {"name": "j"}, "spec": job}, namespace)
    budget = {"minAvailable": "50%", "selector": {"matchLabels": {"a": "b"}}}
    await world.until(lambda: world.items(r.PODS, namespace))
    await world.client.create(r.PODDISRUPTIONBUDGETS, {"metadata": {"name": "j"}, "spec": budget}, namespace)

    async def reason():
        found = await world.get(r.PODDISRUPTIONBUDGETS, "j", namespace)
        conditions = (found.get("status") or {}).get("conditions") or []
        return conditions and conditions[0]["reason"] == "SyncFailed" and conditions[0]["message"]

    assert "has no scale to read" in await world.until(reason)


async def test_a_quota_says_what_is_used(world):
    namespace = await world.namespace()
    await world.client.create(r.CONFIGMAPS, {"metadata": {"name": "before"}}, namespace)
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    container = {"name": "c", "image": "app:1", "resources": {"requests": {"cpu": "250m"}}}
    for name in ("a", "b"):
        pod_spec = {"terminationGracePeriodSeconds": 0, "containers": [container]}
        await world.client.create(r.PODS, {"metadata": {"name": name}, "spec": pod_spec}, namespace)
    hard = {"pods": "5", "requests.cpu": "1", "count/configmaps": "10", "count/deployments.apps": "3"}
    await world.client.create(r.RESOURCEQUOTAS, {"metadata": {"name": "q"}, "spec": {"hard": hard}}, namespace)

    def uses(**wanted):
        async def check():
            found = await world.get(r.RESOURCEQUOTAS, "q", namespace)
            used = (found.get("status") or {}).get("used") or {}
            return wanted.items() <= {key.partition(".")[0]: value for key, value in used.items()}.items()

        return check

    await world.until(uses(pods="2", requests="500m"))
    used = (await world.get(r.RESOURCEQUOTAS, "q", namespace))["status"]["used"]
    assert (int(used["count/configmaps"]) >= 1, used["count/deployments.apps"]) == (True, "0")
    await world.client.delete(r.PODS, "a", namespace)
    await world.until(uses(pods="1", requests="250m"))
