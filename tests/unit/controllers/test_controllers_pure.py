"""Pure parts of the other controllers."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.labels import parse_selector
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.endpoints.desired import EndpointGroup, group_by_ports, ports_key
from sextant._systems.kubernetes.controllers.endpoints.packing import plan_slices
from sextant._systems.kubernetes.controllers.expectations import Expectations
from sextant._systems.kubernetes.controllers.garbage.decisions import OwnerState, judge
from sextant._systems.kubernetes.controllers.garbage.graph import Graph
from sextant._systems.kubernetes.controllers.job import indexes
from sextant._systems.kubernetes.controllers.job.accounting import FINALIZER, update_counters
from sextant._systems.kubernetes.controllers.job.failures import apply_policy, backoff_left
from sextant._systems.kubernetes.controllers.manager import UnknownControllerError, chosen
from sextant._systems.kubernetes.controllers.nodes.eviction import FOREVER, eviction_time
from sextant._systems.kubernetes.controllers.nodes.health import Heartbeat, silent_conditions, wanted_taints
from sextant._systems.kubernetes.controllers.ownership import plan_claims
from sextant._systems.kubernetes.controllers.replicaset import next_status

NOW = 1_700_000_000.0


def pod(name, *, phase="Running", ready_for=None, node="n1", age=100, restarts=0, cost=None, **metadata):
    status = {"phase": phase, "containerStatuses": [{"name": "c", "restartCount": restarts}], "podIP": "10.0.0.1"}
    if ready_for is not None:
        status["conditions"] = [{"type": "Ready", "status": "True", "lastTransitionTime": rfc3339(NOW - ready_for)}]
    meta = {"name": name, "namespace": "ns", "uid": name, "creationTimestamp": rfc3339(NOW - age), **metadata}
    if cost is not None:
        meta["annotations"] = {pods.DELETION_COST: cost}
    return {"metadata": meta, "spec": {"nodeName": node, "containers": []} if node else {}, "status": status}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (pod("unassigned", node=""), pod("assigned")),
        (pod("pending", phase="Pending"), pod("running")),
        (pod("unready"), pod("ready", ready_for=10)),
        (pod("cheap", ready_for=1000, cost="-5"), pod("dear", ready_for=1, cost="1")),
        (pod("crowded", ready_for=1000, node="full"), pod("alone", ready_for=1, node="empty")),
        (pod("short", ready_for=1), pod("long", ready_for=1000)),
        (pod("restarted", ready_for=10, restarts=3), pod("steady", ready_for=10)),
        (pod("young", ready_for=10, age=20), pod("old", ready_for=10, age=2000)),
    ],
)
def test_the_order_of_deletion(first, second):
    per_node = {"full": 3, "empty": 1, "n1": 1}
    ranked = pods.rank_for_deletion([second, first], per_node, NOW)
    assert [one["metadata"]["name"] for one in ranked] == [first["metadata"]["name"], second["metadata"]["name"]]


def test_availability_is_readiness_that_lasted():
    young, old = pod("a", ready_for=3), pod("b", ready_for=30)
    assert [pods.is_available(one, 10, NOW) for one in (young, old, pod("c"))] == [False, True, False]
    assert pods.seconds_to_available([young, old], 10, NOW) == 7


def test_a_failure_to_create_is_written_once_however_its_text_changes():
    replica_set = {"metadata": {"generation": 1}, "spec": {"replicas": 1, "template": {}}}
    first = next_status(replica_set, [], ValueError("pods a is forbidden"), NOW)
    assert first["conditions"][0]["message"] == "pods a is forbidden"
    again = next_status({**replica_set, "status": first}, [], ValueError("pods b is forbidden"), NOW + 1)
    assert again == first, "a write for each new text would come back as an event and as work, without end"
    assert "conditions" not in next_status({**replica_set, "status": first}, [pod("c")], None, NOW + 2)


def test_claims():
    owner = {"metadata": {"uid": "me", "name": "me"}}
    selector = parse_selector("app=x")
    mine = {"uid": "me", "controller": True}
    found = [
        pod("mine", labels={"app": "x"}, ownerReferences=[mine]),
        pod("left", labels={"app": "y"}, ownerReferences=[mine]),
        pod("orphan", labels={"app": "x"}),
        pod("dying", labels={"app": "x"}, deletionTimestamp=rfc3339(NOW)),
        pod("other", labels={"app": "x"}, ownerReferences=[{"uid": "you", "controller": True}]),
    ]

    def names(objects):
        return [one["metadata"]["name"] for one in objects]

    claims = plan_claims(owner, selector, found)
    assert (names(claims.owned), names(claims.adopt), names(claims.release)) == (["mine"], ["orphan"], ["left"])
    owner["metadata"]["deletionTimestamp"] = rfc3339(NOW)
    going = plan_claims(owner, selector, found)
    assert (names(going.owned), names(going.adopt), names(going.release)) == (["mine"], [], [])


async def test_expectations_hold_until_seen_or_overdue():
    clock = VirtualClock()
    expected = Expectations(clock)
    assert expected.satisfied("k")
    expected.expect_creations("k", 2)
    expected.creation_observed("k")
    assert not expected.satisfied("k")
    expected.creation_observed("k")
    assert expected.satisfied("k")
    expected.expect_deletions("k", ["a", "b"])
    expected.deletion_observed("k", "a")
    expected.deletion_observed("k", "a")
    assert not expected.satisfied("k")
    await clock.advance(301)
    assert expected.satisfied("k")


def owner_of(uid, *owners, block=True, **metadata):
    references = [{"apiVersion": "v1", "kind": "X", "name": o, "uid": o, "blockOwnerDeletion": block} for o in owners]
    return {
        "apiVersion": "v1",
        "kind": "X",
        "metadata": {"namespace": "ns", "name": uid, "uid": uid, "ownerReferences": references, **metadata},
    }


class TestGraph:
    def test_an_unknown_owner_is_looked_at_and_its_absence_concerns_the_dependents(self):
        graph = Graph()
        assert graph.upsert(owner_of("child", "ghost")).delete == ["ghost"]
        assert graph.get("ghost").is_virtual
        assert graph.remove("ghost").delete == ["child"]

    def test_an_owner_seen_later_takes_the_virtual_nodes_place(self):
        graph = Graph()
        graph.upsert(owner_of("child", "late"))
        assert graph.upsert(owner_of("late")).delete == []
        assert not graph.get("late").is_virtual
        assert [one.uid for one in graph.dependents(graph.get("late"))] == ["child"]

    def test_foreground_waits_for_blocking_dependents_only(self):
        graph = Graph()
        graph.upsert(owner_of("owner"))
        graph.upsert(owner_of("blocking", "owner"))
        graph.upsert(owner_of("other", "owner", block=False))
        going = owner_of("owner", deletionTimestamp="now", finalizers=["foregroundDeletion"])
        assert sorted(graph.upsert(going).delete) == ["blocking", "other", "owner"]
        assert [one.uid for one in graph.blocking_dependents(graph.get("owner"))] == ["blocking"]
        assert graph.remove("blocking").delete == ["owner"]

    def test_a_dependent_that_stops_blocking_frees_its_owner(self):
        graph = Graph()
        graph.upsert(owner_of("owner", deletionTimestamp="now", finalizers=["foregroundDeletion"]))
        graph.upsert(owner_of("child", "owner"))
        assert graph.upsert(owner_of("child", "owner", block=False)).delete == ["owner"]

    def test_orphaning_is_noticed_once(self):
        graph = Graph()
        going = owner_of("owner", deletionTimestamp="now", finalizers=["orphan"])
        assert graph.upsert(going).orphan == ["owner"]
        assert graph.upsert(going).orphan == []

    def test_virtual_nodes_do_not_pile_up(self):
        graph = Graph()
        graph.upsert(owner_of("child", "ghost"))
        graph.upsert(owner_of("child"))
        assert graph.get("ghost") is None


@pytest.mark.parametrize(
    ("states", "finalizers", "has_dependents", "drop", "propagation"),
    [
        (["solid"], [], False, [], ""),
        (["solid", "absent"], [], False, ["1"], ""),
        (["solid", "waiting"], [], True, ["1"], ""),
        (["absent"], [], False, [], "Background"),
        (["absent"], ["orphan"], False, [], "Orphan"),
        (["absent"], ["foregroundDeletion"], False, [], "Foreground"),
        (["waiting"], [], True, [], "Foreground"),
        (["waiting"], [], False, [], "Background"),
        ([], [], True, [], ""),
    ],
)
def test_garbage_verdicts(states, finalizers, has_dependents, drop, propagation):
    references = [{"uid": str(number)} for number in range(len(states))]
    known = {str(number): OwnerState(state) for number, state in enumerate(states)}
    verdict = judge(references, known, finalizers, has_dependents=has_dependents)
    assert (verdict.drop, verdict.propagation) == (drop, propagation)


@pytest.mark.slow
@given(st.sets(st.integers(0, 60)))
def test_completion_indexes_round_trip(found):
    assert indexes.parse(indexes.render(found)) == found


def test_completion_indexes_are_written_as_upstream_writes_them():
    assert indexes.render([0, 1, 2, 4, 7, 8]) == "0-2,4,7,8"
    assert indexes.missing(6, {0, 2}, 3) == [1, 3, 4]


def job(**spec):
    return {"metadata": {"name": "j"}, "spec": {"template": {"spec": {"restartPolicy": "Never"}}, **spec}, "status": {}}


def test_no_pod_is_counted_twice_whenever_the_controller_dies():
    subject = job()
    owned = [pod("a", phase="Succeeded", finalizers=[FINALIZER]), pod("b", phase="Failed", finalizers=[FINALIZER])]
    noted = update_counters(subject, owned, set())
    assert (noted.succeeded, noted.total_succeeded, noted.total_failed) == (0, 1, 1)
    subject["status"] = noted.status_fields()
    # Dies before the finalizers go: nothing changes.
    assert update_counters(subject, owned, set()).status_fields() == subject["status"]
    owned[0]["metadata"]["finalizers"] = []
    counted = update_counters(subject, owned, set())
    assert (counted.succeeded, counted.uncounted_failed) == (1, ["b"])
    subject["status"] = counted.status_fields()
    # The other pod is gone altogether.
    done = update_counters(subject, owned[:1], set())
    assert (done.succeeded, done.failed, done.is_settled) == (1, 1, True)
    subject["status"] = done.status_fields()
    assert update_counters(subject, owned[:1], set()).status_fields() == subject["status"]


def failed(name, code, ago):
    one = pod(name, phase="Failed", finalizers=[FINALIZER])
    ended = {"exitCode": code, "finishedAt": rfc3339(NOW - ago)}
    one["status"]["containerStatuses"] = [{"name": "c", "state": {"terminated": ended}}]
    return one


def test_replacement_waits_longer_after_each_failure():
    assert backoff_left(job(), [failed("a", 1, 4)], NOW) == 6
    assert backoff_left(job(), [failed("a", 1, 100), failed("b", 1, 4)], NOW) == 16
    success = pod("s", phase="Succeeded")
    success["status"]["containerStatuses"] = [
        {"name": "c", "state": {"terminated": {"exitCode": 0, "finishedAt": rfc3339(NOW - 2)}}}
    ]
    assert backoff_left(job(), [failed("a", 1, 4), success], NOW) == 0


def test_the_failure_policys_first_matching_rule_decides():
    rules = [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}},
    ]
    subject = job(podFailurePolicy={"rules": rules})
    evicted = failed("e", 42, 1)
    evicted["status"]["conditions"] = [{"type": "DisruptionTarget", "status": "True"}]
    assert apply_policy(subject, [evicted]).ignored == {"e"}
    assert apply_policy(subject, [evicted]).ending is None
    ending = apply_policy(subject, [failed("f", 42, 1)]).ending
    assert ending.message == "Container c for pod ns/f failed with exit code 42 matching FailJob rule at index 1"


def node(ready="True", **spec):
    return {
        "metadata": {"name": "n", "uid": "n", "creationTimestamp": rfc3339(NOW)},
        "spec": spec,
        "status": {"conditions": [{"type": "Ready", "status": ready, "lastHeartbeatTime": "then"}]},
    }


def test_a_heartbeat_is_judged_by_the_local_clock():
    beat = Heartbeat(0.0)
    beat.observe(node(), {"spec": {"renewTime": "far in the future"}}, 10.0)
    assert beat.seen_at == 10.0
    beat.observe(node(), {"spec": {"renewTime": "far in the future"}}, 20.0)
    assert beat.seen_at == 10.0


def test_silence_makes_all_conditions_unknown_once():
    found = silent_conditions(node(), NOW)
    assert {c["type"]: c["status"] for c in found}["Ready"] == "Unknown"
    assert found[0]["reason"] == "NodeStatusUnknown"
    assert found[1]["reason"] == "NodeStatusNeverUpdated"
    assert silent_conditions({**node(), "status": {"conditions": found}}, NOW + 60) == found


@pytest.mark.parametrize("resource", ["Memory", "Disk", "PID"])
def test_pressure_keeps_new_pods_away_and_evicts_none_by_its_taint(resource):
    def under(status, taints):
        condition = {"type": f"{resource}Pressure", "status": status}
        return wanted_taints({"spec": {"taints": taints}, "status": {"conditions": [condition]}}, NOW, may_evict=True)

    [taint] = under("True", [])
    assert (taint["key"], taint["effect"]) == (f"node.kubernetes.io/{resource.lower()}-pressure", "NoSchedule")
    assert under("True", [taint]) == [taint]
    assert under("False", [taint]) == []


def test_taints_follow_conditions_and_those_of_others_stay():
    theirs = {"key": "team", "effect": "NoSchedule"}
    bad = node("Unknown", taints=[theirs], unschedulable=True)
    taints = wanted_taints(bad, NOW, may_evict=True)
    assert [(taint["key"].rpartition("/")[2], taint["effect"]) for taint in taints] == [
        ("team", "NoSchedule"),
        ("unschedulable", "NoSchedule"),
        ("unreachable", "NoSchedule"),
        ("unreachable", "NoExecute"),
    ]
    assert not any(t["effect"] == "NoExecute" for t in wanted_taints(bad, NOW, may_evict=False))
    assert wanted_taints(node(taints=taints), NOW, may_evict=True) == [theirs]


@pytest.mark.parametrize(
    ("tolerations", "due"),
    [
        ([], 0.0),
        ([{"operator": "Exists"}], FOREVER),
        ([{"key": "k", "operator": "Exists", "tolerationSeconds": 30}], NOW + 30),
        ([{"key": "k", "operator": "Exists", "tolerationSeconds": 30}, {"key": "k", "operator": "Exists"}], NOW + 30),
        ([{"key": "k", "value": "v", "effect": "NoExecute"}], FOREVER),
        ([{"key": "k", "value": "w", "effect": "NoExecute"}], 0.0),
        ([{"key": "k", "value": "v", "effect": "NoSchedule"}], 0.0),
    ],
)
def test_when_a_pod_must_leave(tolerations, due):
    subject = {"spec": {"tolerations": tolerations}}
    taint = {"key": "k", "value": "v", "effect": "NoExecute"}
    assert eviction_time(subject, [taint], lambda _taint: NOW) == due
    assert eviction_time(subject, [], lambda _taint: NOW) == FOREVER


def endpoints(count):
    return {
        f"u{number}": {"addresses": [f"10.0.0.{number}"], "targetRef": {"uid": f"u{number}"}} for number in range(count)
    }


def existing_slice(name, found, labels):
    return {"metadata": {"name": name, "labels": labels}, "ports": [], "endpoints": list(found.values())}


def plan(found, existing):
    groups = {ports_key([]): EndpointGroup([], found)} if found else {}
    return plan_slices(groups, existing, {"l": "1"}, lambda ports: {"ports": ports})


def test_slices_hold_a_hundred_and_are_written_rarely():
    fresh = plan(endpoints(250), [])
    assert [len(one["endpoints"]) for one in fresh.create] == [100, 100, 50]
    everything = endpoints(150)
    first = existing_slice("a", dict(list(everything.items())[:100]), {"l": "1"})
    second = existing_slice("b", dict(list(everything.items())[100:]), {"l": "1"})
    same = plan(everything, [first, second])
    assert (same.create, same.update, same.delete) == ([], [], [])
    one_more = plan(endpoints(151), [first, second])
    assert [one["metadata"]["name"] for one in one_more.update] == ["b"]
    one_less = dict(everything)
    del one_less["u3"]
    assert [one["metadata"]["name"] for one in plan(one_less, [first, second]).update] == ["a"]


def test_without_endpoints_one_empty_slice_says_so():
    made = plan({}, [])
    assert [one["endpoints"] for one in made.create] == [[]]
    kept = plan({}, [existing_slice("a", endpoints(3), {"l": "1"}), existing_slice("b", {}, {"l": "1"})])
    assert [(one["metadata"]["name"], one["endpoints"]) for one in kept.update] == [("a", [])]
    assert [one["metadata"]["name"] for one in kept.delete] == ["b"]
    relabelled = plan(endpoints(1), [existing_slice("a", endpoints(1), {"l": "0"})])
    assert relabelled.update[0]["metadata"]["labels"] == {"l": "1"}


def test_readiness_termination_and_named_ports():
    service = {
        "metadata": {"name": "s", "namespace": "ns"},
        "spec": {"ports": [{"name": "http", "port": 80, "targetPort": "web", "protocol": "TCP"}]},
    }

    def with_port(one, number):
        one["spec"]["containers"] = [{"ports": [{"name": "web", "containerPort": number, "protocol": "TCP"}]}]
        return one

    found = [
        with_port(pod("a", ready_for=5), 8080),
        with_port(pod("b", ready_for=5, deletionTimestamp="now"), 8080),
        with_port(pod("c"), 9090),
        with_port(pod("d", phase="Succeeded"), 8080),
    ]
    groups = group_by_ports(service, found, "IPv4", lambda _node: "z1")
    by_port = {group.ports[0]["port"]: group.endpoints for group in groups.values()}
    assert set(by_port) == {8080, 9090}
    assert by_port[8080]["a"]["conditions"] == {"ready": True, "serving": True, "terminating": False}
    assert by_port[8080]["b"]["conditions"] == {"ready": False, "serving": True, "terminating": True}
    assert by_port[9090]["c"]["conditions"]["ready"] is False
    assert by_port[8080]["a"]["zone"] == "z1"
    service["spec"]["publishNotReadyAddresses"] = True
    groups = group_by_ports(service, found, "IPv4", lambda _node: "")
    assert all(one["conditions"]["ready"] for group in groups.values() for one in group.endpoints.values())


def test_choosing_controllers():
    known = dict.fromkeys(["a", "b", "c"])
    assert chosen(("*", "-b"), known) == ["a", "c"]
    assert chosen(("c", "a"), known) == ["a", "c"]
    with pytest.raises(UnknownControllerError, match=r"\['x'\] \(valid values: \['a', 'b', 'c'\]\)"):
        chosen(("-x",), known)


def test_a_placeholder_slice_is_reused_for_the_first_endpoints():
    ports = [{"port": 80}]
    groups = {ports_key(ports): EndpointGroup(ports, endpoints(1))}
    found = plan_slices(groups, [existing_slice("a", {}, {})], {"l": "1"}, lambda ports: {"ports": ports})
    assert (found.create, found.delete) == ([], [])
    assert [(one["metadata"]["name"], one["ports"], len(one["endpoints"])) for one in found.update] == [("a", ports, 1)]
