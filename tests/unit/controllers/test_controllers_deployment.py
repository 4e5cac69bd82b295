"""The pure parts of the deployment controller: sizes, revisions, progress."""

import pytest

from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.controllers.deployment import progress, revisions, scaling

NOW = 1_700_000_000.0


def deployment(replicas=10, *, surge="25%", unavailable="25%", kind="RollingUpdate", **spec):
    rolling = {"maxSurge": surge, "maxUnavailable": unavailable}
    return {
        "metadata": {"name": "web", "namespace": "ns", "uid": "d", "generation": 1},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}},
            "strategy": {"type": kind, **({"rollingUpdate": rolling} if kind == "RollingUpdate" else {})},
            "progressDeadlineSeconds": 600,
            "revisionHistoryLimit": 2,
            **spec,
        },
    }


def replica_set(name, replicas, available=None, *, age=0, annotations=None, **status):
    return {
        "metadata": {
            "name": name,
            "namespace": "ns",
            "uid": name,
            "creationTimestamp": rfc3339(NOW - age),
            "generation": 1,
            "annotations": annotations or {},
        },
        "spec": {"replicas": replicas, "template": {"metadata": {"labels": {}}, "spec": {"containers": []}}},
        "status": {
            "replicas": replicas,
            "availableReplicas": replicas if available is None else available,
            "observedGeneration": 1,
            **status,
        },
    }


@pytest.mark.parametrize(
    ("replicas", "surge", "unavailable", "expected"),
    [
        (10, "25%", "25%", (3, 2)),
        (1, "25%", "25%", (1, 0)),
        (10, 0, 0, (0, 1)),
        (10, "0%", "0%", (0, 1)),
        (10, 2, "50%", (2, 5)),
        (0, "25%", "25%", (0, 1)),
    ],
)
def test_surge_rounds_up_and_unavailable_down(replicas, surge, unavailable, expected):
    assert scaling.fenceposts(deployment(replicas, surge=surge, unavailable=unavailable)) == expected


@pytest.mark.parametrize(
    ("desired", "surge", "old", "new", "expected"),
    [(10, 0, 10, 0, 0), (10, 2, 10, 0, 2), (10, 2, 8, 3, 4), (10, 2, 0, 5, 10), (5, 2, 0, 8, 5), (5, 0, 5, 8, 5)],
)
def test_size_of_the_newest_set(desired, surge, old, new, expected):
    subject = replica_set("new", new)
    sets = [replica_set("old", old), subject]
    assert scaling.new_size(deployment(desired, surge=surge), sets, subject) == expected


@pytest.mark.parametrize(
    ("unavailable", "old", "new", "expected"),
    [
        (0, [(10, 10)], (0, 0), {}),
        (2, [(10, 10)], (0, 0), {"old-0": 8}),
        # The unhealthy go first, and only they, as nobody may be missed more.
        (2, [(10, 8)], (0, 0), {"old-0": 8}),
        (2, [(8, 4), (8, 4)], (0, 0), {"old-0": 4, "old-1": 4}),
        (2, [(6, 6), (2, 2)], (2, 0), {}),
        (2, [(10, 10)], (3, 3), {"old-0": 5}),
    ],
)
def test_old_sets_shrink_as_availability_allows(unavailable, old, new, expected):
    subject = replica_set("new", *new)
    old_sets = [replica_set(f"old-{number}", *size, age=10 - number) for number, size in enumerate(old)]
    found = scaling.old_sizes(deployment(10, unavailable=unavailable), [*old_sets, subject], old_sets, subject)
    assert found == expected


def test_a_change_of_size_is_spread_by_shares():
    noted = {revisions.DESIRED_REPLICAS: "10", revisions.MAX_REPLICAS: "12"}
    sets = [replica_set("a", 5, age=3, annotations=noted), replica_set("b", 5, age=1, annotations=noted)]
    assert scaling.needs_scaling(deployment(20, surge=2), sets)
    grown = scaling.proportional_sizes(deployment(20, surge=2), sets)
    assert sum(grown.values()) == 22
    assert abs(grown["a"] - grown["b"]) <= 4
    shrunk = scaling.proportional_sizes(deployment(5, surge=2), sets)
    assert sum(shrunk.values()) == 7
    assert scaling.proportional_sizes(deployment(0), sets) == {"a": 0, "b": 0}


def test_the_hash_label_does_not_count_and_the_hash_names_the_template():
    one = deployment()
    made = revisions.make_replica_set(one, 3, 1, 12)
    label = made["metadata"]["labels"][revisions.HASH_LABEL]
    assert made["metadata"]["name"] == f"web-{label}"
    assert made["spec"]["selector"]["matchLabels"] == {"app": "web", revisions.HASH_LABEL: label}
    assert revisions.same_template(made["spec"]["template"], one["spec"]["template"])
    other = revisions.template_hash(one["spec"]["template"], 1)
    assert other != label
    assert not set(label) & set("aeiou013")
    changed = deployment()
    changed["spec"]["template"]["spec"]["containers"] = [{"name": "c"}]
    assert not revisions.same_template(made["spec"]["template"], changed["spec"]["template"])


def test_a_rollback_raises_the_revision_and_keeps_the_history():
    old = replica_set("old", 0, annotations={revisions.REVISION: "1", revisions.REVISION_HISTORY: "0"})
    updated = revisions.updated_annotations(deployment(), old, 3)
    assert updated[revisions.REVISION] == "3"
    assert updated[revisions.REVISION_HISTORY] == "0,1"
    assert revisions.next_revision([old, replica_set("x", 0, annotations={revisions.REVISION: "7"})]) == 8


def test_history_beyond_the_limit_is_cleaned_oldest_first_and_only_when_empty():
    sets = [replica_set(f"s{n}", 0, annotations={revisions.REVISION: str(n)}) for n in range(5)]
    sets[0]["spec"]["replicas"] = 1
    assert [one["metadata"]["name"] for one in revisions.to_clean_up(deployment(), sets)] == ["s1", "s2"]
    assert revisions.to_clean_up(deployment(revisionHistoryLimit=None), sets) == []


def progressing(reason, age, status="True"):
    return {
        "type": "Progressing",
        "status": status,
        "reason": reason,
        "message": "",
        "lastUpdateTime": rfc3339(NOW - age),
        "lastTransitionTime": rfc3339(NOW - age),
    }


def test_no_progress_for_longer_than_the_deadline_is_a_verdict_and_until_then_a_date():
    subject = deployment(2)
    new = replica_set("new", 2, 0)
    subject["status"] = {"replicas": 2, "updatedReplicas": 2, "conditions": [progressing("ReplicaSetUpdated", 500)]}
    status = progress.rollout_status(subject, [new], new, NOW)
    assert progress.seconds_to_deadline(subject, status, NOW) == 101
    late = progress.rollout_status(subject, [new], new, NOW + 101)
    verdict = next(c for c in late["conditions"] if c["type"] == "Progressing")
    assert (verdict["status"], verdict["reason"]) == ("False", "ProgressDeadlineExceeded")
    assert progress.seconds_to_deadline(subject, late, NOW + 101) == 0


def test_complete_and_available():
    subject = deployment(2)
    new = replica_set("new", 2, readyReplicas=2)
    status = progress.rollout_status(subject, [new], new, NOW)
    # Progressing from nothing: two more are ready than before.
    reasons = {c["type"]: (c["status"], c["reason"]) for c in status["conditions"]}
    assert reasons["Available"] == ("True", "MinimumReplicasAvailable")
    assert reasons["Progressing"] == ("True", "NewReplicaSetAvailable")
    assert status["updatedReplicas"] == status["availableReplicas"] == 2
    assert "unavailableReplicas" not in status
    again = progress.rollout_status({**subject, "status": status}, [new], new, NOW + 50)
    assert again == status


def test_pausing_and_resuming_are_noted_once():
    subject = deployment(2, paused=True)
    subject["status"] = {"conditions": [progressing("ReplicaSetUpdated", 5)]}
    found = progress.paused_conditions(subject, NOW)
    assert found[0]["reason"] == "DeploymentPaused"
    assert progress.paused_conditions({**subject, "status": {"conditions": found}}, NOW) is None
    resumed = deployment(2)
    resumed["status"] = {"conditions": found}
    assert progress.paused_conditions(resumed, NOW)[0]["reason"] == "DeploymentResumed"


def test_an_outdated_status_does_not_let_a_rollout_exceed_max_unavailable():
    old, new = replica_set("old", 3, 4), replica_set("new", 4, 2)
    assert scaling.old_sizes(deployment(5, unavailable=1), [old, new], [old], new) == {"old": 2}
