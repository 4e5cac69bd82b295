"""``sextant dev --debug`` and ``exec --debug`` on a real node, with an image that has Node.js and no shell."""

import json
import shutil
import sys

import pytest

from tests.support.clusters import Lines, needs_node, until

needs_nodejs = pytest.mark.skipif(shutil.which("node") is None, reason="Node.js is not installed")
pytestmark = [*needs_node, needs_nodejs, pytest.mark.long, pytest.mark.xdist_group("node-cluster-tools")]

RECIPE = "host: {programs: [node]}\nfiles: [{from: app.js, to: /srv/}]\nworkdir: /srv\ncommand: [node, app.js]\n"
APP = 'setInterval(() => {\n  const word = "paused here";\n  return word;\n}, 100);\n'
CLIENT = """
import asyncio, json, sys
from sextant.client.rest import RestClient
from sextant._shared.wire.http.client import HttpClient

async def main():
    client = RestClient(HttpClient(f"http://127.0.0.1:{sys.argv[1]}"))
    (target,) = json.loads((await client.request("GET", "/json/list")).body)
    socket = await client.websocket(f"/{target['id']}", [], subprotocols=())

    async def call(number, method, until, **params):
        await socket.send(json.dumps({"id": number, "method": method, "params": params}))
        while until not in ((message := json.loads(await socket.receive())).get("id"), message.get("method")):
            pass
        return message

    await call(1, "Debugger.enable", 1)
    paused = await call(2, "Debugger.setBreakpointByUrl", "Debugger.paused", url=f"file://{sys.argv[2]}", lineNumber=2)
    frame = paused["params"]["callFrames"][0]["callFrameId"]
    answer = await call(3, "Debugger.evaluateOnCallFrame", 3, callFrameId=frame, expression="word")
    print(answer["result"]["result"]["value"])

asyncio.run(main())
"""


@pytest.mark.timeout(400)
def test_a_breakpoint_is_hit_through_a_port_that_the_pod_has_on_loopback_alone(node_cluster, tmp_path):
    (tmp_path / "image.yaml").write_text(RECIPE)
    (tmp_path / "app.js").write_text(APP)
    flags = ["--name", "app", "-n", "debugged", "--no-install", "--data-dir", str(node_cluster.data_dir)]
    command = [sys.executable, "-m", "sextant", "dev", str(tmp_path), *flags]
    with node_cluster.running([*command, "--debug"]) as process:
        err = Lines(process, process.stderr)
        attach = json.loads(until(lambda: next((line for line in err.seen if line[0] == "{"), ""), 200, what=err.seen))
        arguments = [str(attach["port"]), f"{attach['remoteRoot']}/app.js"]
        done = node_cluster.run([sys.executable, "-c", CLIENT, *arguments], timeout=60)
        assert done.out == "paused here\n", done.err

    assert "exec -it --debug" in node_cluster.sextant("exec -n debugged deploy/app -- sh").err
    shell = [sys.executable, "-m", "sextant", "exec", "--debug", "-n", "debugged", "deploy/app", "--", "sh", "-c"]
    inside = node_cluster.run([*shell, "netstat -ltn; ls /proc/1/root/srv"], timeout=120)
    assert [line.split()[3] for line in inside.lines if "LISTEN" in line] == [f"127.0.0.1:{attach['port']}"], inside.err
    assert inside.lines[-1] == "app.js"
    assert node_cluster.run([*command, "--delete"], timeout=120).code == 0
