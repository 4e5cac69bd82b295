"""``sextant compose`` on a project that ``dev`` runs: the commands that reach its workloads, and the takeover."""

import signal
import tarfile

import pytest

from tests.e2e.test_e2e_compose_convergence import objects
from tests.e2e.test_e2e_compose_verbs import HEALTHY, after, cluster, compose, service  # noqa: F401
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import IMAGE, Lines, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-verbs"), pytest.mark.timeout(900)]

DATA = {"volumes": {"data": {}}}
DB = service(
    "echo begun; exec httpd -f -h /v/named",
    volumes=["data:/v/named", "/v/anonymous"],
    ports=["5085:80"],
    healthcheck=HEALTHY,
    user="0",
)
WRITE = "exec my_db sh -c 'for folder in /v/*; do echo kept >$folder/index.html; done'"
READ = "exec my_db sh -c 'cat /v/*/index.html'"


def test_eight_commands_reach_the_workloads_and_the_others_say_why_not(compose):
    web = service(depends_on=after("my_db", "healthy"))
    compose.define(top=DATA, my_db=DB, web=web, tool=service(profiles=["tools"]))
    compose.dev()
    assert compose.states() == {"my_db": "running", "web": "running"}
    assert compose("port my_db 80").out == "127.0.0.1:5085\n"
    compose(WRITE)
    compose("cp my_db:/v/named/index.html .")
    assert (compose.folder / "index.html").read_text() == "kept\n"
    done = compose("run --rm web wget -qO- http://my_db")
    assert (done.out, "my_db-1 Running" in done.err) == ("kept\n", True)
    assert compose("run --rm my_db sh -c 'ls /v/*/*'").lines == ["/v/named/index.html"]
    assert "has not deployed the service tool" in compose("run --rm tool", code=1).err
    with compose.beside("logs -f my_db", until_it_prints="begun") as (_, seen):
        assert "my_db-1 Started" in compose("restart my_db").err
        until(lambda: sum("begun" in line for line in seen) == 2, 60)
    assert compose("logs --no-log-prefix my_db").lines == ["begun"] * 2

    before = compose("ps -q").lines
    refused = ["create", "start", "stop", "kill", "rm -sf", "scale web=2", "pause", "top", "events", "wait web"]
    refused += ["images", "volumes", "stats", "attach web", "watch --no-up", "exec --privileged web true"]
    for line in [*refused, "run -v .:/v web true", "run --build web true"]:
        assert "workloads of 'sextant dev'" in compose(line, code=1).err
    assert compose("ps -q").lines == before
    compose("down")
    assert (compose.states(), objects(compose, "deployments")) == ({}, [])


def test_up_takes_over_every_volume_file_port_and_running_service(compose):
    services = {"my_db": DB, "web": service(), "tool": service(profiles=["tools"]), "idle": service(profiles=["x"])}
    compose.define(top=DATA, **services)
    compose.dev("--once --profile tools")
    compose(WRITE)
    compose("exec my_db sh -c 'mkdir /outside; seq 50000 >/outside/rows'")
    before = compose("ps -q").lines

    compose.define(top=DATA, **services | {"web": service(image="127.0.0.1:9/missing")})
    compose("up -d web", code=1)
    assert compose("ps -q").lines == before

    compose.define(top=DATA, **services)
    folder = compose.cluster.data_dir / "set-aside" / f"default.{compose.name}"
    folder.parent.mkdir(exist_ok=True)
    folder.touch()
    assert "cannot be set aside" in compose("up -d web", code=1).err
    assert len(objects(compose, "deployments")) == 3
    folder.unlink()
    compose("--profile tools restart")

    printed = compose("up -d web").err
    assert objects(compose, "deployments") == []
    assert compose.states() == {"my_db": "running", "web": "running", "tool": "running"}
    assert (compose(READ).lines, compose("exec my_db hostname").lines) == (["kept"] * 2, ["my-db"])
    until(lambda: compose.ask(5085) == "kept", 60)
    [path] = folder.iterdir()
    assert str(path) in printed
    with tarfile.open(path) as archive:
        assert [member.name for member in archive if member.isreg()] == ["outside/rows"]
        assert len(archive.extractfile("outside/rows").read().split()) == 50000

    compose("--profile * down -t0")
    compose.dev()
    assert compose(READ).lines == ["kept"] * 2
    compose.dev("--docker --once")
    assert (compose(READ).lines, objects(compose, "deployments")) == (["kept"] * 2, [])


@needs_buildah
def test_run_has_the_entry_point_of_a_service_that_dev_syncs_and_watch_takes_it_over(compose):
    (compose.folder / "Dockerfile").write_text(f'FROM {IMAGE}\nENTRYPOINT ["env", "BY=image"]\n')
    compose.define(web=service(build="."), own=service(build=".", entrypoint=["env", "BY=file"]))
    with compose.cluster.running(["dev" if word == "compose" else word for word in compose.command("")]) as dev:
        progress = Lines(dev, dev.stderr)
        until(lambda: any("watching for" in line for line in progress.seen), 240)
        assert [compose(f"run --rm {name} sh -c 'echo $BY'").out for name in ("web", "own")] == ["image\n", "file\n"]
        dev.send_signal(signal.SIGINT)
        dev.wait(120)
    with compose.beside("watch", until_it_prints="Watch enabled") as (process, _):
        process.send_signal(signal.SIGINT)
        process.wait(120)
        assert "'sextant dev' needs none" in process.stderr.read()
    assert (compose.states(), objects(compose, "deployments")) == ({"web": "running", "own": "running"}, [])
