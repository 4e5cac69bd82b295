"""What a report masks, counts and adds to helm's errors."""

import json

import pytest

from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan import snapshot_file
from sextant._tools.plan.changes.chart_values import Chart
from sextant._tools.plan.changes.helm_failures import foreign_objects, place_of_error
from sextant._tools.plan.consequences import restarts, uncopied
from sextant._tools.plan.consequences.analysis import analyze
from sextant._tools.plan.consequences.transition import Transition, Update
from sextant._tools.plan.formats import as_json, as_text, conceal, scrubbed
from sextant._tools.plan.model import Applied, Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.report import Entry, Report, Unchecked
from tests.support.plans import database, definition, manifest
from tests.unit.plan.test_plan_unchecked_and_fields import placed, settings, transition, web

RELEASE = ObjectRef("Release", "shop", "web")


def annotated(annotations, name="settings"):
    obj = settings(name)
    obj["metadata"]["annotations"] = annotations
    return obj


@pytest.mark.parametrize(
    "new",
    [
        annotated({"checksum/secureconfig": "c0ffee42"}),
        annotated({"rollme": "c0ffee42" * 8}),
        settings(default_pass="c0ffee42", ERLANG_COOKIE="c0ffee42", erlangCookie="c0ffee42"),
        settings(file="a = 1\ndefault_pass = c0ffee42\nauth_pass c0ffee42\nERLANG_COOKIE=c0ffee42"),
        settings(file='[{rabbit, [{default_pass, <<"c0ffee42">>}]}].\n-setcookie c0ffee42'),
        web(env=[{"name": name, "value": "c0ffee42"} for name in ("RABBITMQ_DEFAULT_PASS", "ERLANG_COOKIE")]),
    ],
)
def test_passwords_and_their_hashes_are_not_shown(new):
    report = analyze(transition((settings(file="a\nb") if new["kind"] == "ConfigMap" else web(), new)))
    assert report.changes[0].fields
    assert "c0ffee42" not in as_json(scrubbed(report, Redactor()))


def test_the_cause_of_a_restart_is_no_secret():
    cause = "spec.containers[a].env[B].valueFrom.secretKeyRef.key: removed"
    assert conceal(cause, Redactor()) == cause


def test_notes_are_counted_and_a_heading_is_not_repeated():
    unchecked = Unchecked("ports", "Not checked: their use.")
    text = as_text(Report(context="", taken_at="", notes=[Entry("values", RELEASE, "a")], not_checked=[unchecked]))
    assert "? ports: their use." in text
    assert text.endswith("0 to restart. 1 note. Not checked: ports.")


def test_a_simulated_source_is_dated_by_real_time(tmp_path):
    snapshot_file.save(Snapshot("test", {}, 600, clock_lead=600), tmp_path / "saved")
    source = snapshot_file.load(tmp_path / "saved")
    assert analyze(Transition(source, [], [], Applied())).taken_at == "1970-01-01T00:00:00Z"


@pytest.mark.parametrize(("label", "count"), [("helm.sh/chart", 0), ("aggregate-to-view", 1)])
def test_version_labels_do_not_affect_other_namespaces(label, count):
    role = manifest("rbac.authorization.k8s.io/v1", "ClusterRole", "a")
    change = transition([role | {"metadata": {"name": "a", "uid": "a", "labels": {label: text}}} for text in "12"])
    change.source.namespaces = ("shop",)
    assert len(list(uncopied.caveats(change.source, change.applied, uncopied.relabelled(change)))) == count


@pytest.mark.parametrize(("revision", "expected"), [("1", []), ("2", ["Images: db:1 -> db:2"])])
def test_a_template_that_was_held_back_is_named(revision, expected):
    workload = placed(database())
    workload["spec"]["updateStrategy"] = {"type": "OnDelete"}

    def pod(uid, tag):
        obj = manifest("v1", "Pod", uid, spec={"containers": [{"name": "db", "image": f"db:{tag}"}]})
        owner = workload["metadata"] | {"apiVersion": "apps/v1", "kind": "StatefulSet", "controller": True}
        obj["metadata"]["ownerReferences"] = [owner]
        return placed(obj, **{"controller-revision-hash": tag})

    old, new, report = pod("old", "1"), pod("new", revision), Report(context="", taken_at="")
    updates = [Update(old, None, old), Update(None, new, new)]
    restarts.check(Transition(Snapshot("test", {}, 0), [workload, old], updates, Applied()), report)
    assert [note.details[-1] for note in report.notes] == expected


def test_invalid_yaml_is_located_in_the_words_of_the_chart():
    output = "---\n# Source: a.yaml\nkind: Pod\n---\nkind: Secret\ndata:\n  correct: horse\n    battery: staple\n"
    (text,) = place_of_error(output, "a.yaml", 4, Chart({}, {}, ["kind: Secret\ndata: {{ . }}"], {}))
    assert text.startswith("(line 4 of the rendered Secret is indented by 4, after data.*, which is indented by 2;")


def test_every_object_of_another_release_is_named():
    objects = [
        annotated({"meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": "shop"}, name)
        for name in ("web", "api", "unrelated")
    ]
    output = json.dumps({"name": "web", "manifest": "\n---\n".join(map(json.dumps, objects[:2]))})
    refusals = foreign_objects(output, Snapshot("test", {}, 0, objects={CONFIGMAPS: objects}), RELEASE, [])
    assert [one.message for one in refusals] == ["it exists and belongs to release api in shop"]


def test_the_flag_that_overrides_a_changed_one_is_shown():
    old, new = (web(args=[f"--port={port}", "--kept", "--port=4443"]) for port in (4443, 10250))
    assert "-     --port=4443\n      +     --port=10250\n            --port=4443\n" in as_text(
        analyze(transition((old, new)))
    )


def test_a_custom_resources_lists_are_matched_by_its_schema():
    crd = placed(definition())
    peers = {"x-kubernetes-list-map-keys": ["host"], "items": {}}
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"peers": peers}
    old, new = (
        placed(manifest("example.com/v1", "Widget", "a", peers=[{"host": one} for one in hosts]))
        for hosts in ("ab", "b")
    )
    change = transition((old, new))
    change.baseline.append(crd)
    assert [field.path for field in analyze(change).changes[0].fields] == ["peers[host=a].host"]


def test_a_new_image_is_not_cut_off_by_other_fields():
    variables = [{"name": f"V{number}", "value": "a"} for number in range(30)]
    old, new = web(env=variables), web(image="app:2")
    old["spec"]["template"]["metadata"]["annotations"] = {f"a{number}": "a" for number in range(30)}
    assert as_text(analyze(transition((old, new)))).splitlines()[2].endswith("image: app:1 -> app:2")
