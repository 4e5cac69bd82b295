"""Uses the commands that need no Linux, on any system: ``portable_commands.py STEP...``, in an empty folder."""

import asyncio
import contextlib
import http.cookiejar
import json
import os
import shlex
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

SEXTANT = [sys.executable, "-m", "sextant"]
STEP = [sys.executable, __file__]
GREETING = "żółw ☃"
APP = f"""\
apiVersion: v1
kind: ConfigMap
metadata: {{name: words}}
data:
  greeting: |
    {GREETING}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {"web-" * 12}app}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata:
      labels: {{app: web}}
      annotations: {{simulation.sextant.dev/logs: {GREETING}}}
    spec:
      volumes: [{{name: words, configMap: {{name: words}}}}]
      containers: [{{name: aux, image: "web:1", volumeMounts: [{{name: words, mountPath: /words}}]}}]
"""
BROKEN = APP.replace("configMap: {name: words}", "configMap: {name: absent}")
SUITE = """
import pytest

@pytest.mark.cluster("my app.yaml", nodes=1)
def test_app(cluster):
    cluster.settle()
    assert [pod["status"]["phase"] for pod in cluster.call("GET", "/api/v1/pods")["items"]] == ["Running"]
"""


def as_powershell_writes(text):
    return text.replace("\n", "\r\n").encode("utf-16")


def manifest(text=APP):
    path = Path("my app.yaml").absolute()
    path.write_bytes(as_powershell_writes(text))
    return str(path)


def run(*command, code=0, stdin=b""):
    done = subprocess.run(command, input=stdin, capture_output=True, check=False)
    output = (done.stdout + done.stderr).decode(errors="replace")
    assert (done.returncode, "Traceback" in output) == (code, False), f"{command}: {done.returncode}\n{output}"
    return output


def sextant(*words, **options):
    return run(*SEXTANT, *words, **options)


def overview():
    assert "Rehearse a change" in sextant("--help")
    assert "python" in subprocess.run([*SEXTANT, "doctor"], capture_output=True, text=True, check=False).stdout


def resources():
    sextant("test", "-f", manifest(), "--report", "my report", "--", *STEP, "use_resources", "use_console")
    assert "absent" in Path("my report/why.txt").read_text("utf-8")


def use_resources():
    sextant("wait", "deployments", "--all", "--for=condition=Available", "--timeout=5m")
    assert sextant("get", "configmap/words", "-o", "jsonpath={.data.greeting}") == f"{GREETING}\n"
    assert sextant("logs", "-l", "app=web") == f"{GREETING}\n"
    assert "web:1" in sextant("describe", "pods")
    sextant("delete", "deployments", "--all")
    sextant("apply", "-f", "-", stdin=as_powershell_writes(BROKEN))
    run("sextant", "test", "advance", "5m")
    assert "absent" in sextant("why", code=1)


def use_console():
    from sextant._tools.console.web.router import TOKEN_HEADER

    cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)
    with subprocess.Popen([*SEXTANT, "console", "--print-url"], stdout=subprocess.PIPE, text=True) as server:
        try:
            url, code = server.stdout.readline().strip().split("/#sign-in=")
            browser.addheaders = [("Origin", url)]
            assert b"<script" in browser.open(url).read()
            token = json.load(browser.open(f"{url}/data/session", code.encode()))["token"]
            browser.addheaders.append((TOKEN_HEADER, token))
            assert b"absent" in browser.open(f"{url}/data/findings").read()
        finally:
            server.terminate()


def api_only():
    sextant("test", "--api-only", "--", *STEP, "hold_watches")


def hold_watches():
    from explored import Api

    api = Api()
    with contextlib.ExitStack() as stack:
        assert {stack.enter_context(api.open("GET", "pods?watch=1")).status for _ in range(100)} == {200}


def plan():
    sextant("test", "-f", manifest(), "--", *STEP, "use_plan")


def use_plan():
    sextant("test", "settle")
    assert "absent" in sextant("plan", "-f", manifest(BROKEN), "--save", "my copy", code=1)
    Path("my chart/templates").mkdir(parents=True)
    Path("my chart/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    Path("my chart/templates/a.yaml").write_text("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Values.a }}")
    release = ["--chart", str(Path("my chart").absolute()), "--release=shop", "--values=-"]
    assert "chosen" in sextant("plan", "--from", "my copy", *release, stdin=b"a: chosen\r\n")


def fixture():
    manifest()
    Path("test_app.py").write_text(SUITE)
    assert "1 passed" in run(sys.executable, "-m", "pytest", "--rootdir=.", "test_app.py")


def envtest():
    assert "The cluster of" in sextant("test", "--envtest", "--report=kept", "--", *STEP, "fail_as_a_suite", code=7)
    (objects,) = Path("kept").glob("*/objects.yaml")
    assert "of-the-suite" in objects.read_text("utf-8")


def fail_as_a_suite():
    from sextant._tools.testkit.kube_apiserver import Commands, started

    async def suite():
        commands = Commands([os.environ["TEST_ASSET_KUBE_APISERVER"]], [os.environ["TEST_ASSET_ETCD"]])
        assert "--envtest" in run(*commands.kube_apiserver, "--help")
        async with started(commands, Path.cwd()) as server:
            await server.client.call("POST", "/api/v1/namespaces", body={"metadata": {"name": "of-the-suite"}})
            os.kill(server.pids[-1], signal.SIGTERM)  # on Windows this kills, as envtest does
            if sys.platform != "win32":
                await asyncio.to_thread(os.waitpid, server.pids[-1], 0)

    asyncio.run(suite())
    sys.exit(7)


def explore():
    program = [sys.executable, "-I", str(Path(__file__).with_name("explored.py"))]
    join = subprocess.list2cmdline if sys.platform == "win32" else shlex.join
    controller = join([*program, "controller"])
    flags = ["--jobs=1", "--replay=crash:1:create:secrets::1", "--controller", controller]
    assert "Faults: 1 passed" in sextant("test", "--explore", *flags, "--", *program, "scenario", "+a")


STEPS = [step.__name__ for step in (overview, resources, api_only, plan, fixture, envtest, explore)]

if __name__ == "__main__":
    for name in sys.argv[1:]:
        globals()[name]()
