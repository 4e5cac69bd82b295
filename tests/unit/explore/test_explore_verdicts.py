"""Fault plans, the comparison of runs, and the verdicts and reports that follow from them."""

import asyncio
import base64
import random
import signal
import uuid
from xml.etree import ElementTree as ET

import pytest

from sextant._tools.explore.explorer import ExploreOptions, Explorer
from sextant._tools.explore.faults import ExploreError, Fault, Kind, WriteKey, parse_fault
from sextant._tools.explore.oracle import Reference
from sextant._tools.explore.planning import plan_faults
from sextant._tools.explore.rbac import smallest_role
from sextant._tools.explore.records import Access, Lifetime, ObjectId, Record, Step, Write
from sextant._tools.explore.report import junit_report, text_report
from sextant._tools.explore.run import RunSpec
from sextant._tools.testkit.options import SessionOptions


def config(name, prefix="", **data):
    metadata = {"name": name, "uid": str(uuid.uuid4()), "generateName": prefix}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def run(*objects, deleted=(), has_fired=True, **fields):
    record = Record(objects=list(objects), has_fired=has_fired, **fields)
    record.steps.append(Step("create", "things a"))
    for nth, obj in enumerate([*deleted, *objects], 1):
        meta = obj["metadata"]
        record.lifetimes[meta["uid"]] = Lifetime(
            ObjectId.of(obj), 1, 1 if obj in deleted else None, meta["generateName"]
        )
        keys = WriteKey("create", "configmaps", meta["name"], 1), WriteKey("create", "configmaps", "", nth)
        record.writes.append(Write(1, *keys))
    return record


def symptoms(clean, record, ignored=()):
    return [found.symptom for found in Reference(clean, ignored).compare(record)]


def test_the_second_in_which_helm_wrote_a_release_is_not_compared():
    def released(second, status="deployed"):
        release = config("sh.helm.release.v1.web.v1")
        release["metadata"]["labels"] = {"modifiedAt": second, "status": status}
        return run(release)

    clean = [released("1700000000"), released("1700000000")]
    assert symptoms(clean, released("1700000009")) == []
    assert symptoms(clean, released("1700000009", "failed")) == ["different"]


def test_fault_identifiers_round_trip():
    chance = random.Random(1)
    for _ in range(200):
        name = "".join(chance.choices("a/:*% -é", k=chance.randrange(6)))
        fault = Fault(chance.choice(list(Kind)), 1, chance.randint(1, 3), WriteKey("patch", "a.b/status", name, 2))
        assert parse_fault(str(fault)) == fault


@pytest.mark.parametrize("text", ["", "crash:1", "stale:3-2", "fire:1", "crash:1:create:pods::0"])
def test_a_malformed_fault_is_refused(text):
    with pytest.raises(ExploreError, match="is not a fault"):
        parse_fault(text)


def test_the_plan_counts_randomly_named_writes_and_has_only_possible_faults():
    plan = plan_faults([run(config("a"), config(name)) for name in "xy"])
    assert {"crash:1:create:configmaps:a:1", "crash:1:create:configmaps::2"} <= set(map(str, plan))
    assert not {fault.kind for fault in plan} & {Kind.STALE, Kind.CONFLICT}


def test_watches_stay_broken_from_a_write_until_the_scenario_supersedes_its_cause():
    record, key = run(), WriteKey("patch", "statefulsets.apps", "db", 1)
    record.steps += [Step("create", "things b"), Step("patch", "things a"), Step("delete", "things b")]
    record.writes.append(Write(1, key, key))
    assert {Fault(Kind.MISSED, 1, 1, key), Fault(Kind.MISSED, 1, 3, key)} <= set(plan_faults([record]))


@pytest.mark.parametrize("prefix", ["web-", ""])
def test_random_names_are_compared_by_their_pattern(prefix):
    def named(*letters):
        return run(*(config(f"web-{one * 5}", prefix) for one in letters), config("b", to=f"web-{letters[0] * 5}"))

    clean = [named("x"), named("y")]
    assert symptoms(clean, named("z")) == []
    assert symptoms(clean, named("z", "q")) == ["doubled"]


def test_a_random_value_is_masked_but_must_exist_and_match_its_copy():
    clean = [run(config("a", key=letter * 9), config("b", key=letter * 9)) for letter in "xy"]
    assert symptoms(clean, run(config("a", key="z"), config("b", key="z"))) == []
    assert symptoms(clean, run(config("a", key="z"), config("b", key="q"))) == ["inconsistent"]
    assert symptoms(clean, run(config("a", key="z"), config("b"))) == ["different"]
    assert symptoms(clean, run(config("a", key="z"), config("b")), ["configmap:data"]) == []


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("metadata.generation", []),
        ("status.conditions.observedGeneration", []),
        ("status.syncedGeneration", []),
        ("spec.template.metadata.annotations.owner-generation", []),
        ("spec.source.observedGeneration", []),
        ("spec.keyGeneration", ["different"]),
        ("data.regeneration", ["different"]),
    ],
)
def test_only_a_generation_that_counts_writes_is_masked(path, expected):
    def holding(value):
        obj = parent = config("a")
        *parents, last = path.split(".")
        for key in parents:
            parent = parent.setdefault(key, {})
        parent[last] = value
        return run(obj)

    assert symptoms([holding("1")] * 2, holding("2")) == expected


def test_a_recreated_object_is_noticed_and_a_transient_one_is_not():
    clean = [run(config("a")) for _ in range(2)]
    assert symptoms(clean, run(config("a"), deleted=[config("a")])) == ["wrongly deleted"]
    assert symptoms(clean, run(config("a"), deleted=[config("b")])) == []


def test_a_claim_that_was_expanded_equals_one_that_was_created_so_large():
    def claim(**status):
        return run(config("a") | {"kind": "PersistentVolumeClaim", "status": status})

    size = {"storage": "15Gi"}
    clean = [claim(capacity=size, allocatedResources=size)] * 2
    assert symptoms(clean, claim(capacity=size)) == []
    assert symptoms(clean, claim(capacity={"storage": "10Gi"})) == ["different"]


def test_a_volume_that_remains_from_a_missed_state_is_not_missing():
    def volumes(*steps):
        record = run(*(config(f"pv-{uuid.uuid4().hex[:5]}", "pv-") for _ in steps))
        for lifetime, step in zip(record.lifetimes.values(), steps, strict=True):
            lifetime.created = step
        return record

    reference, fault = Reference([volumes(1, 2), volumes(1, 2)]), parse_fault("missed:2-3")
    assert reference.compare(volumes(1), fault) == []
    assert [one.symptom for one in reference.compare(volumes(), fault)] == ["missing"]


def pods(*spans, prefix=""):
    """Return a run with a workload's pods, each given by the steps of its creation and its deletion."""
    record = Record()
    for created, deleted in spans:
        name = prefix + uuid.uuid4().hex[:5] if prefix else "db-0"
        record.lifetimes[str(uuid.uuid4())] = Lifetime(ObjectId("", "Pod", "", name), created, deleted, prefix, True)
    return record


@pytest.mark.parametrize("prefix", ["", "db-"])
@pytest.mark.parametrize(
    ("clean", "faulty", "fault", "found"),
    [
        ([(1, 2), (2, None)], [(1, None)], "throttle:2:patch:pods::1", ["not replaced"]),
        ([(1, 2), (2, None)], [(1, 3), (3, None)], "throttle:2:patch:pods::1", []),
        ([(1, 2), (3, None)], [(1, None)], "crash:2:patch:pods::1", ["not replaced"]),
        ([(1, 2), (3, None)], [(1, None)], "missed:2-3", []),
        ([(1, 2), (2, 3), (3, None)], [(1, None)], "throttle:2:patch:pods::1", []),
        ([(1, None)], [(1, 2), (2, None)], "skewed:1-2", ["wrongly deleted"]),
        ([(1, None)], [(1, 2), (2, None)], "crash:2:patch:pods::1", []),
    ],
)
def test_a_restart_too_few_or_too_many(prefix, clean, faulty, fault, found):
    reference = Reference([pods(*clean, prefix=prefix) for _ in range(2)])
    assert [one.symptom for one in reference.compare(pods(*faulty, prefix=prefix), parse_fault(fault))] == found


def test_deleting_a_surplus_pod_after_a_stale_view_is_right():
    reference = Reference([pods((1, None), prefix="db-") for _ in range(2)])
    assert reference.compare(pods((1, None), (2, 2), prefix="db-"), parse_fault("stale:1-2")) == []


def test_a_reference_to_a_deleted_namesake_differs():
    old, new = config("a"), config("a")
    good, bad = (run(new, config("b", owner=owner["metadata"]["uid"]), deleted=[old]) for owner in (new, old))
    assert symptoms([good, good], bad) == ["different"]


def test_the_role_grants_no_verb_that_only_another_resource_needed():
    role = smallest_role([Access("", "pods", "get"), Access("", "nodes", "get"), Access("", "secrets", "create")])
    rules = [(rule["resources"], rule["verbs"]) for rule in role["rules"]]
    assert rules == [(["nodes", "pods"], ["get"]), (["secrets"], ["create"])]


GOOD, LEAK = run(config("a")), run(config("a"), config("b"), controller_output="<\x00>")
STUCK = run(scenario_failure="it exited with code 1")
BLOCKED = run(scenario_failure="it waited", blocked_step=0, has_fired=False)
LOOP = run(config("a"), unsettled="it spins")


async def explore(faulty, control=GOOD, clean=(GOOD,) * 3, faults=1, stop=0, budget=600):
    """Explore with canned records. A faulty run of None hangs, until the budget or the signal ``stop`` ends it."""
    faulty, clean = iter(faulty), iter(clean)

    async def execute(spec):
        record = next(faulty) if spec.fault else control if spec.patience == 70 else next(clean)
        if spec.fault and not record:
            explorer.stop(stop)
        return record or await asyncio.Future()

    replay = [parse_fault(f"missed:{step + 1}") for step in range(faults)]
    base = RunSpec(session=SessionOptions(), controller=(), scenario=())
    explorer = Explorer(
        base, ExploreOptions(budget=budget, patience=70, jobs=2, replay=replay), execute, lambda _: None
    )
    return await explorer.explore()


@pytest.mark.parametrize(
    ("faulty", "control", "verdict"),
    [
        ([GOOD], None, "passed"),
        ([LEAK, GOOD], None, "passed"),
        ([LEAK, LEAK], LEAK, "passed"),
        ([run(error="it exited", has_port_conflict=True), GOOD], None, "passed"),
        ([LEAK, LEAK], GOOD, "failed"),
        ([STUCK, STUCK], GOOD, "failed"),
        ([STUCK, STUCK], STUCK, "inconclusive"),
        ([STUCK, run(scenario_failure="it exited", recovered_late=True)], GOOD, "inconclusive"),
        ([LOOP, GOOD], None, "inconclusive"),
        ([run(error="a worker died")] * 2, None, "inconclusive"),
        ([LEAK, None], GOOD, "inconclusive"),
        ([run(config("a"), has_fired=False)], None, "not fired"),
        ([BLOCKED, BLOCKED], None, "not fired"),
        ([BLOCKED, LEAK, LEAK], GOOD, "failed"),
        ([None], None, "not run"),
    ],
)
async def test_only_a_repeated_effect_of_the_fault_is_a_finding(faulty, control, verdict):
    exploration = await explore(faulty, control)
    assert exploration.exit_code == (124 if None in faulty else {"passed": 0, "failed": 1}.get(verdict, 2))
    assert exploration.is_out_of_budget == (None in faulty)
    text = text_report(exploration, ["sextant", "test", "--", "a b"])
    assert f"Faults: 1 {verdict}." in text
    assert ("Replay: sextant test --replay missed:1 -- 'a b'" in text.replace('"', "'")) == (verdict == "failed")
    case = ET.fromstring(junit_report(exploration, [])).find("*/testcase")
    assert [child.tag for child in case] == {"passed": [], "failed": ["failure"]}.get(verdict, ["skipped"])


@pytest.mark.parametrize(
    ("runs", "code", "text"),
    [
        ({"faulty": [GOOD, LOOP, GOOD], "faults": 2}, 2, "1 passed, 1 inconclusive"),
        ({"faulty": [GOOD], "clean": [GOOD, LOOP, GOOD]}, 2, "one of 3 runs never settled: it spins"),
        ({"faulty": [LEAK, GOOD]}, 0, "the first showed leaked: ConfigMap b"),
        ({"faulty": [GOOD], "clean": [GOOD, LEAK, GOOD]}, 0, "ConfigMap *: the whole object"),
        ({"faulty": [GOOD], "clean": [GOOD, GOOD, run(config("a", key="x"))]}, 0, "ConfigMap a: data.key"),
        ({"faulty": [GOOD, None], "faults": 2, "stop": signal.SIGTERM}, 143, "1 passed, 1 not run. A signal"),
    ],
)
async def test_a_passed_fault_hides_no_doubt(runs, code, text):
    exploration = await explore(**runs)
    assert exploration.exit_code == code
    assert text in text_report(exploration, [])


async def test_the_budget_ends_a_clean_run_that_hangs():
    with pytest.raises(ExploreError, match="the budget ran out during the clean runs"):
        await explore([], clean=[None] * 3, budget=0.01)


def test_differences_in_other_fields_are_other_symptoms():
    first, same, other = (
        Reference([GOOD]).compare(run(config("a", **{key: value}))) for key, value in ("x1", "x2", "y1")
    )
    assert first == same != other


def test_a_long_value_is_shown_on_one_line_where_it_differs():
    clean, faulty = (run(config("a", file="line\n" * 99 + end)) for end in ("old", "new"))
    [found] = Reference([clean]).compare(faulty)
    assert [line[-9:] for line in found.details] == [r"line\nold", r"line\nnew"]


def test_a_secrets_data_is_concealed_and_its_type_is_not():
    clean, faulty = (
        run(config("a", key=base64.b64encode(word.encode()).decode()) | {"kind": "Secret", "type": word})
        for word in ("old", "new")
    )
    [found] = Reference([clean]).compare(faulty)
    assert found.details == ("- data.key: (concealed)", "+ data.key: (concealed)", "- type: old", "+ type: new")
