"""Policies that are not in CEL go to ``gator`` and ``kyverno``. Stand-ins print those programs' formats."""

import json
import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.support.policies import cluster_policy, constraint, pod, request, template, verdict, verdicts, web

pytestmark = pytest.mark.slow
REGO = """package tags
violation[{"msg": "no latest"}] { endswith(input.review.object.spec.containers[_].image, ":latest") }"""
PATTERN = {"message": "no latest", "pattern": {"spec": {"containers": [{"image": "!*:latest"}]}}}

RECORDER = """
import json, os, pathlib, sys
with open(sys.argv[0] + ".log", "a") as log:
    print(json.dumps({"env": dict(os.environ), "network": os.readlink("/proc/self/ns/net")}), file=log)
def read(name):
    return [json.loads(text) for text in pathlib.Path(name).read_text().split("\\n---\\n")]
"""
GATOR = """
for test in read("suite.yaml")[0]["tests"]:
    case = test["cases"][0]
    is_bad = ":latest" in str(read(case["object"])[0]["request"]["object"])
    status = "FAIL" if is_bad else "PASS"
    print(f"=== RUN   {test['name']}\\n    === RUN   {case['name']}\\n    --- {status}: {case['name']}\\t(0.004s)")
    if is_bad:
        print("        unexpected number of violations: got 1 violations but want none: got messages [no latest]")
    print(f"--- {status}: {test['name']}\\t(0.004s)")
"""
KYVERNO = """
results = []
for obj in read("resources.yaml"):
    subject = {"apiVersion": obj["apiVersion"], "kind": obj["kind"], **obj["metadata"]}
    result = "fail" if ":latest" in str(obj) else "pass"
    results.append({"policy": "policy-0", "result": result, "message": "no latest", "resources": [subject]})
print("Applying 1 policy rule(s)...")
print(json.dumps({"kind": "ClusterReport", "results": results}, separators=(",", ":")))
"""
ENGINES = {
    "gator": ([template(rego=REGO), constraint()], GATOR),
    "kyverno": ([cluster_policy(validate=PATTERN)], KYVERNO),
}


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Make a folder with only ``unshare`` the PATH. The function adds a program, and returns the log of its runs."""
    if unshare := shutil.which("unshare"):
        (tmp_path / "unshare").symlink_to(unshare)
    monkeypatch.setenv("PATH", str(tmp_path))

    def add(name, code):
        program = tmp_path / name
        program.unlink(missing_ok=True)
        program.write_text(f"#!{sys.executable} -IS\n{RECORDER}{code}")
        program.chmod(0o755)
        return tmp_path / f"{name}.log"

    return add


@pytest.mark.root
@pytest.mark.parametrize("name", ENGINES)
async def test_one_confined_run_judges_all_requests(name, install, monkeypatch):
    policies, code = ENGINES[name]
    log = install(name, code)
    for variable in ("KUBECONFIG", "AWS_SECRET_ACCESS_KEY", "HTTPS_PROXY", "KUBERNETES_SERVICE_HOST"):
        monkeypatch.setenv(variable, "hunter2")
    found = await verdicts(policies, request(pod()), request(pod("good:2", name="other")))
    assert found == ["refused: no latest", "allowed"]
    [run] = map(json.loads, log.read_text().splitlines())
    assert "hunter2" not in str(run["env"])
    assert run["env"]["HOME"] != os.environ.get("HOME")
    assert run["network"] != str(Path("/proc/self/ns/net").readlink())


@pytest.mark.root
async def test_kyverno_lets_an_update_keep_a_violation(install):
    install("kyverno", KYVERNO)
    lenient, strict = (cluster_policy(validate=PATTERN | {"allowExistingViolations": flag}) for flag in (True, False))
    assert await verdict([lenient], web("b:latest"), web("a:latest")) == "allowed"
    assert await verdict([lenient], web("b:latest"), web("a:1")) == "refused: no latest"
    assert await verdict([strict], web("b:latest"), web("a:latest")) == "refused: no latest"


@pytest.mark.root
@pytest.mark.parametrize(
    "policy",
    [
        cluster_policy(validate=PATTERN, match={"resources": {"kinds": ["Pod"], "operations": ["UPDATE"]}}),
        cluster_policy(
            validate=PATTERN,
            spec={"validationFailureAction": "Audit", "validationFailureActionOverrides": [{"action": "Enforce"}]},
        ),
    ],
)
async def test_a_violation_is_kept_only_if_the_rule_itself_refuses_to_create_it(policy, install):
    install("kyverno", KYVERNO)
    assert await verdict([policy], web("b:latest"), web("a:latest")) == "refused: no latest"


@pytest.mark.root
async def test_a_rule_about_the_paths_of_an_ingress_calls_no_server(install):
    install("gator", GATOR)
    policies = [template(rego=REGO + "\nx { input.review.object.spec.rules[_].http.paths }"), constraint()]
    assert await verdict(policies, pod()) == "refused: no latest"


@pytest.mark.root
@pytest.mark.parametrize("name", ENGINES)
async def test_a_program_that_fails_allows_nothing(name, install):
    install(name, "sys.exit('unknown flag')")
    assert await verdict(ENGINES[name][0], pod("good:2")) == f"not checked: {name} gave no result"


@pytest.mark.parametrize("name", ENGINES)
async def test_without_the_program_or_a_namespace_nothing_is_run(name, install):
    policies, code = ENGINES[name]
    assert await verdict(policies, pod()) == f"not checked: it is not written in CEL, and {name} is not installed"
    log = install(name, code)
    install("unshare", "sys.exit('unshare: unshare failed: Operation not permitted')")
    assert "only runs in a network namespace" in await verdict(policies, pod())
    log.with_name("unshare").unlink()
    assert "only runs in a network namespace" in await verdict(policies, pod())
    assert not log.exists()


@pytest.mark.parametrize(
    ("policies", "reason"),
    [
        ([template(rego=REGO + "\nx { data.inventory.cluster }"), constraint()], "inventory"),
        ([template(rego=REGO + "\nx {\nhttp.send({}) }"), constraint()], "another server"),
        ([template(rego=REGO + "\nx {\rhttp.send({}) }"), constraint()], "another server"),
        ([template(rego=REGO + "\nx { json.match_schema({}, {}) }"), constraint()], "files"),
        ([template(rego=REGO + "\nx { input.review.userInfo }"), constraint()], "who makes the change"),
        ([cluster_policy(validate=PATTERN, context=[{"name": "a", "apiCall": {}}])], "asks the cluster"),
        ([cluster_policy(validate={"foreach": [{"Context": [{"ImageRegistry": {}}]}]})], "a registry"),
        ([cluster_policy(validate=None, verifyImages=[{"required": True}])], "a registry"),
        ([cluster_policy(validate={"deny": {"conditions": "{{request.oldObject.a}}"}})], "request.oldObject"),
        ([cluster_policy(validate={"deny": {"conditions": "{{serviceAccountName}}"}})], "serviceAccountName"),
    ],
)
async def test_a_policy_that_needs_more_than_the_request_is_not_checked(policies, reason, install):
    logs = [install(name, code) for name, (_, code) in ENGINES.items()]
    found = await verdict(policies, pod())
    assert found.startswith("not checked")
    assert reason in found
    assert not any(log.exists() for log in logs)
