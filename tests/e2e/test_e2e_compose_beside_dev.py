"""``sextant compose`` on a project that ``dev`` runs: the commands that reach its workloads, and the takeover."""

import contextlib
import json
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


def folder_of_archives(compose):
    namespace = objects(compose, "pods")[0]["metadata"]["namespace"]
    return compose.cluster.data_dir / "set-aside" / f"{namespace}.{compose.name}"


@contextlib.contextmanager
def no_place_for_archives(compose):
    folder = folder_of_archives(compose)
    folder.parent.mkdir(exist_ok=True)
    folder.touch()
    yield folder
    folder.unlink()


def test_nine_commands_reach_the_workloads_and_the_others_say_why_not(compose):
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
    refused = ["stop", "kill", "rm -sf", "pause", "top", "events", "wait web"]
    refused += ["images", "volumes", "stats", "attach web", "watch --no-up", "exec --privileged web true"]
    for line in [*refused, "run -v .:/v web true", "run --build web true"]:
        assert "workloads of 'sextant dev'" in compose(line, code=1).err
    compose("start")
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
    with no_place_for_archives(compose) as folder:
        assert "cannot be set aside" in compose("up -d web", code=1).err
    assert compose.states() == {"my_db": "exited", "web": "exited", "tool": "exited"}
    compose("start web")
    assert compose.states() == {"my_db": "exited", "web": "running", "tool": "exited"}
    assert len(objects(compose, "deployments")) == 3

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

    compose("stop -t0 tool")
    compose("up -d web")
    assert compose.states()["tool"] == "exited"

    compose("--profile * down -t0")
    compose.dev()
    assert compose(READ).lines == ["kept"] * 2
    compose.dev("--docker --once")
    assert (compose(READ).lines, objects(compose, "deployments")) == (["kept"] * 2, [])


def test_a_service_that_ran_brings_neither_its_profile_nor_its_finished_jobs_along(compose):
    tools = {"profiles": ["tools"]}
    job = service("echo ran >>/v/runs", volumes=["data:/v"], user="0", **tools)
    tool = service(depends_on=after("job", "completed_successfully"), volumes=["/own"], user="0", **tools)
    web = service(volumes=["data:/v"])
    compose.define(top=DATA, web=web, job=job, tool=tool)
    compose.dev("--once --profile tools")
    compose("exec tool touch /own/kept")
    optional = after("reset", "started", required=False)
    compose.define(top=DATA, web=web | {"depends_on": optional}, job=job, tool=tool, reset=service(**tools))
    compose("up -d --renew-anon-volumes")
    assert compose.states() == {"web": "running", "tool": "running", "job": "created"}
    assert (compose("exec web cat /v/runs").out, compose("exec tool ls /own").out) == ("ran\n", "kept\n")


def test_the_anonymous_volumes_of_replicas_are_set_aside_after_the_given_timeout(compose):
    deaf = service("trap '' TERM; exec sleep inf", stop_grace_period="1h")
    compose.define(web=deaf | {"volumes": ["/v/own", "/v/empty"], "scale": 2, "user": "0"})
    compose.dev()
    for index in (1, 2):
        compose(f"exec --index {index} web sh -c 'mkdir /v/own/dev; echo {index} >/v/own/dev/number'")
    printed = compose("up -d -t 1").err
    found = []
    for path in folder_of_archives(compose).iterdir():
        assert f"/v/own, /v/empty, which no container gets, are now in {path}" in printed
        with tarfile.open(path) as archive:
            found.append(archive.extractfile("v/own/dev/number").read())
    assert sorted(found) == [b"1\n", b"2\n"]


@pytest.mark.parametrize("consent", ["flag", "answer"])
def test_what_gets_no_successor_is_deleted_only_with_consent(compose, consent):
    top = {"secrets": {"key": {"environment": "PATH"}}}
    web = service("exec httpd -f -p 8080", secrets=["key"], ports=["5086:8080"])
    compose.define(top=top, web=web, old=service())
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "token"}}
    (compose.folder / "token.yaml").write_text(json.dumps(secret))
    compose.dev("--once -f compose.yaml -f token.yaml")
    compose("run -d --name migration web")
    compose.define(top=top, web=web)
    before = compose("ps -q web").lines
    for line in ("--yes up -d", "create", "scale web=2", "watch"):
        assert "replace these: deployment/old, migration, secret/token\n" in compose(line, code=1, stdin="y\n").err
    assert "replace these: secret/token\n" in compose("up -d", "COMPOSE_REMOVE_ORPHANS=1", code=1).err
    assert compose.at_terminal("up -d", b"n\n")[0] == 1
    assert (compose("ps -q web").lines, len(objects(compose, "deployments,secrets"))) == (before, 4)
    if consent == "flag":
        compose("up -d --remove-orphans")
    else:
        assert compose.at_terminal("up -d", b"y\n")[0] == 0
    assert (compose.states(), objects(compose, "deployments")) == ({"web": "running"}, [])


def test_workloads_stay_while_a_setting_asks_for_them(compose):
    compose.define(web=service())
    compose.dev()
    before = compose("ps -q").lines
    assert "SEXTANT_COMPOSE_KUBERNETES asks" in compose("up -d", "SEXTANT_COMPOSE_KUBERNETES=1", code=1).err
    compose.define(top={"x-sextant": {"kubernetes": True}}, web=service())
    assert "'sextant dev --once'" in compose("up -d --remove-orphans", code=1).err
    assert compose("ps -q").lines == before


@pytest.mark.parametrize(
    ("line", "added"),
    [("create", {"new": "created"}), ("up --no-start", {"new": "created"}), ("scale web=2", {"web-2": "running"})],
)
def test_create_and_scale_take_over_and_leave_running_what_ran(compose, line, added):
    compose.define(db=service(), web=service())
    compose.dev()
    compose.define(db=service(), web=service(), new=service())
    compose(line)
    assert (compose.states(), objects(compose, "deployments")) == ({"db": "running", "web": "running"} | added, [])


def test_a_service_that_a_takeover_scales_to_zero_stays_away(compose):
    compose.define(db=service(), web=service())
    compose.dev()
    compose("scale web=0")
    compose("up -d db")
    assert compose.states() == {"db": "running"}


def test_watch_ends_if_its_takeover_fails_and_a_later_command_starts_what_ran(compose):
    db = service("touch /outside; exec sleep inf", user="0")
    compose.define(db=db, web=service())
    compose.dev()
    compose.define(db=db, web=service(image="127.0.0.1:9/missing"))
    assert "Watch enabled" not in compose("watch", code=1).out
    assert compose.states() == {"db": "running", "web": "running"}

    compose.define(db=db, web=service(working_dir="/etc/passwd/below"))
    with no_place_for_archives(compose):
        assert "cannot be set aside" in compose("watch web", code=1).err
    assert "Cannot mkdir" in compose("up -d web", code=1).err
    assert objects(compose, "deployments") == []
    compose.define(db=db, web=service())
    compose("up -d web")
    assert compose.states() == {"db": "running", "web": "running"}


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
