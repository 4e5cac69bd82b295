"""What one object costs does not grow with the number of its neighbours."""

from types import SimpleNamespace

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.labels import Selector, parse_selector
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS
from sextant._systems.kubernetes.controllers.autoscaling.targets import TargetSelectors
from sextant._systems.kubernetes.controllers.volumes.protection import FINALIZER, PVCProtectionController


def test_only_autoscalers_that_may_select_a_pod_are_asked(monkeypatch):
    targets, asked, matches = TargetSelectors(), [], Selector.matches
    for number in range(500):
        targets.put(f"a/{number}", parse_selector(f"app={number}"))
    others = {"a/set": "app in (7,8)", "a/narrow": "app=7,tier", "a/gone": "app=7", "b/elsewhere": "app=7"}
    for key, text in others.items():
        targets.put(key, parse_selector(text))
    targets.remove("a/gone")
    monkeypatch.setattr(Selector, "matches", lambda one, labels: asked.append(one) or matches(one, labels))
    assert targets.selecting([{"metadata": {"namespace": "a", "labels": {"app": "7"}}}]) == {"a/7", "a/set"}
    assert len(asked) < 10


async def test_claims_that_are_deleted_together_share_one_list_of_pods():
    stores, lists, freed = {PERSISTENTVOLUMECLAIMS: Indexer(), PODS: Indexer()}, [], []
    volumes = [{"persistentVolumeClaim": {"claimName": "used"}}]
    ephemeral = {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {}}}
    named = [{"persistentVolumeClaim": {"claimName": name}} for name in ("named", "q-owned")]
    shut_down = {
        "metadata": {"namespace": "a", "name": "q", "uid": "q", "deletionGracePeriodSeconds": 0},
        "spec": {"nodeName": "n", "volumes": [*named, ephemeral]},
    }
    stores[PODS].put(shut_down)
    stores[PODS].put(
        {"metadata": {"namespace": "a", "name": "r", "uid": "r"}, "spec": {"nodeName": "n", "volumes": [ephemeral]}}
    )

    async def list_pods(_resource, namespace):
        lists.append(namespace)
        not_cached_yet = {"nodeName": "n", "volumes": volumes}
        unscheduled = {"volumes": [{"persistentVolumeClaim": {"claimName": "two"}}]}
        pods = [{"metadata": {"namespace": "a", "name": "p"}, "spec": spec} for spec in (not_cached_yet, unscheduled)]
        return {"items": [*pods, shut_down]}

    async def update(_resource, claim):
        freed.append(claim["metadata"]["name"])

    def informer(resource):
        return SimpleNamespace(store=stores[resource], add_handler=lambda _handler: None)

    client, informers = SimpleNamespace(list=list_pods, update=update), SimpleNamespace(informer=informer)
    protection = PVCProtectionController(SimpleNamespace(client=client, informers=informers, clock=SystemClock()))
    held = {"namespace": "a", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER]}
    for batch in (["used", "one", "two"], ["later", "named", "q-scratch", "q-owned", "r-scratch"]):
        for name in batch:
            owners = [{"uid": "q" if name.startswith("q-") else "other", "controller": True}]
            metadata = {**held, "name": name, "uid": name, "ownerReferences": owners}
            stores[PERSISTENTVOLUMECLAIMS].put({"metadata": metadata})
        for name in batch:
            await protection.sync(f"a/{name}")
    assert (freed, lists) == (["one", "two", "later", "q-scratch", "r-scratch"], ["a", "a"])
