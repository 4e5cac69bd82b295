"""Pairs of cases that look alike: noise beside trouble, and a bystander beside the cause."""

from dataclasses import replace

import pytest

from sextant._shared.kube.kinds.changes import FieldChange
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.network_errors import NETWORK_FAILURE
from sextant._tools.diagnosis.signatures import key_line
from tests.support.applications import ingress, job, obj, probe, service
from tests.unit.diagnosis.test_diagnosis_of_causes import WEB, change, notes_of, unready
from tests.unit.diagnosis.test_diagnosis_of_running_applications import (
    PROBES,
    REFUSED,
    SERVED,
    access,
    every,
    nginx,
    running,
    text_of,
    thrice,
)
from tests.unit.diagnosis.test_diagnosis_rules import FROM_SETTINGS, api, app, crash, env, settings, snapshot

FRAME = "\n    at run (/app/index.js:9:3)"
BUG = f"TypeError: cart is undefined{FRAME}\n{access('/cart', 500)}"
TCP_PROBE = {"readinessProbe": {"tcpSocket": {"port": 8080}}}
UNTRUSTED = "Forbidden (Origin checking failed - https://a.test does not match any trusted origins.): /login"
LOGIN = '[7] FATAL:  password authentication failed for user "admin"'
DATABASE = [*running(every(20, LOGIN), name="db"), service("db")]
NO_CACHE = [(1, "WARN getaddrinfo ENOTFOUND cache")]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("dial tcp 10.96.0.7:80: i/o timeout", True),
        ("read timeout: upstream is slow", True),
        ("waiting for db", True),
        ("server returned error: HTTP/1.1 403 Forbidden", True),
        ("database is not ready", True),
        (access("/", 502), True),
        ('{"status":503}', True),
        ("at main.go:503", False),
        ("timeout=30s, idle timeout: 60", False),
        ("waiting for new jobs", False),
        ("FileNotFoundError: a.png", False),
        ("reconnect interval is 5", False),
        ("07:58:01.503 took 502 ms", False),
        (access("/admin", 403), False),
    ],
)
def test_words_of_a_failed_connection(line, expected):
    assert bool(NETWORK_FAILURE.search(line)) == expected


@pytest.mark.parametrize(
    ("log", "expected", "signature"),
    [
        ("WARN no .env: no such file\nstarting\nbye", "", None),
        ("WARN db: connection refused\ngiving up", "WARN db", "network"),
        ("ERROR bad schema\nINFO closing failed sessions\nINFO down", "ERROR bad", None),
        ('npm error Missing script: "a"\nnpm error A complete log of this run is in x', "npm error Missing", None),
        ("panic: nil map\n[signal SIGSEGV: code=0x1 failed]", "panic", None),
        ("OSError: [Errno 22] Invalid argument", "OSError", None),
        ("ERROR: could not obtain lock on row", "ERROR", None),
        ("ImportError: cannot import name 'a' from 'b'", "ImportError", "version"),
        ("login refused: user 'guest' can only connect via localhost", "login", "guest"),
        ("TimeoutError: QueuePool limit of size 5 reached, connection timed out", "TimeoutError", "pool"),
    ],
)
def test_the_line_that_explains_a_crash(log, expected, signature):
    line, known = key_line(log.split("\n"))
    assert (line[: len(expected) or None], known and known.name) == (expected, signature)


HARMLESS = {
    "counters": running(every(10, "ok=120 failed=2\n0 rejected, refused=0\nerror rate 0.1\nrendered error.html")),
    "users' logins": running(every(15, "ERROR login failed for user {n}: invalid password")),
    "bad input": running(every(9, "ERROR validation failed: no email"), every(10, "INFO order {n} paid")),
    "a bad body": running(thrice("SyntaxError: bad JSON\n    at parse (/app/node_modules/body-parser/json.js:9:3)")),
    "one in twenty": running(every(2, "INFO resized {n}.png"), every(40, f"Error: no image{FRAME}")),
    "a retry": running(every(15, "ERROR fetch failed\nINFO retrying"), every(15, "INFO synced 20 items", 101)),
    "a new connection": running(every(60, "ERROR stream connection lost\nINFO reconnected")),
    "a probe's hang-up": running(every(10, f"Error: read ECONNRESET{FRAME}"), **TCP_PROBE),
    "housekeeping": running(every(30, "ERROR:  canceling autovacuum task")),
    "an outage": running(every(1, REFUSED, 255, 270), every(3, access("/", 200), 272)),
    "a handled duplicate": running(every(9, "ERROR duplicate key value violates unique constraint")),
    "past logins": running(thrice(LOGIN, 150)),
    "a stranger's logins": [*DATABASE, *running(SERVED, env=env(DB_HOST="db", DB_USER="shop"))],
    "a few large uploads": running(every(3, access("/up", 200)), every(20, access("/up", 413))),
    "odd paths": running(PROBES, [(200 + n, access(f"/{path}", 404)) for n, path in enumerate("abc")]),
    "one old 500": running([(60, BUG)], every(2, access("/", 200))),
    "an optional server": running(NO_CACHE, SERVED, env=env(CACHE_HOST="cache")),
    "its telemetry": running(every(9, "cannot export spans: lookup otel: no such host"), SERVED),
    "an edit": [settings(A="b"), *running(thrice(REFUSED, 0), [(5, "connected")], envFrom=FROM_SETTINGS)],
    "an edit and a client that leaves": [
        settings(A="b"),
        *running(every(20, "could not receive data from client: reset by peer"), SERVED, envFrom=FROM_SETTINGS),
    ],
    "its own URL": [service(), *running(SERVED, env=env(BASE_URL="http://web:8080"))],
    "a left-over Service": [service(), service("legacy"), *running(SERVED)],
}
CAUSES = {
    "validation failed": running(every(3, "INFO received message {n}\nERROR validation failed for message {n}")),
    "invalid credentials": running(every(9, "ERROR payment API login failed: invalid credentials"), SERVED),
    "password authentication": running(every(10, 'ERROR password authentication failed for user "a"'), **TCP_PROBE),
    "unknown codec": running(
        every(2, '"GET /status HTTP/1.1" 200'), every(10, "ERROR unknown codec"), readinessProbe=probe("/status")
    ),
    "Run the migrations": running(every(5, "ERROR no such table: a"), every(1, access("/a.css", 200)), SERVED),
    "publish failed": running(every(5, "ERROR publish failed, retrying\nINFO queue depth {n}")),
    "static files": running(SERVED, every(20, f"{access('/a.css', 404)}\n{access('/a.js', 404)}")),
    "no work since": running([(1, "ERROR cannot connect: authentication failed"), (2, "listening on 8080")]),
    "web logged: ERROR authentication failed": running(
        [(1, "ERROR authentication failed"), (2, "listening on 8080")], thrice(BUG)
    ),
    'user "admin"': [*DATABASE, *running(SERVED, env=env(DB_HOST="db", DB_USER="admin"))],
    "ok=0": running(every(10, "batch done: ok=0 failed=50")),
    "in a loop": running([(250 + n / 50, access("/", 301)) for n in range(20)]),
    "allowed hosts or trusted origins": running(SERVED, every(20, f"{UNTRUSTED}\n{access('/login', 403)}", 101)),
    "WORKER TIMEOUT": running(every(40, "[CRITICAL] WORKER TIMEOUT\n[ERROR] Worker (pid:{n}) was sent SIGKILL!")),
    "passes the prefix /api on": [
        *running(thrice(access("/api/items", 404))),
        service(),
        ingress(rules=[{"http": {"paths": [{"path": "/api", "backend": {"service": {"name": "web"}}}]}}]),
    ],
    "also matches other workloads": [
        service(),
        *running(SERVED),
        *running(thrice(access("/", 404)), name="admin", metadata={"labels": {"app": "web"}}),
    ],
    "API_NAME names it": [*api(), *running(thrice("Error: ECONNREFUSED 127.0.0.1:80"), env=env(API_NAME="api"))],
    "${PASSWORD} in variable": running(thrice(BUG), env=env(DSN="user:${PASSWORD}")),
    "a Service named caches": [service("caches"), *app("caches"), *running(NO_CACHE, SERVED, env=env(A_HOST="cache"))],
    "resolved a name only once": [
        *api(),
        *running(thrice(nginx('upstream timed out, upstream: "http://10.96.0.9:80/"', "/", 504))),
    ],
}


@pytest.mark.parametrize("name", HARMLESS)
def test_no_finding_without_present_harm(name):
    assert text_of(diagnose(snapshot(HARMLESS[name]))) == ""


@pytest.mark.parametrize("expected", CAUSES)
def test_the_first_paragraph_has_the_cause(expected):
    assert expected in text_of(diagnose(snapshot(CAUSES[expected]))[:1])


@pytest.mark.parametrize(
    ("parts", "roots"),
    [
        (crash("timeout=5", "KeyError: 'MODE'", env=env(JAEGER_HOST="jaeger")), ["crash"]),
        ([*api(), *crash("KeyError: 'MODE'", env=env(API_URL="http://api:9090"))], ["crash", "client-port"]),
        (crash("lookup db: no such host", env=env(DB_HOST="db", JAEGER_HOST="jaeger")), ["host-name"]),
        (crash("Error: ECONNREFUSED 192.0.2.1:80", env=env(MAIL_HOST="mail")), ["crash"]),
        (crash("Error: the database is not ready", env=env(DB_HOST="db")), ["host-name"]),
        ([settings(A="b"), *running([(1, "timeout=5")], thrice(BUG), envFrom=FROM_SETTINGS)], ["logged-error"]),
    ],
)
def test_a_bystander_is_not_the_cause(parts, roots):
    assert [finding.rule for finding in diagnose(snapshot(parts)) if not finding.caused_by] == roots


@pytest.mark.parametrize(("host", "is_symptom"), [("api", True), ("pay.example.com", False)])
def test_a_server_explains_only_the_errors_that_may_be_about_it(host, is_symptom):
    client = running(thrice(f"ERROR http://{host}/ timed out"), env=env(API_URL="http://api"))
    findings = diagnose(snapshot(client, running(every(9, "ERROR queue is stuck"), name="api"), service("api")))
    assert any(finding.caused_by for finding in findings) == is_symptom


@pytest.mark.parametrize(("restarts", "started", "count"), [(1, "58:00", 0), (1, "59:30", 1), (2, "58:00", 1)])
def test_an_only_restart_is_over_after_a_minute(restarts, started, count):
    parts, now = app(), {"running": {"startedAt": f"2027-01-15T07:{started}Z"}}
    ended = {"exitCode": 1, "startedAt": "2027-01-15T07:00:00Z", "finishedAt": "2027-01-15T07:57:59Z"}
    parts[1]["status"]["containerStatuses"][0] |= {"restartCount": restarts, "state": now}
    parts[1]["status"]["containerStatuses"][0]["lastState"] = {"terminated": ended}
    assert len(diagnose(snapshot(parts))) == count
    assert count or "ended with code 1" in notes_of(snapshot(parts))


@pytest.mark.parametrize(("state", "count"), [("ready", 0), ("crashed", 1)])
def test_a_jobs_failed_pod_does_not_count_while_its_retry_runs(state, count):
    owner = {"ownerReferences": [{"kind": "Job", "name": "task", "controller": True}]}
    failed, retry = (app("task", state=one, metadata=owner)[1] for one in ("crashed", state))
    failed["status"]["phase"], retry["metadata"]["name"] = "Failed", "task-1"
    assert len(diagnose(snapshot(job("") | {"status": {"failed": 1}}, failed, retry))) == count


@pytest.mark.parametrize(("path", "count"), [("data.MODE", 1), ("data.OTHER", 0), ("metadata.labels.team", 0)])
def test_an_edit_of_another_key_leaves_a_pod_current(path, count):
    uses = [{"name": "MODE", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "MODE"}}}]
    edit = change("update", "ConfigMap", "settings", FieldChange(path, "replace", "a", "b"))
    assert len(diagnose(replace(snapshot(settings(MODE="b"), app(env=uses)), changes=[edit]), WEB)) == count


def test_a_failing_probe_names_the_error_that_comes_with_it():
    rejected = every(5, f"Invalid HTTP_HOST header: add it to ALLOWED_HOSTS\n{access('/ready', 400)}")
    state = unready("statuscode: 400")
    state = replace(state, logs=running(rejected, readinessProbe=probe("/ready"))[-1:])
    (finding,) = diagnose(state)
    assert ("keeps logging: Invalid HTTP_HOST" in finding.cause, "allowed hosts" in finding.next_step) == (True, True)


def test_files_that_a_server_skips_and_split_data_are_noted():
    mount = {"name": "sites", "mountPath": "/etc/nginx/conf.d"}
    parts = app(pod={"volumes": [{"name": "sites", "configMap": {"name": "sites"}}]}, volumeMounts=[mount])
    assert "only *.conf files" in notes_of(snapshot(parts, obj("ConfigMap", "sites", data={"shop": ""})))
    assert notes_of(snapshot(parts, obj("ConfigMap", "sites", data={"shop.conf": ""}))) == ""
    database = app(image="postgres:16", command=[], env=[*env(A="1"), *env(A="2")])
    database[0]["status"]["readyReplicas"] = 2
    text = notes_of(snapshot(database))
    assert ("do not share their data" in text, "A is set twice" in text) == (True, True)


def test_the_name_of_an_error_log_is_no_error():
    cause = "ModuleNotFoundError: No module named 'uvloop'"
    for line in ('{"workers": 2, "errorlog": "-"}', "error_log = /var/log/error.log"):
        assert key_line([cause, line])[0] == cause
