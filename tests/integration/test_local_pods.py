"""Containers that run as local processes, in an in-process cluster."""

import socket
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.apply.manifests import fetch_manifests
from sextant._shared.kube.client.resources import CONFIGMAPS, CORE_EVENTS, PODS
from sextant._tools.explore.faults import parse_fault
from sextant._tools.explore.run import RunSpec, execute
from sextant._tools.simulation.local import pods
from sextant._tools.simulation.local.network import PodNetwork
from sextant._tools.simulation.local.programs import LocalProgram
from sextant._tools.simulation.outcomes import PodRule
from sextant._tools.testkit.session import SessionOptions, session
from tests.support.greeter import manager
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
MANIFEST = Path(manager.__file__).with_name("chart") / "templates/greeter.yaml"
GREETER = LocalProgram("example.com/greeter", (sys.executable, manager.__file__))


async def until(condition):
    while not (answer := await condition()):
        await SystemClock().sleep(0.2)
    return answer


async def status_with(client, name, text):
    async def status():
        found = (await client.get(PODS, name, "default"))["status"].get("containerStatuses")
        return found[0] if text in str(found) else None

    return await until(status)


async def log_with(client, name, text):
    async def log():
        found = (await client.request("GET", f"/api/v1/namespaces/default/pods/{name}/log")).body.decode()
        return text in found and found

    return await until(log)


async def event_with(client, text):
    async def events():
        found = str(await client.list(CORE_EVENTS, "default"))
        return text in found and found

    return await until(events)


@pytest.mark.parametrize("has_namespaces", [pytest.param(True, marks=pytest.mark.ci), False])
async def test_webhooks_are_served_and_a_missing_right_is_named(has_namespaces, tmp_path, monkeypatch):
    if not has_namespaces:
        monkeypatch.setattr(pods, "pod_network", lambda _: nullcontext(PodNetwork(obstacle="turned off")))
    (file := tmp_path / "a.yaml").write_text(MANIFEST.read_text().replace("verbs: [create]", "verbs: [get]"))
    async with session(SessionOptions(local=[GREETER], manifests=await fetch_manifests([str(file)]))) as active:
        client = active.cluster.client()
        await active.cluster.settle()
        name = (await client.list(PODS, "default"))["items"][0]["metadata"]["name"]
        await status_with(client, name, "'ready': True")
        await active.cluster.settle()
        greeting = {"apiVersion": "example.com/v1", "kind": "Greeting", "metadata": {"name": "a"}}
        assert (await client.call("POST", manager.GREETINGS, body=greeting))["word"] == "hello"
        assert (await client.call("GET", manager.GREETINGS.replace("v1", "v1beta1") + "/a"))["converted"]
        assert f"started in {name}" in await log_with(client, name, "403")
        warnings = active.cluster.local.warnings()
        assert warnings[-1] == (
            'example.com/greeter lacks a right: User "system:serviceaccount:default:greeter" cannot create resource '
            '"configmaps" in API group "" in the namespace "default"'
        )
        assert has_namespaces or "not available (turned off)" in warnings[-2]


def pod(name, volumes=(), **container):
    spec = {"containers": [{"name": name, "image": "mine", **container}], "volumes": list(volumes)}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


SCRIPT = """#!/bin/sh
trap 'exit 7' TERM
echo "args: $*"
echo "in $(pwd -P)"
echo "host: $(uname -n)"
touch /settings/new || echo read-only
test -e /machine || echo no-host-path
while :; do cat /settings/word; sleep 0.5; done
"""


@pytest.mark.root
async def test_a_pod_supplies_data_and_nothing_to_run(tmp_path):
    (script := tmp_path / "program").write_text(SCRIPT)
    script.chmod(0o700)
    run = {"exec": {"command": ["touch", str(tmp_path / "ran")]}}
    volumes = [
        {"name": "settings", "configMap": {"name": "a"}},
        {"name": "machine", "hostPath": {"path": str(tmp_path)}},
        {"name": "tmp", "emptyDir": {}},
    ]
    mounts = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    over_program = [{"name": "settings", "mountPath": str(script), "subPath": "word"}]
    async with session(SessionOptions(local=[LocalProgram("mine", (str(script),))])) as active:
        client = active.cluster.client()
        await client.create(CONFIGMAPS, {"metadata": {"name": "a", "namespace": "default"}, "data": {"word": "one\n"}})
        handlers = {"livenessProbe": run, "lifecycle": {"postStart": run}, "workingDir": "/settings"}
        await client.create(PODS, pod("a", volumes, volumeMounts=mounts, **handlers, command=["rm", "word"]))
        await status_with(client, "a", "'ready': True")
        lines = (await log_with(client, "a", "one\n")).splitlines()
        assert {"args: word", f"in {Path.cwd()}", "host: a", "read-only", "no-host-path"} <= set(lines)
        await client.patch(CONFIGMAPS, "a", {"data": {"word": "two\n"}}, "default")
        await log_with(client, "a", "two\n")

        await client.create(PODS, pod("b", volumes, volumeMounts=over_program))
        await status_with(client, "b", "StartError")

        with socket.create_server(("127.0.0.1", 0)) as outside:
            probe = {"tcpSocket": {"host": "127.0.0.1", "port": outside.getsockname()[1]}, "periodSeconds": 1}
            await client.create(PODS, pod("c", livenessProbe=probe))
            await status_with(client, "c", "'restartCount': 1")

        await client.create(PODS, pod("d", readinessProbe=run))
        await event_with(client, "so it never becomes ready: add --local-exec touch=PROGRAM")
        assert not (await status_with(client, "d", "running"))["ready"]

        warnings = "\n".join(active.cluster.local.warnings())
    assert not (tmp_path / "ran").exists()
    for part in ("workingDir", "hostPath", f"mounted at {script}", "not to the host"):
        assert part in warnings
    for kind in ("livenessProbe", "readinessProbe", "postStart"):
        assert f"its {kind} is not run" in warnings


SERVER = """
import http.server, os, pathlib, signal, sys

notes = pathlib.Path("/tmp/notes-of-a-local-container")

def note(word):
    with notes.open("a") as file:
        file.write(word + " ")

def end(*_):
    pathlib.Path("/dev/termination-log").write_text(notes.read_text())
    os._exit(7)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        note(self.path)
        self.send_error(500)

match sys.argv[1:]:
    case ["note", word]:
        note(word)
    case ["lacks", word]:
        sys.exit(word in pathlib.Path("/pod/labels").read_text() and f"it is {word}")
    case [address]:
        assert address == "{KUBERNETES_SERVICE_HOST}:{KUBERNETES_SERVICE_PORT}".format(**os.environ)
        os.openpty()
        signal.signal(signal.SIGTERM, end)
        http.server.socketserver.TCPServer(("", 8080), Handler).serve_forever()
"""


@pytest.mark.root
async def test_probes_and_hooks_run_in_the_container(tmp_path):
    (script := tmp_path / "server.py").write_text(SERVER)
    timing = {"periodSeconds": 1, "timeoutSeconds": 100}
    labels = {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}
    server = pod(
        "a",
        [{"name": "pod", "downwardAPI": labels}],
        volumeMounts=[{"name": "pod", "mountPath": "/pod"}],
        command=["/manager", "$(KUBERNETES_SERVICE_HOST):$(KUBERNETES_SERVICE_PORT)"],
        env=[{"name": "WORD", "value": "ill"}],
        startupProbe={"tcpSocket": {"port": 8080}, "failureThreshold": 300, **timing},
        livenessProbe={"exec": {"command": ["/manager", "lacks", "$(WORD)"]}, "failureThreshold": 1, **timing},
        readinessProbe={"exec": {"command": ["/bin/check", "/pod/labels"]}, **timing},
        lifecycle={
            "postStart": {"exec": {"command": ["manager", "note", "$(WORD)"]}},
            "preStop": {"httpGet": {"port": 8080, "path": "/drain"}},
        },
    )
    server["spec"]["restartPolicy"] = "Never"
    program = LocalProgram("mine", (sys.executable, "-S", str(script)), {"check": ("/bin/cat",)})
    async with session(SessionOptions(local=[program])) as active:
        client = active.cluster.client()
        await client.create(PODS, server)
        await status_with(client, "a", "'ready': True")
        await client.patch(PODS, "a", {"metadata": {"labels": {"health": "ill"}}}, "default")
        ended = (await status_with(client, "a", "terminated"))["state"]["terminated"]
        assert (ended["exitCode"], ended["message"]) == (7, "$(WORD) /drain ")
        assert "FailedPreStopHook" not in await event_with(client, "Liveness probe failed: it is ill")
        assert active.cluster.local.warnings() == []
    assert not Path("/tmp/notes-of-a-local-container").exists()


@pytest.mark.parametrize("has_namespaces", [True, False])
async def test_an_init_container_writes_variables_into_its_working_directory(has_namespaces, monkeypatch):
    if not has_namespaces:
        monkeypatch.setattr(pods, "pod_network", lambda _: nullcontext(PodNetwork(obstacle="turned off")))
    volumes = [{"name": "given", "configMap": {"name": "a"}}, {"name": "made", "emptyDir": {}}]
    mounts = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    source = {"fileKeyRef": {"volumeName": "made", "path": "new/env", "key": "WORD"}}
    wanted = pod("a", volumes, args=["$(WORD)"], env=[{"name": "WORD", "valueFrom": source}])
    copy = {"image": "cp", "args": ["/given/env", "."], "workingDir": "/made/new", "volumeMounts": mounts}
    wanted["spec"]["initContainers"] = [{"name": "copy", **copy}, {"name": "other", "image": "other"}]
    programs = [LocalProgram("mine", ("/bin/echo",)), LocalProgram("cp", ("/bin/cp",))]
    async with session(SessionOptions(local=programs)) as active:
        client = active.cluster.client()
        settings = {"metadata": {"name": "a", "namespace": "default"}, "data": {"env": "WORD='copied'"}}
        await client.create(CONFIGMAPS, settings)
        await client.create(PODS, wanted)
        await status_with(client, "a", "Completed")
        await log_with(client, "a", "copied\n")
        assert "container other (other): it is simulated" in active.cluster.local.warnings()[-1]


async def test_a_program_that_cannot_be_executed_has_not_run(tmp_path):
    (foreign := tmp_path / "manager").write_bytes(b"built for another machine")
    foreign.chmod(0o700)
    async with session(SessionOptions(local=[LocalProgram("mine", (str(foreign),))])) as active:
        await active.cluster.client().create(PODS, pod("a"))
        await status_with(active.cluster.client(), "a", "StartError")
        assert active.cluster.local.unused()
        assert "Exec format error" in str(active.cluster.local.warnings())


async def test_simulated_outcomes_of_a_local_container_are_named():
    rules = [PodRule("mine", exit_code=3, cpu="1")]
    async with session(SessionOptions(local=[LocalProgram("mine", ("/bin/echo",))], pod_rules=rules)) as active:
        await active.cluster.client().create(PODS, pod("a"))
        await status_with(active.cluster.client(), "a", "Completed")
        assert "container a (mine): not applied: its simulated outcome" in active.cluster.local.warnings()


@needs_peer("kubectl")
async def test_an_exploration_cannot_pass_if_a_program_never_ran():
    spec = RunSpec(
        session=SessionOptions(local=[LocalProgram("misspelt", ("/bin/echo",))]),
        controller=["kubectl", "get", "configmaps", "--watch"],
        scenario=["kubectl", "create", "configmap", "a"],
        patience=0.1,
    )
    assert "--local misspelt: no container with this image has started" in (await execute(spec)).error


@needs_peer("kubectl")
async def test_an_explored_controller_serves_its_webhook_again_after_a_crash(tmp_path):
    (file := tmp_path / "a.yaml").write_text("apiVersion: example.com/v1\nkind: Greeting\nmetadata: {name: a}")
    spec = RunSpec(
        session=SessionOptions(local=[GREETER], ip_families=["IPv6"], manifests=await fetch_manifests([str(MANIFEST)])),
        controller=(),
        scenario=["kubectl", "create", "--validate=false", "-f", str(file)],
        fault=parse_fault("crash:1:create:configmaps::1"),
        patience=0.5,
    )
    record = await execute(spec)
    assert (record.error, record.scenario_failure, record.unsettled) == ("", "", "")
    assert record.controller_output.count("started in") == 2
    assert (record.writes[-1].request, record.writes[-1].is_after_fault) == (f"PATCH {manager.GREETINGS}/a", True)
