"""The first unusual facts come in order and from all sources, and the advice undoes the change that is blamed."""

import json
from dataclasses import replace

import click
import orjson
import pytest
from msgspec import structs

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import FieldChange
from sextant._shared.kube.kinds.containers import STATE_ANNOTATION
from sextant._tools.diagnosis.activity import lasting, waiting_clients
from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.engine_pods import as_usual_pods
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.log_reader import _tail, run_of
from sextant._tools.diagnosis.pods import containers
from sextant._tools.diagnosis.report import format_findings
from sextant._tools.diagnosis.snapshot import Activity, Process
from tests.support.applications import obj, probe, service
from tests.unit.diagnosis.test_diagnosis_of_causes import POD, WEB, change, notes_of, unready
from tests.unit.diagnosis.test_diagnosis_of_compose_projects import fails, project, serves
from tests.unit.diagnosis.test_diagnosis_of_flows import body, call, lookup, seen
from tests.unit.diagnosis.test_diagnosis_of_managed_clusters import ago, event
from tests.unit.diagnosis.test_diagnosis_of_running_applications import SERVED, access, every, running, thrice
from tests.unit.diagnosis.test_diagnosis_rules import NOW, app, crash, env, snapshot

CONFIGURED = {
    "pod": {"volumes": [{"name": "files", "configMap": {"name": "settings"}}]},
    "volumeMounts": [{"name": "files", "mountPath": "/etc/app"}],
}
STORED = {
    "pod": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]},
    "volumeMounts": [{"name": "data", "mountPath": "/srv"}],
}
CLAIM = obj("PersistentVolumeClaim", "data", spec={}, status={"phase": "Bound"})
CHECKSUM = FieldChange('spec.template.metadata.annotations["checksum/config"]', "replace", "a1", "b2")
NEW_LINE = FieldChange('data["app.conf"]', "replace", lines=(" port 6379", "+maxmemroy 2mb"))
BANNER = ("*** FATAL CONFIG FILE ERROR ***", "Reading the configuration file, at line 2")


def screen(state, target=None):
    return click.unstyle("\n".join(format_findings(diagnose(state, target))))


def edited(kind, name, *fields, age=30):
    return structs.replace(change("update", kind, name, *fields), time=meta.rfc3339(NOW - age))


def with_log(state, log, *, new=(), head=()):
    (web,) = containers(state.find(POD))
    tail = _tail(body(log), web, run_of(state, web), [b"", body(new)], previous=False, head=body(head) + b"\n")
    return replace(state, logs=[tail])


def texts(finding):
    return [fact.text for fact in finding.timeline]


def test_the_facts_of_all_sources_come_in_order_before_the_evidence():
    state = snapshot(
        app(state="unready", readinessProbe=probe()),
        event("Pod", "web-0", "Unhealthy", "Readiness probe failed: no answer")
        | {"firstTimestamp": ago(280), "type": "Warning"},
    )
    state = seen(state, lookup("vault", age=290, count=1), log=[(295, "ERROR no licence"), (285, "waiting")])
    mode = FieldChange("spec.template.spec.containers[web].env[MODE].value", "replace", "a", "b")
    state = replace(state, changes=[edited("Deployment", "web", mode, age=310)])
    finding = diagnose(state)[0]
    assert [fact.source for fact in finding.timeline] == ["change", "log", "connection", "log", "event"]
    assert screen(state).splitlines()[1].startswith("  in order:   07:54:50Z bob changed deployment/web: ~ spec")
    assert list(orjson.loads(orjson.dumps(finding))["timeline"][0]) == ["time", "source", "text", "object", "container"]


def test_a_finding_that_tells_all_facts_has_no_timeline():
    assert diagnose(snapshot(crash("ValueError: no such order")))[0].timeline == ()


def test_a_line_that_the_last_good_run_lacked_is_unusual_and_its_errors_are_not():
    log = [(299, "ERROR no plug-ins"), (298, "profile is legacy"), (297, "starting"), (296, "ERROR no shard")]
    state = with_log(snapshot(crash()), log, new=[log[1], log[3]])
    assert texts(diagnose(state)[0])[:2] == [
        "web logged (unlike its last good run): profile is legacy",
        "web logged: ERROR no shard",
    ]


def test_a_departure_from_the_usual_output_is_shown_before_the_errors():
    state = snapshot(running(every(5, "tick {n}", 0), [(238, "switched to plan B")], thrice(access("/a", 500))))
    assert "switched to plan B" not in screen(snapshot(running(every(5, "tick {n}", 0), thrice(access("/a", 500)))))
    assert texts(diagnose(state)[0])[0] == "web logged (unlike its usual output): switched to plan B"


def test_the_start_of_a_run_counts_although_it_is_older_than_the_lines_that_are_judged():
    log = [(age, access("/a", 500)) for age in (9, 8, 7)]
    state = with_log(snapshot(app()), log, head=[(299, "ERROR the key is not loaded"), *log])
    assert texts(diagnose(state)[0])[0] == "web logged: ERROR the key is not loaded"


def test_a_servers_fault_is_a_fact_of_its_client():
    server = [*running([(239, "ERROR shard 7 is gone")], name="api"), service("api")]
    state = snapshot(running(thrice(access("/a", 502)), env=env(API_URL="http://api")), server)
    assert texts(diagnose(state, WEB)[0])[0] == "api logged: ERROR shard 7 is gone"


def test_a_server_that_has_ended_inside_its_container(tmp_path):
    state = project(tmp_path, web={"ports": ["80:80"], "log": ["starting"]})
    processes = (Process("tail", started=NOW - 299), Process("node", "has ended with code 3", started=NOW - 298))
    state = replace(state, ports={(POD, 80): "closed"}, activity={POD: Activity(processes)})
    assert "web started the process node, which has ended with code 3" in screen(state)


def test_a_server_that_leaves_its_clients_waiting_is_noted_with_what_it_did_last():
    state = seen(snapshot(app()), call("db", 5432, "connected", age=60), log=[(60, "taking the lock")])
    assert notes_of(state) == ""
    text = notes_of(replace(state, activity={POD: Activity(waiting=frozenset({(80, "a"), (80, "b")}))}))
    assert "may hang: it has left 2 connections to its port 80 unanswered" in text
    assert "web has logged nothing for 60 s, after: taking the lock" in text


def test_only_clients_that_keep_waiting_count():
    rows = ("0:0050 0:0000 0A 0:0", "1:0050 2:A001 08 0:1", "1:0050 2:A002 01 0:4F", "1:0050 2:A003 01 0:0")
    table = "\n".join(("heading", *(f"0: {row}" for row in (*rows, "1:B000 3:1538 08 0:1"))))
    first = frozenset(waiting_clients(table))
    assert first == {(80, "2:A001"), (80, "2:A002")}
    later = Activity(waiting=frozenset({(80, "2:A001"), (80, "2:A009")}))
    assert lasting({POD: Activity(waiting=first)}, {POD: later})[POD].unanswered == {80: 1}


def test_facts_are_shown_for_what_is_asked_about_although_no_rule_matches():
    state = seen(snapshot(app()), lookup("search", age=100, count=1), log=[(9, access("/", 200))] * 3)
    assert notes_of(state) == ""
    assert "web looked up search once and got no address" in notes_of(state, WEB)


@pytest.mark.parametrize(
    ("log", "words"),
    [
        ([(1, "ERROR could not load the templates"), (2, "listening on 8080")], "could not load the templates"),
        ([*SERVED, *every(20, "FluxError: misaligned\n    at run (/app/a.js:9:3)", 105)], "FluxError: misaligned"),
        (every(10, "WARN no leader has been elected yet", 0), "no leader has been elected yet"),
        (every(10, "Waiting for the migration to finish...", 0), "Waiting for the migration"),
        ([*SERVED, *thrice(access("/api/cart", 404).replace('"-"', '"http://shop/"'))], "GET /api/cart with 404"),
        ([(1, "WARNING: no routes"), (280, access("/", 404))], "web logged: WARNING: no routes"),
        ([*SERVED, (285, access("/report", 499))], "GET /report with 499"),
    ],
)
def test_what_may_not_serve_is_noted_without_being_asked_about(log, words):
    assert words in notes_of(snapshot(running(log)))


def test_a_secret_in_a_fact_is_masked():
    log = [(age, access("/a", 500)) for age in (9, 8, 7)]
    state = snapshot(app(env=env(API_PASSWORD="Tr0ub4dor&3")))
    state = with_log(state, log, head=[(299, "ERROR cannot use Tr0ub4dor&3")])
    assert texts(diagnose(state)[0])[0] == "web logged: ERROR cannot use ***"


def configured(*log, config_age=31):
    history = [edited("ConfigMap", "settings", NEW_LINE, age=config_age), edited("Deployment", "web", CHECKSUM)]
    settings = obj("ConfigMap", "settings", metadata={"creationTimestamp": ago(30_000)})
    return replace(snapshot(crash(*log, **CONFIGURED), settings), changes=history)


@pytest.mark.parametrize("config_age", [31, 20_000])
def test_a_changed_line_that_the_log_quotes_leads_and_is_undone(config_age):
    state = configured(*BANNER, ">>> 'maxmemroy 2mb'", "Bad directive", config_age=config_age)
    (finding,) = diagnose(state)
    assert finding.cause.startswith("its error quotes a recent change of configmap/settings: maxmemroy 2mb; ")
    assert "FATAL" not in finding.cause
    assert "edit configmap/settings, then kubectl -n shop rollout restart deployment/web" in finding.next_step
    assert "rollout undo" not in screen(state)


def test_a_checksum_is_not_undone_in_place_of_its_config_map():
    text = screen(configured(*BANNER))
    assert "to undo it: restore the earlier value with kubectl -n shop edit configmap/settings" in text
    assert ("rollout undo" in text, "its error quotes" in text) == (False, False)


def test_a_changed_value_in_an_ordinary_line_is_not_blamed():
    state = configured("using maxmemroy 2mb", "ready", "ValueError: no such order")
    assert diagnose(state)[0].cause.endswith("no such order")


def test_a_quoted_change_of_a_compose_service(tmp_path):
    mode = FieldChange("spec.template.spec.containers[web].env[MODE].value", "replace", "fast", "turbo")
    state = replace(project(tmp_path, web=fails("Error: no mode turbo")), changes=[edited("Deployment", "web", mode)])
    text = screen(state)
    assert "its error quotes a recent change: MODE = turbo" in text
    assert ("take it back in compose.yaml" in text, "kubectl" in text) == (True, False)


def posted(path, status):
    return access(path, status).replace("GET", "POST")


def visits(*requests):
    return every(20, "\n".join(requests))


@pytest.mark.parametrize(
    "requests",
    [
        (posted("/login", 200), access("/me", 401)),
        (posted("/api/session", 302), access("/", 200), access("/app.js", 200), access("/api/me", 401)),
        (posted("/login", 302), access("/home", 302), access("/login", 200)),
    ],
)
def test_a_login_that_never_lasts(requests):
    (finding,) = diagnose(snapshot(running(visits(*requests), env=env(COOKIE_SECURE="true"))))
    assert finding.cause.startswith("a successful login is always followed by a refusal")
    assert finding.evidence[-1].text.endswith("COOKIE_SECURE")


@pytest.mark.parametrize(
    "log",
    [
        visits(access("/me", 401), posted("/login", 200), access("/me", 200)),
        visits(access("/me", 200), posted("/login", 200), access("/me", 401)),
        visits(posted("/login", 200), access("/items", 200), access("/admin", 401)),
        visits(posted("/login", 401), posted("/login", 200)),
        visits(access("/", 200), access("/me", 401)),
        visits(access("/", 200), posted("/users", 422)),
        [*SERVED, *thrice(access("/old-page", 404))],
        every(10, "Waiting for new jobs...", 0),
        every(99, "[7] ERROR:  duplicate key value violates unique constraint\n[7] STATEMENT:  insert", 120),
    ],
)
def test_a_working_application_gets_no_note(log):
    assert notes_of(snapshot(running(log))) == ""


@pytest.mark.parametrize("target", [None, ObjectRef("ComposeProject", "shop", "shop")])
def test_two_handled_duplicates_get_no_note(tmp_path, target):
    log = [(age, 'ERROR:  duplicate key value violates unique constraint "users"') for age in (90, 40)]
    log = [(age, line) for age, error in log for line in (error, "STATEMENT:  insert into users")]
    assert notes(with_log(project(tmp_path, web=serves(5432, ports=["5432:5432"])), log), target) == []


@pytest.mark.parametrize(("status", "claim_age", "is_named"), [(401, 900, True), (200, 900, False), (401, 305, False)])
def test_a_volume_that_is_older_than_a_changed_password(status, claim_age, is_named):
    password = FieldChange("spec.template.spec.containers[web].env[ADMIN_PASSWORD].value", "replace", concealed=True)
    claim = CLAIM | {"metadata": {"name": "data", "creationTimestamp": ago(claim_age)}}
    state = snapshot(running(SERVED, [(200, posted("/login", status))], **STORED), claim)
    text = screen(replace(state, changes=[edited("Deployment", "web", password, age=310)]))
    assert ("since ADMIN_PASSWORD was changed: the volume at /srv is older than the change" in text) == is_named
    assert bool(text) == is_named


def test_a_volume_that_is_older_than_any_changed_setting_is_a_fact():
    image = FieldChange("spec.template.spec.containers[web].image", "replace", "web:1", "web:2")
    state = replace(snapshot(crash("Error: bad magic", **STORED), CLAIM), changes=[edited("Deployment", "web", image)])
    assert texts(diagnose(state)[0])[0].startswith("web got the volume at /srv, which is older than the change")


def test_a_container_without_a_name_on_any_network_hides_no_diagnosis():
    def container(name, **state):
        annotations = {STATE_ANNOTATION: json.dumps({"name": name, **state})}
        _, pod, _ = app(name, metadata={"annotations": annotations, "ownerReferences": []})
        return pod | {"status": {}}

    error = "failed to bind 192.0.2.10:80: cannot assign requested address"
    unbound = container("web", status="created", error=error)
    sharing = container("side", status="running", networkMode="container:other")
    states = [snapshot(*pods) for pods in ([unbound], [unbound, sharing])]
    alone, beside = (replace(one, objects={**one.objects, "Pod": list(as_usual_pods(one))}) for one in states)
    assert error in screen(alone)
    assert screen(beside) == screen(alone)


def test_the_changes_of_an_earlier_object_of_the_same_name_are_left_out():
    mode = FieldChange("spec.template.spec.containers[web].env[MODE].value", "replace", "a", "b")
    state = snapshot(app())
    assert "MODE" in notes_of(replace(state, changes=[edited("Deployment", "web", mode, age=590)]))
    assert notes_of(replace(state, changes=[edited("Deployment", "web", mode, age=610)])) == ""


@pytest.mark.parametrize(
    ("log", "words"),
    [
        (("app.conf:3: missing brace", "2 errors found in the configuration"), "code 1: app.conf:3: missing brace"),
        (("ERROR: 1 check failed:", "- the pool is too small"), "1 check failed: - the pool is too small"),
        ((), "the log of that run is empty, or could not be read"),
    ],
)
def test_an_exit_is_explained_by_the_detail_and_not_by_the_summary(log, words):
    assert words in screen(snapshot(crash(*log)))


def test_a_warning_that_an_unready_container_repeats_may_be_the_reason():
    log = [(age, "WARNING cannot load the index") for age in range(100, 0, -5)]
    (finding,) = diagnose(with_log(unready("HTTP probe failed with statuscode: 503"), log))
    assert finding.cause.endswith("it keeps logging: WARNING cannot load the index")


@pytest.mark.parametrize(("value", "is_named"), [("/shop/", True), ("/", False), ("https://example.org", False)])
def test_a_prefix_that_a_missing_path_lacks(value, is_named):
    probed = unready("HTTP probe failed with statuscode: 404", env=env(BASE_PATH=value))
    asked = snapshot(running(thrice(access("/", 404)), env=env(BASE_PATH=value)))
    for state in (probed, asked):
        assert ("BASE_PATH probably puts its routes under /shop" in screen(state)) == is_named
