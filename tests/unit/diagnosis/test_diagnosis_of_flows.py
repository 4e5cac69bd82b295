"""The diagnosis with flows: silent clients get a cause, and the failed calls of healthy programs get no word."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from msgspec import structs

from sextant._shared.kube.kinds.changes import FieldChange
from sextant._shared.kube.kinds.containers import DROPPED_ANNOTATION, STATE_ANNOTATION
from sextant._shared.kube.kinds.flows import FailedLookup, Flow, FlowReport, Outcome, Peer, peer_of
from sextant._shared.kube.kinds.projects import COMPOSE_PROJECT_ANNOTATION, PROJECT_LABEL, SERVICE_ANNOTATION
from sextant._tools.diagnosis.calls import calls_of
from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.log_reader import _tail, read_log, run_of
from sextant._tools.diagnosis.pods import containers
from sextant._tools.diagnosis.report import format_findings, format_missing_flows
from sextant._tools.diagnosis.snapshot import Unreadable
from tests.support.applications import init, obj, service
from tests.unit.diagnosis.test_diagnosis_of_causes import change
from tests.unit.diagnosis.test_diagnosis_of_compose_evidence import HOME, WEB, request
from tests.unit.diagnosis.test_diagnosis_of_compose_projects import DB, LOGIN, fails, project, serves
from tests.unit.diagnosis.test_diagnosis_of_managed_clusters import ago
from tests.unit.diagnosis.test_diagnosis_rules import NOW, api, app, crash, env, snapshot

ADDRESSES = {"db": "10.88.0.11", "api": "10.96.0.7"}
START = 299


def call(host, port, outcome="refused", age=1, count=40, is_over=False):
    name, peer = (host, Peer("shop", workload=host)) if host in ADDRESSES else ("", None)
    fields = (ADDRESSES.get(host, host), port, "TCP", Outcome(outcome), count, NOW - age, name, peer)
    return lambda source: Flow(source, *fields, is_current=outcome != "connected" and not is_over)


def lookup(name, age=1, count=40):
    return lambda source: FailedLookup(source, name, count, NOW - age)


def body(log):
    return "\n".join(f"{ago(age)} {line}" for age, line in log).encode()


def seen(state, *calls, log=(), marked=()):
    """Record all pods, with these calls and this log of ``web``."""
    pod = state.find(WEB)
    made = [one(peer_of(pod)) for one in calls]
    flows, lookups = (tuple(one for one in made if isinstance(one, kind)) for kind in (Flow, FailedLookup))
    state = replace(state, flows=FlowReport(flows, lookups, tuple(map(peer_of, state.all("Pod")))))
    web = containers(pod)[-1]
    tail = _tail(body(log), web, run_of(state, web), [body(marked)], previous=False)
    return replace(state, logs=[tail]) if log else state


def report(state):
    return "\n".join(format_findings(diagnose(state)))


@pytest.mark.parametrize(
    ("failed", "keys", "words"),
    [
        (call("db", 5434), {}, "web called db:5434 40 times and was refused | db listens on port 5432"),
        (call("db", 5433), {}, "5433 is the port that db publishes"),
        (call("127.0.0.1", 5432), {}, "its own container | Use db:5432"),
        (lookup("dbb"), {}, "looked up dbb 40 times | If db is meant"),
        (call("db", 5432, "dropped"), {"networks": ["back"]}, "shares no network"),
        (call("db", 5432), {"listens": [("127.0.0.1", 5432)], "ports": []}, "127.0.0.1 only"),
        (lookup("db"), {"code": 0, "stopped": True}, "db of shop: it is stopped"),
    ],
)
def test_a_silent_service(tmp_path, failed, keys, words):
    state = seen(project(tmp_path, web={}, db=DB | keys), failed)
    assert len(diagnose(state)) == 1
    assert [word for word in words.split(" | ") if word not in report(state)] == []


OLD_LIBPQ = ("Error: Connection refused", '\tIs the server running on host "localhost" (::1) and accepting')


@pytest.mark.parametrize(
    ("web", "failed", "cause"),
    [
        ({"command": "sh -c 'until nc -z db 5433; do sleep 1; done'"}, call("db", 5433), "db:5433, but"),
        ({"log": ["Waiting for postgres..."], "environment": {"SQL_HOST": "pg"}}, lookup("pg"), "pg, but no service"),
        (fails(*OLD_LIBPQ), call("::1", 5432, age=START, count=1), "localhost:5432, which"),
    ],
)
def test_a_call_that_the_log_does_not_spell_out(tmp_path, web, failed, cause):
    assert cause in diagnose(seen(project(tmp_path, web=web, db=DB), failed))[0].cause


@pytest.mark.parametrize(
    ("failed", "rule"),
    [(call("api", 81), "client-port"), (call("::1", 8080), "client-address"), (lookup("apii"), "host-name")],
)
def test_a_silent_pod(failed, rule):
    assert [(one.rule, one.compose_rule) for one in diagnose(seen(snapshot(app(), api()), failed))] == [(rule, "")]


@pytest.mark.parametrize(
    ("client", "calls", "cause"),
    [
        (app(pod={"dnsPolicy": "None"}, log=["wget: bad address 'api'"]), [call("127.0.0.1", 53)], "dnsPolicy None"),
        (app(state="waits", pod=init("until nc -z mydb 5432; do sleep 5; done")), [], "no Service mydb"),
        (app(script="wget http://api", env=env(http_proxy="127.0.0.1:3128")), [call("127.0.0.1", 3128)], "NO_PROXY"),
    ],
)
def test_a_call_that_never_reaches_the_name_server(client, calls, cause):
    [root] = [one for one in diagnose(seen(snapshot(client, api()), *calls)) if not one.caused_by]
    assert cause in root.cause


REFUSALS = [(age, "ERROR connect ECONNREFUSED db:5432") for age in (9, 6, 3)]
MISSPELT = [(20, "Error: getaddrinfo ENOTFOUND dbb"), (20, request("GET /", 500))]
HEALTHY = {
    "retries that have just succeeded": ([call("db", 5432, age=3, is_over=True)], REFUSALS),
    "IPv6, then IPv4": ([call("::1", 5432), call("127.0.0.1", 5432, "connected")], ()),
    "telemetry": ([lookup("otel-collector"), lookup("updates.example.com"), call("127.0.0.1", 4317)], ()),
    "logged telemetry": (
        [lookup("jaeger")],
        [(age, "ERROR exporting spans: jaeger: no such host") for age in (9, 6, 3)],
    ),
    "one look at the start": ([lookup("metadata", START, 1), call("127.0.0.1", 5432, age=START, count=1)], ()),
    "an optional cache": ([lookup("cache")], [(1, "WARN getaddrinfo ENOTFOUND cache"), *[(1, HOME)] * 3]),
    "a name that was corrected": ([lookup("dbb", 20, 1), call("db", 5432, "connected")], MISSPELT),
    "one request after a correction": ([lookup("dbb", 20, 1)], [*MISSPELT, (1, HOME)]),
}


@pytest.mark.parametrize("name", HEALTHY)
def test_a_healthy_program_gets_no_error_and_no_note(tmp_path, name):
    calls, log = HEALTHY[name]
    web = serves(80, environment={"URL": "postgres://u:a@b@db:5432/x", "QUEUE_SERVER": "job_queue"})
    state = seen(project(tmp_path, web=web, db=DB), *calls, log=log)
    assert (report(state), notes(state)) == ("", [])


def test_a_failed_call_does_not_explain_another_error(tmp_path):
    state = seen(project(tmp_path, web=fails("TypeError: x is null"), db=DB), lookup("dbb", START))
    assert [one.rule for one in diagnose(state)] == ["crash"]


@pytest.mark.parametrize("log", [[], [(1, "[error] 7#7: website could not be resolved (3: Host not found)")] * 3])
def test_a_name_of_another_project(tmp_path, log):
    names = {SERVICE_ANNOTATION: "website", COMPOSE_PROJECT_ANNOTATION: "blog"}
    other = obj("Service", "website", metadata={"namespace": "blog", "annotations": names}, spec={})
    text = report(seen(project(tmp_path, web={}, extra=[other]), lookup("website"), log=log))
    assert "a service of the project blog, which is on none of its networks" in text
    assert "127.0.0.11" not in text


PROXIED = {"API_URL": "http://api:80", "http_proxy": "http://me:pw@192.0.2.9:3128"}


@pytest.mark.parametrize(
    ("variables", "direct", "log", "is_diverted"),
    [
        ({}, [], [], True),
        ({}, [], [(age, "ERROR the answer is no JSON") for age in (9, 6, 3)], True),
        ({"NO_PROXY": "localhost, api"}, [], [], False),
        ({}, [call("api", 80, "connected")], [], False),
        ({}, [], [(1, HOME)] * 3, False),
    ],
)
def test_a_proxy_that_accepts_the_requests_for_a_service(tmp_path, variables, direct, log, is_diverted):
    state = project(tmp_path, web={"environment": PROXIED | variables}, api=serves(80, expose=["80"]))
    text = report(seen(state, call("192.0.2.9", 3128, "connected"), *direct, log=log))
    assert ("its requests to api go to the proxy 192.0.2.9" in text, bool(text)) == (is_diverted, is_diverted)


def test_lookups_from_before_a_restart_of_the_node_are_taken_from_the_log(tmp_path):
    state = seen(project(tmp_path, web=fails("Error: getaddrinfo ENOTFOUND dbb"), db=DB))
    state = replace(state, flows=structs.replace(state.flows, late=state.flows.recorded))
    assert "it connects to dbb" in report(state)
    assert "restarted" in next(format_missing_flows(state))
    assert not list(format_missing_flows(replace(state, objects={})))


def test_flows_that_cannot_be_read_are_not_called_absent():
    state = replace(snapshot(app()), unreadable=[Unreadable("flows", "", "timed out")])
    assert "could not be read" in next(format_missing_flows(state))


@pytest.mark.parametrize(
    ("outcome", "direction", "words"),
    [("dropped", "Egress", "of its own drops"), ("dropped", "Ingress", "of the server drops"), ("refused", "", "")],
)
def test_a_call_to_a_pods_address_is_blamed_on_the_policy_that_dropped_it(outcome, direction, words):
    def failed(source):
        return structs.replace(call("db", 5432, outcome)(source), name="", dropped_at=direction)

    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [{"podSelector": {}}]}]}
    findings = diagnose(seen(snapshot(app(), obj("NetworkPolicy", "near", spec=spec)), failed))
    assert [words in one.cause for one in findings if one.rule == "network-policy"] == [True] * bool(words)


def test_a_closed_port_is_put_down_to_a_low_cpu_limit():
    server = app(resources={"limits": {"cpu": "20m"}}, ports=[{"containerPort": 8080}])
    state = replace(snapshot(server, service("web")), ports={(WEB, 8080): "closed"})
    assert "has not opened its port 8080 yet: its CPU limit of 20m" in report(state)


def test_a_container_of_the_same_pod_has_no_name():
    state = seen(snapshot(app(ports=[{"containerPort": 8080}]), service("web")), lookup("store"))
    state.find(WEB)["spec"]["containers"].append({"name": "store", "ports": [{"containerPort": 5432}]})
    state = replace(state, ports={(WEB, 8080): "closed"}, sockets={WEB: [("0.0.0.0", 5432)]})
    assert [one.next_step for one in diagnose(state) if not one.caused_by] == ["Connect to localhost instead."]


def test_a_file_of_a_config_map_is_sought_at_another_path():
    volumes = [{"name": "settings", "configMap": {"name": "settings"}}]
    mounts = [{"name": "settings", "mountPath": "/usr/local/etc"}]
    failing = crash("can't open /usr/loca/etc/a.conf: No such file", pod={"volumes": volumes}, volumeMounts=mounts)
    text = report(snapshot(failing, obj("ConfigMap", "settings", data={"a.conf": ""})))
    assert "configmap/settings puts that file at /usr/local/etc/a.conf" in text


def test_an_error_about_permissions_shows_what_fs_group_does():
    pod = {"volumes": [{"name": "data", "emptyDir": {}}], "securityContext": {"fsGroup": 1001}}
    failing = crash(
        "FATAL: /data/a has invalid permissions", pod=pod, volumeMounts=[{"name": "data", "mountPath": "/data"}]
    )
    assert "fsGroup makes group-writable" in report(snapshot(failing))


def test_an_address_in_an_error_gets_its_services_name(tmp_path):
    log = [(age, "ERROR request from 10.88.0.11 lacks a key") for age in (9, 6, 3)]
    assert "10.88.0.11 is the address of api" in report(seen(project(tmp_path, web={}, api={}), log=log))


@pytest.mark.parametrize(
    ("old", "new", "shown"),
    [
        ("a", "b", "a -> b"),
        ('[{"target":80,"published":"81"}]', '[{"target":82,"published":"81"}]', '["81:80"] -> ["81:82"]'),
        ('[{"target":80}]', '[{"target":80,"mode":"host"}]', '[{"target":80}] -> [{"target":80,"mode":"host"}]'),
    ],
)
def test_an_edited_definition_is_noted_once_and_in_composes_words(tmp_path, old, new, shown):
    edit = change("update", "ConfigMap", "sextant-service.web", FieldChange("data.ports", "replace", old, new))
    derived = change("update", "Service", "web", FieldChange("spec.ports[tcp-80].port", "add", None, 80))
    state = project(tmp_path, web={}, extra=[obj("ConfigMap", edit.name)])
    [note] = notes(replace(state, changes=[edit, structs.replace(derived, manager="sextant-dev")]))
    assert [one.text.splitlines()[1:] for one in note.evidence] == [[f"~ ports: {shown}"]]


def test_a_cluster_without_flows_says_so_only_if_a_program_in_question_fails(tmp_path):
    assert not list(format_missing_flows(snapshot(app())))
    state = project(tmp_path, web=fails("Error: getaddrinfo ENOTFOUND dbb"), db=DB)
    for target in (None, WEB):
        assert ["no flows" in line for line in format_missing_flows(state, target)] == [True]
    assert not list(format_missing_flows(state, ObjectRef("Thing", "shop", "a")))
    assert not list(format_missing_flows(seen(state)))


FILLER = [(START, f"option {'abcdefgh'[n % 8]}{'ijklmnop'[n // 8]} sets a timeout") for n in range(60)]


@pytest.mark.parametrize("restart", ["no", "always"])
def test_an_error_before_the_usage_is_the_headline(tmp_path, restart):
    state = project(tmp_path, web={"code": 0, "command": "serve --colour", "restart": restart})
    [finding] = diagnose(seen(state, log=[(START, "flag provided but not defined: -colour"), *FILLER]))
    assert finding.cause.endswith("not defined: -colour")
    assert "foreground" not in finding.next_step


@pytest.mark.parametrize("is_marked", [True, False])
def test_the_deciding_line_needs_no_known_word_and_gets_no_advice(is_marked):
    line = (START, "Modus passt nicht" if is_marked else "Modus turbo passt nicht")
    state = snapshot(crash(env=env(MODE="turbo")))
    text = report(seen(state, log=[*FILLER[:10], line, *FILLER[10:]], marked=[line] * is_marked))
    assert line[1] in text
    assert text.count("\n") < 22
    assert "No rule knows more" in text


@pytest.mark.parametrize(("error", "rule"), [("cannot open /dev/dri/card0", "compose-left-out"), ("Error: x", "")])
def test_what_up_has_left_out(tmp_path, error, rule):
    state = project(tmp_path, web=fails(error))
    dropped = [{"key": "devices", "value": "/dev/dri", "reason": "this machine lacks the device"}]
    state.get("Service", "shop", "web")["metadata"]["annotations"][DROPPED_ANNOTATION] = json.dumps(dropped)
    assert diagnose(state)[0].compose_rule == rule
    assert "this machine lacks the device" in report(state)


@pytest.mark.parametrize("files", [["/run/httpd.pid"], []])
def test_a_pid_file_that_the_error_does_not_name(tmp_path, files):
    state = project(tmp_path, web={"code": 0, "log": ["httpd (pid 1) already running"]})
    assert ("httpd.pid is left from an earlier run" in report(replace(state, leftovers={WEB: files}))) == bool(files)


@pytest.mark.parametrize("error", ["already exists", "does not exist"])
def test_a_migration_on_a_half_made_schema(tmp_path, error):
    claim = obj("PersistentVolumeClaim", "data", spec={}, status={"phase": "Bound"})
    state = project(tmp_path, migrate=fails(f'ERROR: relation "users" {error}'), db=DB)
    [volume] = state.find(ObjectRef("Pod", "shop", "db-0"))["spec"]["volumes"]
    claim["metadata"]["name"] = volume["persistentVolumeClaim"]["claimName"]
    text = report(project(tmp_path, migrate=fails(f'ERROR: relation "users" {error}'), db=DB, extra=[claim]))
    assert ("an earlier run" in text, "down -v" in text, "Run the migrations" in text) == (True, True, False)


@pytest.mark.parametrize("variables", [{}, {"PGDATA": "/var/lib/postgresql/18/docker"}])
def test_a_volume_inside_the_images_own_keeps_the_data(tmp_path, variables):
    volumes = ["data:/var/lib/postgresql/18/docker", "/var/lib/postgresql"]
    assert (
        notes(project(tmp_path, db=DB | {"image": "postgres:18", "volumes": volumes, "environment": variables})) == []
    )


@pytest.mark.parametrize("image", ["postgres:17", "pgvector/pgvector:pg17", "timescale/timescaledb", "postgis/postgis"])
def test_all_rules_know_the_same_images(tmp_path, image):
    misplaced = DB | {"image": image, "volumes": ["data:/var/lib/postgres"]}
    assert [note.rule for note in notes(project(tmp_path, db=misplaced))] == ["compose-database"]
    state = project(tmp_path, web=fails(LOGIN, environment={"DB_PASSWORD": "other"}), db=DB | {"image": image})
    assert "differs from POSTGRES_PASSWORD" in report(state)


def test_what_is_known_of_databases_serves_any_pod():
    server = app("db", image="pgvector/pgvector", env=env(POSTGRES_USER="app", POSTGRES_PASSWORD="first"))
    finding = diagnose(snapshot(crash(LOGIN, env=env(DB_PASSWORD="second")), server))[0]
    assert (finding.rule, "differs from POSTGRES_PASSWORD" in finding.cause) == ("crash", True)
    assert "deployment/db" in finding.next_step


@pytest.mark.parametrize("name", ["istio-proxy", "shipper"])
def test_a_silent_sidecar_does_not_suffer_from_an_optional_call(name):
    state = seen(snapshot(app()), lookup("cache"), log=[(1, HOME)] * 3)
    pod = state.find(WEB)
    pod["spec"]["containers"].append({"name": name})
    pod["status"]["containerStatuses"].append(pod["status"]["containerStatuses"][0] | {"name": name})
    assert report(state) == ""


@pytest.mark.parametrize(
    "keys",
    [
        {"securityContext": {"capabilities": {"add": ["NET_ADMIN"]}}},
        {"metadata": {"annotations": {"ambient.istio.io/redirection": "enabled"}}},
    ],
)
@pytest.mark.parametrize(("port", "words"), [(80, "keeps logging"), (81, "has no port 81")])
def test_a_connection_that_a_proxy_may_have_accepted_is_no_success(keys, port, words):
    log = [(age, f"ERROR http://api:{port}: connection refused") for age in (5, 3, 1)]
    calls = call("api", port, is_over=True), call("api", port, "connected")
    assert words in report(seen(snapshot(app(**keys), api()), *calls, log=log))


@pytest.mark.parametrize(("log", "rules"), [([], []), ([(1, request("GET /", 500))] * 3, ["logged-error"])])
def test_a_second_address_neither_makes_a_finding_nor_hides_one(tmp_path, log, rules):
    def first(source):
        return structs.replace(call("db", 5432)(source), address="10.88.0.99")

    state = project(tmp_path, web=serves(80, environment={"DB_HOST": "db"}), db=DB)
    state = seen(state, first, call("db", 5432, "connected", age=1.004), log=log)
    assert [one.rule for one in diagnose(state)] == rules
    assert not any(one.flow for one in calls_of(state, state.find(WEB)))


def test_of_very_many_failed_lookups_few_are_weighed_and_the_configured_one_first():
    names = [lookup(f"host{number}") for number in range(1000)]
    state = seen(snapshot(app(env=env(API_HOST="apii")), api()), *names, lookup("apii", count=3))
    assert len(calls_of(state, state.find(WEB))) == 50
    assert "connects to apii" in report(state)


async def test_a_log_is_kept_if_its_filtered_copies_time_out():
    async def answer(_method, _path, query, **_):
        if "onlyNew" in dict(query):
            raise TimeoutError
        return SimpleNamespace(body=body([(1, "no licence")]))

    state = seen(snapshot(crash()))
    tail = await read_log(SimpleNamespace(request=answer), state, containers(state.find(WEB))[0])
    assert tail.deciding == ("no licence",)


@pytest.mark.parametrize("is_compose", [True, False])
def test_a_url_is_followed_to_a_port_that_the_engine_publishes(is_compose):
    def published(**keys):
        port = {"address": "127.0.0.1", "published": 18015, "target": 80, "protocol": "tcp"}
        annotations = {STATE_ANNOTATION: json.dumps({"name": "web", "status": "running", "ports": [port]})}
        labels = {"app.kubernetes.io/name": "web"} | ({PROJECT_LABEL: "shop"} if is_compose else {})
        owners = [{"apiVersion": "v1", "kind": "Service", "name": "web", "controller": True}] * is_compose
        _, pod, log = app(metadata={"annotations": annotations, "labels": labels, "ownerReferences": owners}, **keys)
        own = {"labels": labels, "annotations": {SERVICE_ANNOTATION: "web"}}
        front = obj("Service", "web", metadata=own, spec={"clusterIP": "None", "selector": labels})
        return snapshot(pod, log, [front] * is_compose)

    assert diagnose(published(), "http://127.0.0.1:18015/") == []
    [crashed] = diagnose(published(state="crashed"), "http://localhost:18015/")
    assert (crashed.service, crashed.rule) == ("web", "crash")
    [wrong] = diagnose(published(), "http://localhost:18016/")
    assert wrong.evidence[0].text == "published: 18015 (web)"
