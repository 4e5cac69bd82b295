"""What a workload is seen to do goes before the words of its errors, and advice begins with the part at fault."""

import json

import pytest

from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import ObjectRef
from tests.support.applications import FORBIDDEN, RBAC, obj, policy, service, workload
from tests.unit.diagnosis.test_diagnosis_of_causes import WEB, notes_of
from tests.unit.diagnosis.test_diagnosis_of_running_applications import (
    PROBES,
    SERVED,
    access,
    every,
    nginx,
    running,
    text_of,
    thrice,
)
from tests.unit.diagnosis.test_diagnosis_rules import api, crash, env, snapshot

FRAME = "\n    at run (/app/index.js:9:3)"
WAIT = f"[ioredis] Unhandled error event: Error: connect ECONNREFUSED 10.96.0.7:6379{FRAME}"
UNKNOWN = f"FluxError: capacitor misaligned{FRAME}"
WRONG_HOST = f"ERROR Invalid HTTP_HOST header: '10.96.0.7'{FRAME}\n{access('/', 400)}"
NOT_FOUND = nginx('open() "/srv/a" failed (2: No such file or directory), client: 10.0.0.1', "/a", 404)
IDLE = [workload("old", spec={"replicas": 0}) | {"status": {"observedGeneration": 1}}, service("old")]
BAD_PORT = "RangeError [ERR_SOCKET_BAD_PORT]: options.port should be >= 0. Received type number (NaN)."


@pytest.mark.parametrize(
    "log",
    [
        [every(2, WAIT, 230, 270), every(2, access("/a", 200), 280)],
        [every(2, WAIT, 30, 100)],
        [every(15, WRONG_HOST), every(2, access("/healthz", 200))],
        [every(5, UNKNOWN), SERVED],
        [every(10, "ERROR connect ECONNREFUSED 127.0.0.1:8126"), every(3, access("/", 200))],
        [every(9, UNKNOWN), every(3, "processed job {n}")],
        [every(2, "ERROR capacitor misaligned", 100, 140)],
        [every(2, "ERROR no such table: a", 200, 260), every(9, access("/", 200), 262)],
    ],
)
def test_an_error_is_a_note_if_it_has_stopped_or_work_succeeds_beside_it(log):
    assert "container web logged this" in notes_of(snapshot(running(*log)), WEB)


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ([every(2, WAIT, 0)], "keeps logging"),
        ([every(5, f"ERROR connect ECONNREFUSED 127.0.0.1:5432\n{access('/', 200)}")], "keeps logging"),
        ([every(15, WRONG_HOST), PROBES], "keeps logging"),
        ([every(5, UNKNOWN), every(5, access("/", 200), 100, 150)], "keeps logging"),
        ([every(5, UNKNOWN), every(5, "processed job {n}", 102)], "keeps logging"),
        ([every(5, f"{UNKNOWN}\n{access('/a', 500)}"), every(1, access("/", 200))], "GET /a with 500"),
        ([every(2, "ERROR no such table: a", 100, 140)], "no work since"),
    ],
)
def test_an_error_is_a_finding_if_work_fails_or_is_missing(log, expected):
    assert expected in diagnose(snapshot(running(*log)))[0].cause


def test_words_of_failure_in_quoted_data_are_no_error():
    assert notes_of(snapshot(running(every(5, 'indexed "Fatal Attraction" id={n}')))) == ""


@pytest.mark.parametrize(
    ("parts", "target", "expected"),
    [
        (running(PROBES, thrice(access("/api/items", 404))), WEB, "GET /api/items with 404"),
        ([service(), *running(every(9, NOT_FOUND.split("\n")[0]))], "http://web.shop.svc/a", "GET /a with 404"),
        ([*IDLE, *running(SERVED, env=env(A_URL="http://old"))], ObjectRef("Service", "shop", "old"), "scaled to 0"),
        ([*api(), *running(SERVED, env=env(A_URL="http://api:9090"))], WEB, "no port 9090"),
        ([service(), *running(SERVED), policy("web")], ObjectRef("Service", "shop", "web"), "lets no existing pod"),
    ],
)
def test_a_fault_without_harm_is_a_note_until_it_is_asked_about(parts, target, expected):
    assert expected in notes_of(snapshot(parts))
    assert expected in diagnose(snapshot(parts), target)[0].cause


@pytest.mark.parametrize("line", [FORBIDDEN, json.dumps({"message": FORBIDDEN})])
def test_a_denial_in_a_namespace_needs_only_a_role(line):
    finding = diagnose(snapshot(crash(line)))[0]
    assert (finding.cause.endswith("in namespace rbac"), "Cluster" in finding.next_step) == (True, False)


@pytest.mark.parametrize("encode", [str, json.dumps])
@pytest.mark.parametrize(("granted", "is_denied"), [("app", False), ("other", True)])
def test_a_grant_by_name_allows_that_object_alone(encode, granted, is_denied):
    line = 'secrets "app" is forbidden: User "system:serviceaccount:shop:default" cannot get resource "secrets" in API '
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": [granted]}
    binding = {"roleRef": {"kind": "Role", "name": "r"}, "subjects": [{"kind": "ServiceAccount", "name": "default"}]}
    grant = [obj("Role", "r", RBAC, rules=[rule]), obj("RoleBinding", "r", RBAC, **binding)]
    findings = diagnose(snapshot(*grant, crash(encode(line + 'group "" in the namespace "shop"'))))
    assert ("RBAC does not allow" in text_of(findings)) == is_denied


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("certificate verify failed: Hostname mismatch, certificate is not valid for 'a'", "Issue the server's"),
        ("x509: certificate has expired or is not yet valid", "Renew"),
        ("x509: certificate signed by unknown authority", "Give the client the server's CA"),
        ("MongoServerError: not authorized on shop to execute command { find: 1 }", "Grant that right"),
    ],
)
def test_advice_begins_with_the_part_at_fault(error, expected):
    assert diagnose(snapshot(crash(error)))[0].next_step.startswith(f"Probably: {expected}")


@pytest.mark.parametrize(
    ("spec", "is_named"),
    [({}, True), ({"env": env(WEB_PORT="x")}, False), ({"pod": {"enableServiceLinks": False}}, False)],
)
def test_an_invalid_port_is_traced_to_the_variable_of_the_programs_service(spec, is_named):
    text = text_of(diagnose(snapshot(service(clusterIP="10.96.0.7"), crash(BAD_PORT, **spec))))
    assert ("sets WEB_PORT to tcp://10.96.0.7" in text, "enableServiceLinks" in text) == (is_named, is_named)


@pytest.mark.parametrize("mounts", [[], [{"name": "media", "mountPath": "/srv"}]])
def test_a_missing_file_may_be_in_the_pods_other_container(mounts):
    parts = running(SERVED, thrice(NOT_FOUND), volumeMounts=mounts)
    parts[1]["spec"]["containers"].append({"name": "app", "volumeMounts": mounts})
    (finding,) = diagnose(snapshot(parts, service()), "http://web.shop.svc/a")
    assert ("mount one volume in both" in finding.next_step) == (not mounts)


@pytest.mark.parametrize(
    ("option", "is_named"),
    [("-XX:-UseContainerSupport", True), ("-Xmx1g", True), ("-Xmx128m", False), ("--max-old-space-size=512", True)],
)
def test_an_oom_kill_names_a_heap_that_does_not_fit(option, is_named):
    parts = crash(env=env(OPTIONS=option), resources={"limits": {"memory": "192Mi"}})
    parts[1]["status"]["containerStatuses"][0]["state"] = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    (finding,) = diagnose(snapshot(parts))
    assert (finding.rule, option in finding.cause) == ("out-of-memory", is_named)
