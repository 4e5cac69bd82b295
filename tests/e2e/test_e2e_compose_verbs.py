"""``sextant compose`` on a real node. A test's docstring names the scenarios of Compose's ``pkg/e2e`` that guide it."""

import contextlib
import hashlib
import json
import os
import pty
import random
import shlex
import signal
import subprocess
import sys
import termios
import uuid
from pathlib import Path

import pytest

from tests.e2e.test_e2e_dev import needs_buildah
from tests.e2e.test_e2e_dev_compose import running
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import IMAGE, Lines, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-verbs"), pytest.mark.timeout(900)]

HEALTHY = {"test": ["CMD", "true"], "interval": "1s", "timeout": "60s"}
UNHEALTHY = {"test": ["CMD", "false"], "interval": "1s", "retries": 1}


def service(script="exec sleep inf", **keys):
    image = {} if "build" in keys else {"image": IMAGE}
    return {**image, "command": ["sh", "-c", script], "init": True, **keys}


def after(name, condition, **keys):
    return {name: {"condition": f"service_{condition}", **keys}}


class Compose:
    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.name = cluster, folder, folder.name
        folder.mkdir(parents=True)

    def define(self, file="compose.yaml", top=None, **services):
        (self.folder / file).write_text(json.dumps({"services": services, **(top or {})}))

    def command(self, line, *variables):
        start = ["env", f"--chdir={self.folder}", f"SEXTANT_DATA_DIR={self.cluster.data_dir}", *variables]
        return [*start, sys.executable, "-m", "sextant", "compose", "--no-install", *shlex.split(line)]

    def __call__(self, line, *variables, code=0, stdin=None):
        done = self.cluster.run(self.command(line, *variables), stdin=stdin, timeout=240)
        assert done.code == code, f"{line}\n{done.out}\n{done.err}"
        return done

    def dev(self, flags="--once", *variables, code=0):
        command = ["dev" if word == "compose" else word for word in self.command(flags, *variables)]
        done = self.cluster.run(command, timeout=240)
        assert done.code == code, done.err
        return done

    def start(self, form):
        """Start the project as ``containers`` or as ``workloads``."""
        return self.dev() if form == "workloads" else self("up -d")

    def containers(self, flags=""):
        rows = map(json.loads, self(f"{flags} ps -a --format json").lines)
        return {row["Name"].removeprefix(f"{self.name}-").removesuffix("-1"): row for row in rows}

    def states(self, flags=""):
        return {name: row["State"] for name, row in self.containers(flags).items()}

    def ask(self, port):
        return self.cluster.run(["curl", "-sm5", "--noproxy", "*", f"http://127.0.0.1:{port}/"]).out.strip()

    @contextlib.contextmanager
    def beside(self, line, *, until_it_prints):
        with self.cluster.running(self.command(line)) as process:
            output = Lines(process)
            until(lambda: process.poll() is not None or any(until_it_prints in one for one in output.seen), 240)
            assert process.poll() is None, process.stderr.read()
            yield process, output.seen

    def at_terminal(self, line, typed):
        """Return the exit code and the screen of a command that gets ``typed`` after it has printed a question mark."""
        master, slave = pty.openpty()
        termios.tcsetwinsize(slave, (33, 101))
        command, screen = [*self.cluster.prefix, *self.command(line)], b""
        with subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave) as process:
            os.close(slave)
            with contextlib.suppress(OSError):  # EIO is the end
                while piece := os.read(master, 4096):
                    screen += piece
                    if b"?" in piece:
                        os.write(master, typed)
        os.close(master)
        return process.returncode, screen.decode()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with network_namespace() as prefix, running(tmp_path_factory.mktemp("verbs"), prefix) as cluster:
        yield cluster


@pytest.fixture(params=["containers", "workloads"])
def form(request):
    """Runs a test on the containers of ``compose``, and on the workloads of ``dev``."""
    return request.param


@pytest.fixture
def compose(cluster, tmp_path):
    project = Compose(cluster, tmp_path / f"shop{uuid.uuid4().hex[:4]}")
    yield project
    project(f"-p {project.name} --profile * down -v -t=0 --remove-orphans")


def test_up_is_idempotent_and_ps_port_ls_and_logs_describe_it(compose):
    """LocalComposeUp, Ps, LocalComposeLogs, DownComposefileInParentFolder."""
    serve = "echo one; echo two; echo hi >/tmp/index.html; exec httpd -f -p 80 -h /tmp"
    web = service(serve, ports=["5000:80"], depends_on=after("my_db", "healthy"), environment=["X"])
    compose.define(web=web, my_db=service("echo ready; exec sleep inf", healthcheck=HEALTHY))
    first = compose("up -d")
    assert first.err.index("my_db-1 Healthy") < first.err.index(f"Container {compose.name}-web-1 Started")
    again = compose("up -d", "PYTHONPROFILEIMPORTTIME=1")
    assert (again.out, again.err.count("-1 Running"), "sextant._tools.compose.workloads" in again.err) == ("", 2, False)
    header, db, row = compose("ps").lines
    assert header.split() == ["NAME", "IMAGE", "COMMAND", "SERVICE", "CREATED", "STATUS", "PORTS"]
    assert ("(healthy)" in db, row.endswith("8080/tcp, 127.0.0.1:5000->80/tcp")) == (True, True)
    assert compose("port web 80").out == "127.0.0.1:5000\n"
    until(lambda: compose.ask(5000) == "hi")
    compose.define("pulled.yaml", app={"image": "127.0.0.1:5000/app:1"})
    assert "is lent to the Service" in compose("-p pulled -f pulled.yaml pull", code=1).err
    assert f'"Name":"{compose.name}","Status":"running(2)"' in compose("ls --format json").out
    assert compose("logs").lines == ["my_db-1  | ready", "web-1    | one", "web-1    | two"]
    assert compose("logs --tail=1 --since 1h --no-log-prefix web").out == "two\n"
    changed = compose("up -d", "X=1").err
    assert ("my_db-1 Running" in changed, "web-1 Recreate" in changed) == (True, True)
    (compose.folder / "sub").mkdir()
    down = compose("down", "env", "--chdir=sub").err
    assert down.index("web-1 Stopped") < down.index("my_db-1 Stopping")
    assert compose.states() == {}


def test_exec_has_users_folders_variables_pipes_and_terminals(compose):
    """LocalComposeExec, LocalComposeExecOneOff, Exec."""
    compose.define(web=service(user="nobody", environment={"A": "old"}))
    compose("run -d -e WHO=one-off web")
    until(lambda: list(compose.states().values()) == ["running"])
    assert compose("exec web sh -c 'echo $WHO'").out == "one-off\n"
    assert 'service "web" is not running container #1' in compose("exec --index 1 web true", code=1).err
    compose("up -d")
    script = "sh -c 'echo $(id -u) $PWD $A $B ${C-unset} $WHO; cat >&2; exit 7'"
    done = compose(f"exec -u root -w /etc -e A=new -e B -e C web {script}", "B=b", stdin="piped", code=7)
    assert (done.out, done.err) == ("0 /etc new b unset\n", "piped")
    assert "executable file not found" in compose("exec web nothing", code=127).err
    assert "unable to find user" in compose("exec -u absent web true", code=126).err
    compose("exec -d web sh -c 'while ! test -e /tmp/go; do echo; sleep .1; done; id -u >/tmp/id'")
    assert compose("exec web sh -c 'touch /tmp/go; until grep . /tmp/id; do sleep .1; done'").out == "65534\n"
    code, screen = compose.at_terminal("exec web sh -c 'echo code?; read c; stty size; exit $c'", b"5\r")
    assert (code, "33 101" in screen) == (5, True)


def test_run_starts_dependencies_and_runs_once(compose):
    """ComposeRun, ComposeRunDeps, ComposeRunNotRequiredDeps, RemoveOrphans, RunEnvFile."""
    db = service("echo db >/data/index.html; exec httpd -f -h /data", volumes=["/data"], healthcheck=HEALTHY)
    needs = after("db", "healthy") | after("extra", "started", required=False)
    back = service("echo once >>/out/runs; exit 3", depends_on=needs, restart="always", volumes=[".:/out"])
    compose.define(back=back, db=db, front=service(), extra=service(profiles=["x"]))
    assert "db" not in compose("run --rm --no-deps --name first back true").err
    compose("run --name kept back", code=3)
    until(lambda: compose.states() == {"db": "running", "kept": "exited"})
    assert (compose.folder / "runs").read_text() == "once\n"
    done = compose("run --rm db sh -c 'ls /data; wget -qO- http://db'")
    assert (done.out, "orphan containers ([kept])" in done.err) == ("db\n", True)
    (compose.folder / "vars").write_text("A=file\n")
    flags = "--env-from-file vars -e 'B=$(A)' -u nobody -v .:/foo -w /foo --entrypoint 'sh -c'"
    done = compose(f"run --rm {flags} front 'echo $A $B $(id -u) v*'", "COMPOSE_IGNORE_ORPHANS=True")
    assert (done.out, "orphan" in done.err) == ("file $(A) 65534 vars\n", False)
    compose("run --rm db nothing", "COMPOSE_REMOVE_ORPHANS=1", code=1)
    assert compose.states() == {"db": "running"}


def test_run_loses_no_byte_and_passes_on_terminals_and_signals(compose, form):
    """ComposeRunPipedInput."""
    compose.define(web=service())
    compose.start(form)
    (file := compose.folder / "dump").write_bytes(data := random.Random(1).randbytes(6 << 20))
    slow = f"{shlex.join(compose.command('run --rm web cat'))} <{file} | (dd bs=1 count=1; sleep 4; cat) | sha256sum"
    assert compose.cluster.run(["sh", "-c", slow], timeout=240).out[:64] == hashlib.sha256(data).hexdigest()
    assert compose("run --rm web tty", stdin="unread" * 100_000, code=1).out == "not a tty\n"
    code, screen = compose.at_terminal("run --rm web sh -c 'stty size; echo code?; read c; exit $c'", b"6\r")
    assert (code, "33 101" in screen) == (6, True)
    trapping = "run --rm web sh -c 'trap \"exit 9\" INT; echo set; while sleep .1; do :; done'"
    with compose.beside(trapping, until_it_prints="set") as (process, _):
        process.send_signal(signal.SIGINT)
        assert process.wait(120) == 9


def test_run_publishes_only_the_ports_that_are_asked_for(compose):
    """ComposeRunPorts, ComposeRunRmStopSignal."""
    compose.define(web=service("echo $${WHO:-web} >/tmp/index.html; exec httpd -f -h /tmp", ports=["5082:80"]))
    compose("up -d")
    compose("run -d --rm -p 5083:80 -e WHO=other web")
    until(lambda: (compose.ask(5082), compose.ask(5083)) == ("web", "other"))
    assert "port is already allocated" in compose("run --rm --service-ports web", code=1).err
    compose("kill")
    until(lambda: compose.states() == {"web": "exited"})
    compose("run -d --service-ports -e WHO=debugger web")
    until(lambda: [compose.ask(5082) for _ in range(20)] == ["debugger"] * 20)


def test_stop_start_restart_kill_and_rm(compose):
    """StartStop, StartStopWithDependencies, StartStopWithOneOffs, StartAlreadyRunning, StopAlreadyStopped,
    StartStopMultipleServices, UpNoDeps, Rm."""
    bar = service("trap 'echo reloaded' HUP; echo begun; while sleep .2; do :; done", restart="always")
    compose.define(foo=service(depends_on=after("bar", "started", restart=True)), bar=bar)
    assert "bar-1" not in compose("up -d --no-deps foo").err
    compose("run -d --name once foo")
    compose("stop foo")
    assert compose.states() == {"foo": "exited", "bar": "running", "once": "running"}
    assert compose("stop foo bar").err.count("-1 Stopped") == 2
    assert (" running(1) " in compose("ls").out, " exited(2), running(1) " in compose("ls -a").out) == (True, True)
    assert compose("start foo").err.count("-1 Started") == 2
    assert compose("start bar").out == ""
    assert compose("restart bar").err.count("-1 Started") == 2
    until(lambda: compose("logs bar").out.count("begun") == 3)
    compose("kill -s HUP bar")
    until(lambda: "reloaded" in compose("logs bar").out)
    compose("kill bar")
    compose("rm", stdin="n\n")
    assert compose.containers()["bar"]["Status"].startswith("Exited (137)")
    assert compose("rm -f").out == f"Going to remove {compose.name}-bar-1\n"
    compose("rm -sf foo")
    assert compose.states() == {"once": "running"}


def test_profiles_and_orphans_are_left_alone(compose):
    """NoProfileUsage, ActiveProfileViaTargetedService, RestartWithProfiles, StartStopMultipleFiles, RemoveOrphaned."""
    compose.define(web=service(), tool=service(profiles=["tools"]))
    compose.define("other.yaml", other=service())
    assert "web" not in compose("up -d tool").err
    assert "tool" not in compose("up -d").err
    assert "orphan" in compose("-f other.yaml up -d").err
    assert "tool-1 Started" in compose("restart tool").err
    compose("stop")
    assert compose.states() == {"web": "exited", "tool": "running", "other": "running"}
    compose("down --remove-orphans")
    assert compose.states() == {"tool": "running"}


def test_an_attached_up_prints_both_streams_and_passes_exit_codes_on(compose):
    """CascadeStop, CascadeFail, UpExitCodeFrom, UpExitCodeFromContainerKilled, StdoutStderr, InitContainer."""
    fail = service("exit 42", depends_on=after("first", "completed_successfully"))
    compose.define(first=service("echo prepared"), ok=service("echo out; echo err >&2"), fail=fail, idle=service())
    done = compose("up ok")
    assert sorted(done.lines) == ["Attaching to ok-1", "ok-1  | out", "ok-1 exited with code 0"]
    assert "ok-1  | err" in done.err
    done = compose("up --abort-on-container-failure", code=42)
    assert {"first-1 exited with code 0", "fail-1 exited with code 42", "idle-1 exited with code 143"} <= {*done.lines}
    assert (done.out.count("| out"), done.out.count("| prepared")) == (1, 1)
    compose("up --menu=false --exit-code-from=fail fail", code=42)
    compose("up --exit-code-from idle ok idle", code=143)
    assert "idle-1 Stopped" in compose("up --abort-on-container-exit ok idle").err


def test_ctrl_c_stops_the_named_services_and_logs_follow_a_restart(compose):
    """UpDependenciesNotStopped, CascadeIgnoresOneOffContainer, LocalComposeLogsFollow."""
    compose.define(app=service("echo hello; exec sleep inf", depends_on=["db"]), db=service("echo db; exec sleep inf"))
    with compose.beside("up --abort-on-container-exit app", until_it_prints="hello") as (process, _):
        compose("run --rm app true")
        process.send_signal(signal.SIGINT)
        assert process.wait(120) == 130
    assert compose.states() == {"app": "exited", "db": "running"}
    with compose.beside("logs -f", until_it_prints="| db") as (process, seen):
        compose("start")
        until(lambda: sum("hello" in line for line in seen) == 2)
        compose("stop")
        assert process.wait(120) == 0


def test_up_fails_with_its_dependencies_and_waits_for_health(compose):
    """UpServiceUnhealthy, UpWithDependencyExit, UpWithDependencyNotRequired, UpWait, UpWaitTimeout."""
    compose.define(
        sick=service(healthcheck=UNHEALTHY),
        dead=service("exit 1", healthcheck=UNHEALTHY | {"retries": 999}),
        slow=service(healthcheck=UNHEALTHY | {"retries": 999}),
        job=service("true"),
        a=service(depends_on=after("sick", "healthy")),
        b=service(depends_on=after("dead", "healthy")),
        c=service(depends_on=after("sick", "healthy", required=False)),
        d=service(depends_on=after("job", "completed_successfully"), healthcheck=HEALTHY),
    )
    assert f"container {compose.name}-sick-1 is unhealthy" in compose("up -d a", code=1).err
    assert f"dependency failed to start: container {compose.name}-dead-1 exited (1)" in compose("up b", code=1).err
    assert 'optional dependency "sick" failed to start' in compose("up -d c").err
    assert "d-1 Healthy" in compose("up --wait d").err
    assert "application not healthy after 1s" in compose("up --wait --wait-timeout 1 slow", code=1).err


def test_down_keeps_volumes_and_with_v_removes_only_the_projects_own(compose, cluster, tmp_path):
    """RecreateWithNoDeps."""
    db = service(volumes=["data:/v/named", "/v/anonymous", "shared:/v/external"])
    volumes = {"volumes": {"data": {}, "shared": {"external": True, "name": "shared"}}}
    namesake = Compose(cluster, tmp_path / "elsewhere" / compose.name)
    compose.define(top=volumes, db=db)
    namesake.define(top=volumes, db=service(volumes=["data:/v/named"]))
    compose.define("test.yaml", volumes | {"name": "tests"}, db=service(volumes=["data:/v/named"]))
    look = "exec db sh -c 'cd /v; echo */x'"
    advice = shlex.split(compose("up -d", code=1).err.partition("to make an empty one: ")[2].splitlines()[0])
    apply = [sys.executable, "-m", "sextant", "apply", "-f", "-"]
    made = cluster.run(apply, stdin=advice[1], env={"SEXTANT_DATA_DIR": str(cluster.data_dir)})
    assert made.code == 0, made.err
    compose("up -d")
    compose("exec db touch /v/named/x /v/anonymous/x /v/external/x")
    for other, flags in ((namesake, ""), (compose, "-f test.yaml")):
        assert "is not running" in other(f"{flags} {look}", code=1).err
        assert other(f"{flags} run --rm db ls /v/named").out == ""
        assert "_data Removed" in other(f"{flags} down -v").err
    for line, left in (
        ("up -d --force-recreate", "anonymous external named"),
        ("up -dV --no-deps db", "external named"),
        ("down -v", "external"),
    ):
        compose(line)
        compose("up -d")
        assert compose(look).out.replace("/x", "").strip() == left


def test_cp_copies_files_and_folders_to_every_replica_and_back(compose, form):
    """Copy."""
    compose.define(web=service(user="nobody", scale=2))
    (compose.folder / "tree").mkdir()
    (compose.folder / "tree/a").write_text("a")
    compose.start(form)
    compose("cp tree web:/etc")
    compose("cp --index=2 tree/a web:/etc/tree/b")
    compose("cp --index 2 web:/etc/tree back")
    assert {file.name: file.read_text() for file in (compose.folder / "back").iterdir()} == {"a": "a", "b": "a"}
    compose("cp web:/etc/tree/a .")
    assert (compose.folder / "a").read_text() == "a"
    problem = "No such file" if form == "workloads" else "Could not find the file"
    assert problem in compose("cp web:/etc/tree/b .", code=1).err


@needs_buildah
def test_an_image_is_built_when_it_is_missing_or_asked_for(compose):
    """RunBuildOnceDependency, RunBuildOnceNoDeps, UpWithBuildDependencies, BuildDependsOn, PullNoImageNameGiven."""
    base = {"context": ".", "dockerfile_inline": f"FROM {IMAGE}\nENV BASE=base"}
    (compose.folder / "Dockerfile").write_text("FROM own-base\nARG V=1\nRUN echo $BASE $V >/v; echo step$((6*7))")
    compose.define(web=service(build=".", depends_on=["base"]), base=service(build=base, image="own-base"))
    assert "No such image" in compose("up -d --no-build", code=1).err
    done = compose("run --rm web cat /v")
    assert (done.out, done.err.count(" Built")) == ("base 1\n", 2)
    assert "Building" not in compose("up -d").err
    assert "step42" in compose("build --no-cache web").err
    compose("build -q --build-arg V=2 web")
    assert "base-1 Running" in compose("up -d").err
    assert compose("exec web cat /v").out == "base 2\n"
    assert "Skipped No image to be pulled" in compose("pull web").err
    removed = compose("down --rmi local").err
    assert (f"Image {compose.name}-web Removed" in removed, "own-base" in removed) == (True, False)


@needs_buildah
def test_down_removes_a_shared_image_with_its_last_user(compose):
    (compose.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nENV PROJECT={compose.name}")
    compose.define(web=service(build="."), worker=service(build="."))
    compose("up -d")
    assert f"Image {compose.name}-web Resource is still in use" in compose("down --rmi local web").err
    removed = compose("down --rmi local").err
    assert [removed.count(f"Image {compose.name}-{name} Removed") for name in ("web", "worker")] == [1, 1]
    assert "No such image" in compose("up -d --no-build", code=1).err


def test_images_volumes_stats_and_scale_describe_and_change_the_replicas(compose):
    """Images, Volumes, ScaleBasicCases, ScaleDownAndRecreate."""
    limited = service(volumes=["data:/data"], mem_limit="64m", init=False, stop_grace_period="0s")
    compose.define(top={"volumes": {"data": {}, "logs": {}}}, web=limited, other=service(volumes=["logs:/logs"]))
    compose("up -d")
    (image,) = json.loads(compose("images --format json web").out)
    assert (image["ContainerName"], image["Platform"][:6]) == (f"{compose.name}-web-1", "linux/")
    assert (image["Repository"] in IMAGE, image["Size"] > 0, compose("images -q").lines) == (
        True,
        True,
        [image["ID"][7:]],
    )
    assert compose("volumes -q").lines == [f"{compose.name}_data", f"{compose.name}_logs"]
    compose("exec web touch /data/mark")
    assert Path(compose("volumes --format {{.Mountpoint}} web").out.strip(), "mark").exists()
    usage = json.loads(compose("stats --no-stream --format json web").out)
    assert (usage["MemUsage"].partition(" / ")[2], usage["CPUPerc"][-1], int(usage["PIDs"]) > 0) == ("64MiB", "%", True)
    compose("scale web=2")
    assert compose.states() == {"web": "running", "web-2": "running", "other": "running"}
    compose("scale web=0")
    assert compose.states() == {"other": "running"}


def test_events_and_wait_see_the_end_of_a_container(compose):
    """WaitOnFaster, WaitAndDrop."""
    compose.define(job=service("until test -e /go; do sleep .1; done; exit 4"), other=service())
    compose("up -d")
    with (
        compose.cluster.running(compose.command("events --json")) as events,
        compose.cluster.running(compose.command("wait --down-project job")) as waiting,
    ):
        seen = Lines(events).seen
        until(lambda: compose("restart other") and any('"action":"start"' in line for line in seen), 240)
        compose("exec -d job touch /go")
        assert waiting.wait(240) == 4
        until(lambda: any('"action":"destroy"' in line and '"service":"job"' in line for line in seen))
    ends = [event for event in map(json.loads, seen) if (event["action"], event["service"]) == ("die", "job")]
    assert [(one["attributes"]["name"], one["attributes"]["exitCode"]) for one in ends] == [
        (f"{compose.name}-job-1", "4")
    ]
    assert compose.states() == {}


def test_attach_passes_on_input_and_the_exit_code_and_detaches(compose):
    """AttachRestart."""
    asking = "while :; do echo code?; read -t 1 c && exit $$c; done"
    compose.define(shell=service(asking, stdin_open=True, tty=True, init=False, stop_grace_period="0s"))
    compose("up -d")
    assert "stdin is not a terminal" in compose("attach shell", stdin="", code=1).err
    assert compose.at_terminal("attach --detach-keys ctrl-x shell", b"\x18")[0] == 0
    assert compose.states() == {"shell": "running"}
    assert compose.at_terminal("attach shell", b"7\r")[0] == 7


def test_run_takes_capabilities_and_kill_takes_orphans_if_a_variable_says_so(compose):
    """ComposeRunCapabilities."""
    compose.define(web=service(), old=service())
    compose("up -d")
    compose("run --rm web chown nobody /tmp")
    assert "not permitted" in compose("run --rm --cap-drop CHOWN --label a=b web chown nobody /tmp", code=1).err
    compose("exec web chown nobody /tmp")
    compose.define(web=service())
    compose("kill")
    until(lambda: compose.states() == {"web": "exited", "old": "running"})
    compose("kill", "COMPOSE_REMOVE_ORPHANS=1")
    until(lambda: compose.states() == {"web": "exited", "old": "exited"})


def test_the_rarer_commands_and_flags_succeed(compose):
    compose.define(web=service())
    compose("up -d")
    lines = ["pause", "unpause", "top", "export -o files.tar web", "commit web", "exec --privileged web true"]
    lines += ["events --until 0s", "--all-resources up -d", "create --scale web=1"]
    for line in lines:
        compose(line)
    assert compose.states() == {"web": "running"}


def test_pull_reports_failures(compose):
    """PullImagePresentLocally, PullFailure, PullIgnoreFailures."""
    compose.define(here=service(pull_policy="missing"), gone=service(image="127.0.0.1:9/gone"))
    assert "Skipped Image is already present locally" in compose("pull", code=1).err
    assert "gone Error" in compose("pull --ignore-pull-failures").err


@needs_buildah
def test_watch_syncs_and_rebuilds(compose):
    """Watch, WatchRebuildIgnoresDependencies."""
    for name, text in {
        "Dockerfile": f"FROM {IMAGE}\nCOPY index.html lock /app/",
        "index.html": "one",
        "lock": "1",
    }.items():
        (compose.folder / name).write_text(text)
    rules = [
        {"action": "sync", "path": "index.html", "target": "/app/index.html"},
        {"action": "rebuild", "path": "lock"},
    ]
    web = service(
        "echo lock $$(cat /app/lock); exec httpd -f -h /app",
        build=".",
        ports=["5084:80"],
        develop={"watch": rules},
        depends_on=["db"],
    )
    compose.define(web=web, db=service())
    compose("up -d")
    with compose.beside("up --watch", until_it_prints="Watch enabled") as (process, seen):
        before = compose("ps -q").lines
        (compose.folder / "index.html").write_text("two")
        until(lambda: compose.ask(5084) == "two")
        assert compose("ps -q").lines == before
        (compose.folder / "lock").write_text("2")
        until(lambda: any("lock 2" in line for line in seen), 240)
        assert compose("ps -q db").lines == before[:1]
        process.send_signal(signal.SIGINT)
        assert process.wait(120) == 130


def test_the_verbs_work_on_manifests(compose):
    labels = {"app": "api"}
    pod = {"containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "inf"]}], "shareProcessNamespace": True}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    (compose.folder / "k8s").mkdir()
    manifest = f"apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: api}}\nspec: {json.dumps(spec)}\n"
    (compose.folder / "k8s/api.yaml").write_text(manifest)
    for line in ("up -d", "build", "pull"):
        assert "'sextant dev' runs a folder that has manifests" in compose(line, code=1).err
    compose.dev()
    assert compose("run --rm api echo once").out == "once\n"
    compose("restart")
    assert compose("exec -w /etc api pwd").out == "/etc\n"
    compose("down")
    assert compose.states() == {}


def test_wait_has_the_exit_code_of_a_detached_run_with_rm(compose):
    compose.define(task=service("sleep 15; exit 7"))
    compose("run -d --rm task")
    assert "exited with status code 7" in compose("wait task", code=7).out


@pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
def test_an_ordinary_users_up_starts_the_cluster(machine):  # noqa: F811
    with running(*machine) as cluster:
        compose = Compose(cluster, cluster.root / "shop")
        compose.define(web=service("echo hi >/tmp/index.html; exec httpd -f -h /tmp", ports=["5000:80"]))
        compose("up -d")
        until(lambda: compose.ask(5000) == "hi")
        cluster.stop()
        assert "is stopped" in compose("ps").err
        assert "web-1 Started" in compose("up -d").err
        assert compose("exec -u nobody web id -u").out == "65534\n"
        assert compose("run --rm web cat", stdin="piped").out == "piped"
        assert compose.at_terminal("run --rm web sh -c 'echo code?; read c; exit $c'", b"4\r")[0] == 4
        compose("cp compose.yaml web:/")
        compose.dev()
        compose("exec web touch /of-dev")
        assert "wrote outside volumes are now in" in compose("up -d").err
        compose("down")


def test_what_a_command_writes_into_plain_sources_reaches_the_folder(compose):
    (compose.folder / "requirements.txt").write_text("")
    (compose.folder / "app.py").write_text("import http.server as h\nh.test(h.SimpleHTTPRequestHandler, port=8000)\n")
    compose.dev("--once --no-instrument")
    for verb in ("exec", "run"):
        compose(f"""{verb} {compose.name} python3 -c 'open("by_{verb}.sql", "w").write("1"); exit(3)'""", code=3)
        assert (compose.folder / f"by_{verb}.sql").read_text() == "1"


@pytest.mark.long
def test_nothing_starts_without_a_writable_mount_and_a_built_service_has_time_to_stop(compose):
    outside = compose.folder.parent / "outside"
    (compose.folder / "Dockerfile").write_text(f"FROM {IMAGE}\n")
    script = "trap 'sleep 3; echo saved >>/data/log; exit' TERM; touch /data/up; sleep inf & wait"
    database = {"build": ".", "command": ["sh", "-c", script], "volumes": ["../outside:/data"]}
    compose.define(db=database, other=service("exec sleep inf", init=True, stop_grace_period="1h"))
    flag = f"--allow-path {outside}"
    for line in ("up -d", "run db true"):
        assert flag in compose(line, code=1).err
    assert flag in compose.dev(code=1).err
    assert compose.states() == {}
    compose("up -d other")
    compose(f"{flag} --yes up -d")
    for line in ("restart", "down"):  # neither waits for the end of the other's hour
        until((outside / "up").exists)
        (outside / "up").unlink()
        compose(line)
    assert (outside / "log").read_text() == "saved\nsaved\n"


@needs_buildah
def test_down_removes_an_image_that_was_built_with_other_arguments(compose):
    (compose.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nARG V\nENV PROJECT={compose.name}$V")
    compose.define(web=service(build={"context": ".", "args": {"V": "1"}}))
    compose("up -d")
    compose.define(web=service(build={"context": ".", "args": {"V": "2"}}))
    assert f"Image {compose.name}-web Removed" in compose("down --rmi local").err
