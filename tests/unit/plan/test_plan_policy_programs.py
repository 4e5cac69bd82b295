"""Policies that are not in CEL go to ``gator`` and ``kyverno``. Stand-ins print those programs' formats."""

import asyncio
import json
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._tools.plan.policies import programs, sandbox
from sextant._tools.plan.tools import Tools
from tests.support.peers import needs_peer
from tests.support.plans import manifest
from tests.support.policies import cluster_policy, constraint, pod, request, template, verdict, verdicts, web

pytestmark = pytest.mark.slow
REGO = """package tags
violation[{"msg": "no latest"}] { endswith(input.review.object.spec.containers[_].image, ":latest") }"""
PATTERN = {"message": "no latest", "pattern": {"spec": {"containers": [{"image": "!*:latest"}]}}}

PRELUDE = """
import json, os, pathlib, sys
def read(name):
    return [json.loads(text) for text in pathlib.Path(name).read_text().split("\\n---\\n")]
"""
GATOR = """
for test in read("suite.yaml")[0]["tests"]:
    print(f"=== RUN   {test['name']}")
    if "syntax error" in str(read(test["template"])):
        print(f"--- FAIL: {test['name']}\\t(0.004s)\\n  adding template: rego_parse_error")
        continue
    statuses = []
    for case in test["cases"]:
        is_bad = ":latest" in str(read(case["object"])[0]["request"]["object"])
        statuses.append("FAIL" if is_bad else "PASS")
        print(f"    === RUN   {case['name']}\\n    --- {statuses[-1]}: {case['name']}\\t(0.004s)")
        if is_bad:
            print("        unexpected number of violations: got 1 violations but want none: got messages [no latest]")
    print(f"--- {min(statuses)}: {test['name']}\\t(0.004s)")
print("FAIL\\tsuite.yaml\\t0.004s\\nFAIL")
"""
KYVERNO = """
results = []
for obj in read("resources.yaml"):
    subject = {"apiVersion": obj["apiVersion"], "kind": obj["kind"], **obj["metadata"]}
    result = "fail" if ":latest" in str(obj) else "pass"
    results.append({"policy": "policy-0", "result": result, "message": "no latest", "resources": [subject]})
print(json.dumps({"kind": "ClusterReport", "results": results}, separators=(",", ":")))
"""
ENGINES = {
    "gator": ([template(rego=REGO), constraint()], GATOR),
    "kyverno": ([cluster_policy(validate=PATTERN)], KYVERNO),
}
LOOK_AROUND = """
import resource, socket
def succeeds(action, *arguments):
    try:
        action(*arguments)
    except OSError:
        return False
    return True
file, *addresses = json.loads(sys.argv[1])
print(json.dumps({
    "reads": [succeeds(open, name) for name in ("given", file)],
    "connects": [succeeds(socket.socket(socket.AF_UNIX).connect, address) for address in addresses],
    "variables": sorted(os.environ.keys() - {"LC_CTYPE"}),
    "memory": resource.getrlimit(resource.RLIMIT_DATA)[1],
}))
"""
AS_USER = {
    "root": [],
    "ordinary": ["unshare", "--map-user=1000", "--map-group=1000"],
    "restricted": [
        *("unshare", "--map-root-user", "sh", "-c"),
        'echo 0 > /proc/sys/user/max_net_namespaces && exec "$@"',  # the limit of this new user namespace alone
        "-",
    ],
}
RUN_SANDBOXED = """
import asyncio, pathlib, sys
from sextant._tools.plan.tools import Tools
from sextant._tools.plan.policies import sandbox
work, program, python, argument = sys.argv[1:]
async def needed(tools, executable):
    return {executable, *map(pathlib.Path, python.split(":"))}
sandbox._needed_to_start = needed
tools = Tools(pathlib.Path(work))
(tools.home / "given").touch()
outcome = asyncio.run(sandbox.run_sandboxed(tools, pathlib.Path(program), [argument]))
print((outcome.out + outcome.err).decode())
"""
PYTHON = Path(sys.executable).resolve()
PYTHON_FILES = [str(PYTHON), str(Path(sys.base_prefix).resolve()), "/lib", "/lib64", "/usr/lib", "/etc/ld.so.cache"]


def write_program(path, code):
    path.write_text(f"#!{PYTHON} -IS\n{PRELUDE}{code}")
    path.chmod(0o755)
    return path


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Make an empty folder the PATH. The function adds a stand-in, and returns the list of sandboxed runs."""
    runs = []

    async def needed(_tools, executable):
        return {executable, *map(Path, PYTHON_FILES)}

    async def run(tools, program, arguments):
        runs.append(program.name)
        return await sandbox.run_sandboxed(tools, program, arguments)

    def add(name, code):
        write_program(tmp_path / name, code)
        return runs

    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sandbox, "_needed_to_start", needed)
    monkeypatch.setattr(programs, "run_sandboxed", run)
    return add


def run_as(user, folder, argument):
    program = write_program(folder / "gator", LOOK_AROUND)
    arguments = [folder / "work", program, ":".join(PYTHON_FILES), json.dumps(argument)]
    command = [*AS_USER[user], sys.executable, "-c", RUN_SANDBOXED, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


@pytest.mark.root
@pytest.mark.parametrize("user", ["root", "ordinary"])
def test_a_program_reaches_no_file_socket_or_variable_of_the_user(user, tmp_path, monkeypatch):
    for variable in ("KUBECONFIG", "AWS_SECRET_ACCESS_KEY", "HTTPS_PROXY"):
        monkeypatch.setenv(variable, "hunter2")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "private").write_text("hunter2")
    abstract = f"\0sextant-test-{tmp_path.stat().st_ino}"
    with socket.socket(socket.AF_UNIX) as named, socket.socket(socket.AF_UNIX) as unnamed:
        for listener, address in ((named, "s"), (unnamed, abstract)):
            listener.bind(address)
            listener.listen()
        targets = [str(tmp_path / "private"), str(tmp_path / "s"), abstract]
        done = run_as(user, tmp_path, targets)
        control = subprocess.check_output([tmp_path / "gator", json.dumps(targets)], cwd=tmp_path / "work/home")
    assert json.loads(control)["reads"] == json.loads(control)["connects"] == [True, True]
    assert not done.stderr
    expected = {"reads": [True, False], "connects": [False, False], "variables": ["HOME", "TMPDIR"], "memory": 4 << 30}
    assert json.loads(done.stdout) == expected


@pytest.mark.root
def test_without_a_namespace_nothing_is_run(tmp_path):
    done = run_as("restricted", tmp_path, ["given"])
    assert "UnavailableError: gator only runs in a sandbox" in done.stderr
    assert "'containers: true'" in done.stderr
    assert not done.stdout


@pytest.mark.root
async def test_a_program_gets_its_shared_libraries_and_no_other_program(tmp_path):
    (tmp_path / "gator").symlink_to(shutil.which("ls"))
    paths = ["/dev/null", shutil.which("cat"), "/etc/passwd"]
    outcome = await sandbox.run_sandboxed(Tools(tmp_path / "work"), tmp_path / "gator", paths)
    assert outcome.out == b"/dev/null\n"


async def test_a_program_gets_its_loader_even_if_ldd_lists_nothing(tmp_path, monkeypatch):
    loader = re.search(r"/\S*/ld-\S+", subprocess.check_output(["ldd", PYTHON], text=True))[0]
    write_program(tmp_path / "ldd", "print('\\tstatically linked')")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert Path(loader) in await sandbox._needed_to_start(Tools(tmp_path / "work"), PYTHON)


@pytest.mark.root
async def test_a_script_in_place_of_the_program_is_not_checked(tmp_path, monkeypatch):
    write_program(tmp_path / "gator", GATOR)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "not checked: gator only runs in a sandbox" in await verdict(ENGINES["gator"][0], pod("good:2"))


@pytest.mark.root
@pytest.mark.parametrize("name", ENGINES)
async def test_one_run_judges_all_requests(name, install):
    policies, code = ENGINES[name]
    runs = install(name, code)
    found = await verdicts(policies, request(pod()), request(pod("good:2", name="other")))
    assert (found, runs) == (["refused: no latest", "allowed"], [name])


@pytest.mark.root
async def test_an_invalid_template_is_not_checked_and_the_error_is_shown(install):
    install("gator", GATOR)
    found = await verdict([template(rego="syntax error"), constraint()], pod("good:2"))
    assert found == "not checked: gator failed: adding template: rego_parse_error"


@pytest.mark.root
async def test_the_message_of_kyverno_names_the_rule_as_the_policy_does(install):
    name = """read("policies.yaml")[0]["spec"]["rules"][0]["name"]"""
    install("kyverno", KYVERNO.replace('"no latest"', f'"rule " + {name} + " failed"'))
    assert await verdict(ENGINES["kyverno"][0], pod()) == "refused: rule tag failed"


@pytest.mark.root
@needs_peer("kyverno")
async def test_the_real_kyverno_allows_an_object_with_nothing_to_loop_over():
    loop = {"list": "request.object.spec.initContainers", "pattern": {"image": "!*:latest"}}
    policy = cluster_policy(validate={"message": "no latest", "foreach": [loop]})
    bad = pod(name="bad")
    bad["spec"]["initContainers"] = [{"name": "init", "image": "bad:latest"}]
    *empty, refused = await verdicts([policy], request(pod()), request(web()), request(bad))
    assert empty == ["allowed", "allowed"]
    assert refused.startswith("refused: validation failure: validation error: no latest")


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
@pytest.mark.parametrize("rule", ['input.review.object.spec.rules[_].http["paths"]', "json.match_schema({}, {})"])
async def test_a_rule_about_an_ingress_or_a_schema_calls_no_server(rule, install):
    install("gator", GATOR)
    policies = [template(rego=f"{REGO}\nx {{ {rule} }}"), constraint()]
    assert await verdict(policies, pod()) == "refused: no latest"


@pytest.mark.root
@pytest.mark.parametrize("name", ENGINES)
async def test_a_program_that_fails_allows_nothing(name, install):
    install(name, "sys.exit('unknown flag')")
    assert await verdict(ENGINES[name][0], pod("good:2")) == f"not checked: {name} gave no result"


@pytest.mark.parametrize("name", ENGINES)
@pytest.mark.usefixtures("install")
async def test_without_the_program_a_policy_is_not_checked(name):
    found = await verdict(ENGINES[name][0], pod())
    assert found == f"not checked: it is not written in CEL, and {name} is not installed"


@pytest.mark.parametrize(
    ("policies", "reason"),
    [
        ([template(rego=REGO + "\nx { data.inventory.cluster }"), constraint()], "inventory"),
        ([template(rego=REGO + "\nx {\nhttp.send({}) }"), constraint()], "another server"),
        ([template(rego=REGO + "\nx {\rhttp.send({}) }"), constraint()], "another server"),
        ([template(rego=REGO + '\nx := {"$ref": "https://schemas.invalid"}'), constraint()], "another server"),
        ([template(rego=REGO + "\nx { input.review.userInfo }"), constraint()], "who makes the change"),
        ([cluster_policy(validate=PATTERN, context=[{"name": "a", "apiCall": {}}])], "asks the cluster"),
        ([cluster_policy(validate={"foreach": [{"Context": [{"ImageRegistry": {}}]}]})], "a registry"),
        ([cluster_policy(validate=None, verifyImages=[{"required": True}])], "a registry"),
        ([cluster_policy(validate={"deny": {"conditions": "{{request.oldObject.a}}"}})], "request.oldObject"),
        ([cluster_policy(validate={"deny": {"conditions": "{{serviceAccountName}}"}})], "serviceAccountName"),
    ],
)
async def test_a_policy_that_needs_more_than_the_request_is_not_checked(policies, reason, install):
    runs = [install(name, code) for name, (_, code) in ENGINES.items()]
    found = await verdict(policies, pod())
    assert found.startswith("not checked")
    assert reason in found
    assert not any(runs)


def with_rego(code, library="package lib.empty"):
    found = template(rego=f"{REGO}\n{code}")
    found["spec"]["targets"][0]["libs"] = [library]
    return [found, constraint()]


@pytest.mark.parametrize(
    "policies",
    [
        with_rego("import data as d\nx { d[input.parameters.root] }"),
        with_rego("x { data[input.parameters.root].cluster }"),
        with_rego('x { data["inv\\u0065ntory"] }'),
        with_rego("x { walk(data, [_, _]) }"),
        with_rego("x { data.lib.all.objects }", "package lib.all\nobjects := data[_]"),
        with_rego('x { http["s\\u0065nd"]({}) }'),
        with_rego("x { input.review[input.parameters.field] }"),
        with_rego("x { object.get(input.review, input.parameters.path, {}) }"),
        with_rego('x { object.get(input, ["review", input.parameters.field], {}) }'),
        with_rego("x { r := input.review; r[_].username }"),
        with_rego("x { data.lib.a.r[_].username }", "package lib.a\nr := input.review"),
        with_rego("import data.lib.a\nx { a.f(1, input) }", "package lib.a\nf(n, i) { g(i.review) }\ng(r) { r[_] }"),
        with_rego("x :=\n json.marshal(input.review)"),
        with_rego("x { count(input.review) }", "package lib.a\ncount(r) { r.name }"),
        with_rego('x := $"{data[_]}"'),
    ],
)
@pytest.mark.usefixtures("install")
async def test_rego_that_may_read_more_indirectly_is_not_given_to_gator(policies):
    found = await verdict(policies, pod())
    assert found.startswith("not checked")
    assert "not installed" not in found
    assert "malformed" not in found


@pytest.mark.parametrize(
    "policies",
    [
        with_rego('# no inventory\nx := "data[inventory] of the userInfo"'),
        with_rego('x { object.get(input, ["parameters", "a"], 1); input["review"].object.data.inventory }'),
        with_rego("x { review := input.review\n review.object.spec }"),
        with_rego("import data.lib.a.f\nx { f(input.review) }", 'package lib.a\nf(r) { r.operation == "UPDATE" }'),
    ],
)
@pytest.mark.usefixtures("install")
async def test_rego_that_reads_only_the_request_is_given_to_gator(policies):
    assert (await verdict(policies, pod())).endswith("gator is not installed")


@pytest.mark.root
async def test_gator_judges_an_expanded_workload_in_one_run(install):
    runs = install("gator", GATOR)
    spec = {"applyTo": [{"groups": ["apps"], "versions": ["v1"], "kinds": ["Deployment"]}]}
    spec |= {"templateSource": "spec.template", "generatedGVK": {"version": "v1", "kind": "Pod"}}
    expansion = manifest("expansion.gatekeeper.sh/v1beta1", "ExpansionTemplate", "pods", spec=spec)
    async with asyncio.timeout(20):
        found = await verdict([*ENGINES["gator"][0], expansion], web())
    assert (found, runs) == ("refused: no latest", ["gator"])
