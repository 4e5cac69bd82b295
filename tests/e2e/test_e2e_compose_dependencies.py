"""What Compose services need of each other, within a project and between projects, on a real node."""

import re

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder
from tests.e2e.test_e2e_compose_verbs import UNHEALTHY, Compose, after, cluster, compose, service  # noqa: F401
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import IMAGE, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-needs"), pytest.mark.timeout(900)]


def server(text, **keys):
    return service(f"echo {text} >/tmp/index.html; exec httpd -f -p 80 -h /tmp", **keys)


@pytest.fixture
def other(compose):
    project = Compose(compose.cluster, compose.folder.with_name(f"other{compose.name}"))
    yield project
    project("down -t=0")


def with_dev(cluster, name):
    return Compose(cluster, cluster.root / name), Folder(cluster, name, {})


def test_a_service_is_created_until_it_is_started(cluster):
    compose, folder = with_dev(cluster, "waiting")
    check = UNHEALTHY | {"test": ["CMD", "test", "-e", "/tmp/well"]}
    job = service("true", depends_on=after("db", "healthy"))
    web = service(depends_on=after("job", "completed_successfully"))
    compose.define(db=service(healthcheck=check), job=job, web=web)
    assert compose("create db").err.count("-1 Created") == 1
    assert (compose("ls -q --filter name=waiting").out, compose("logs -f").out) == ("", "")
    assert "is unhealthy" in compose("up -d", code=1).err
    assert compose.states() == {"db": "running", "job": "created", "web": "created"}
    diagnosis = folder.sextant("why", ".", code=1).out
    assert ("healthcheck" in diagnosis, "is paused" in diagnosis, "suspended" in diagnosis) == (True, False, False)
    compose("exec db touch /tmp/well")
    until(lambda: compose.containers()["db"]["Health"] == "healthy", 120)
    compose("start")
    assert compose.states() == {"db": "running", "job": "exited", "web": "running"}
    compose("up --no-start --force-recreate web")
    assert compose.states() == {"db": "running", "job": "exited", "web": "created"}
    compose("down -t0")


def test_an_update_restarts_the_dependents_that_ask_for_it(compose):
    web = service("echo ran; exec sleep inf", depends_on=after("db", "started", restart=True))
    quiet = service("echo ran; exec sleep inf", depends_on=["db"], attach=False)
    compose.define(db=service(environment=["X"]), web=web, quiet=quiet)
    compose("up -d")
    assert "quiet-1 Running" in compose("up -d", "X=1").err
    until(lambda: compose("logs").lines == ["web-1  | ran"] * 2, 60)


def test_dev_does_without_an_optional_dependency_and_restarts_dependents(cluster):
    compose, folder = with_dev(cluster, "optional")
    needs = after("db", "started", restart=True) | after("seed", "completed_successfully", required=False)
    web = service("echo ran >>/out/web; exec sleep inf", volumes=["./out:/out"], depends_on=needs)
    for runs in (1, 2):
        compose.define(db=service(environment={"X": runs}), seed=service("exit 3"), web=web)
        done = folder.dev("--once")
        assert (done.code, "warning: the optional dependency job/seed failed" in done.err) == (0, True), done.err
        until(lambda runs=runs: len(folder.lines("web")) == runs, 60)
    compose("down -t0")


def test_a_stopped_service_holds_no_port(compose, other):
    compose.define(web=server("first", ports=["5091:80"]))
    other.define(site=server("second", ports=["5091:80"]))
    compose("up -d")
    assert "--any-port" in other("up -d", code=1).err
    assert "in place of 5091" in other("--any-port up -d").err
    other(f"-p {compose.name} stop web")
    other("up -d")
    until(lambda: other.ask(5091) == "second", 60)
    assert "5091 failed: port is already allocated" in compose("start", code=1).err
    other("stop")
    compose("start")
    until(lambda: other.ask(5091) == "first", 60)


def test_under_dev_a_node_with_root_gives_port_80(cluster):
    (compose, folder), (rival, rivals_folder) = with_dev(cluster, "low"), with_dev(cluster, "rival")
    compose.define(web=server("first", ports=["80:80"]))
    rival.define(site=server("second", ports=["80:80"]))
    for _ in range(2):
        done = folder.dev("--once")
        assert (done.code, "8080" in done.out + done.err, compose.ask(80)) == (0, False, "first"), done.err
    compose.define(renamed=server("third", ports=["80:80"]))
    assert folder.dev("--once").code == 0
    until(lambda: compose.ask(80) == "third", 60)
    refused = rivals_folder.dev("--once")
    assert (refused.code, "cannot be published at port 80" in refused.err) == (1, True), refused.err
    assert (rivals_folder.dev("--once", "--any-port").code, rival.ask(8080)) == (0, "second")
    rival.define(site=server("second", ports=["5000:443"]))
    refused = rivals_folder.dev("--once")
    assert re.search(r"the line '[-\w]+ 127\.0\.0\.1:5000'", refused.err), refused.err
    assert [one.dev("--delete").code for one in (folder, rivals_folder)] == [0, 0]


def test_under_dev_a_service_is_confined_runs_once_and_needs_its_external_resources(cluster):
    compose, folder = with_dev(cluster, "meaning")
    script = "grep Seccomp: /proc/self/status >>/out/rows; exit 1"
    services = {"db": service(), "seed": service(script, volumes=["./out:/out"])}
    for kind, keys in (("volumes", {"volumes": ["theirs:/v"]}), ("networks", {"networks": ["theirs"]})):
        compose.define(top={kind: {"theirs": {"external": True}}}, db=service(**keys))
        refused = folder.dev("--once")
        assert (refused.code, "found" in refused.err, compose.states()) == (1, True, {}), refused.err
    compose.define(**services)
    assert folder.dev("--once").code == 1
    assert (compose.states()["seed"], folder.lines("rows")) == ("exited", ["Seccomp:", "2"])
    compose.define(db=service())
    assert folder.dev("--once").code == 0
    compose("exec -d db kill 1")
    until(lambda: compose.states() == {"db": "exited"}, 60)
    again = folder.dev("--once")
    assert (again.code, compose.states()) == (0, {"db": "running"}), again.err
    assert "deleted deployment/db" in folder.dev("--delete").err


def test_projects_share_a_network_and_a_volume_and_keep_their_own_names(compose, other):
    compose.define(top={"volumes": {"data": {}}}, web=server("first", volumes=["data:/data"]), db=server("db"))
    top = {
        "volumes": {"data": {"external": True, "name": f"{compose.name}_data"}},
        "networks": {"theirs": {"external": True, "name": f"{compose.name}_default"}},
    }
    other.define(top=top, web=server("second", volumes=["data:/data"], networks={"theirs": {"aliases": ["guest"]}}))
    compose("up -d")
    other("--yes up -d")

    def ask(project, host):
        return project(f"exec web sh -c 'timeout 5 wget -q -O- http://{host}; true'").out.strip()

    until(lambda: [ask(other, "db"), ask(other, "web"), ask(compose, "guest")] == ["db", "second", "second"], 120)
    compose("exec web touch /data/kept")
    assert "still in use" in compose("down -v -t0").err
    assert other("exec web ls /data").lines == ["kept"]
    other("down -v -t0")
    assert "_data Removed" in compose("down -v").err
    assert "not found" in other("up -d", code=1).err


def test_cp_reaches_the_files_and_volumes_of_a_stopped_container(compose):
    script = "echo report >/tmp/report; cat /data/seed /tmp/report.in /data/report"
    compose.define(suite=service(script, volumes=["/data"]))
    compose("create")
    compose("cp suite:/etc/passwd .")
    assert "root" in (compose.folder / "passwd").read_text()
    (compose.folder / "seed").write_text("seeded\n")
    compose("cp seed suite:/data")
    assert "suite-1  | seeded" in compose("up").lines
    compose("cp suite:/tmp/report .")
    compose("cp report suite:/tmp/report.in")
    compose("cp report suite:/data")
    assert compose("up").lines.count("suite-1  | report") == 2


def test_cp_reaches_the_files_of_a_workload_that_has_ended(compose):
    compose.define(suite=service("echo report >/tmp/report"), db=service())
    compose.dev()
    until(lambda: compose.states()["suite"] == "exited", 60)
    compose("cp suite:/tmp/report .")
    assert (compose.folder / "report").read_text() == "report\n"


@needs_buildah
def test_a_build_starts_from_another_service_and_a_bare_variable_is_unset(compose):
    base = {"dockerfile_inline": f"FROM {IMAGE}\nENV KEPT=kept BARE=image"}
    build = {"dockerfile_inline": "FROM parent", "additional_contexts": {"parent": "service:base"}}
    compose.define(
        base=service(build=base), web=service("echo $$KEPT $${BARE-unset}", build=build, environment=["BARE"])
    )
    done = compose("run --rm web")
    assert (done.lines, "ignoring" in done.err) == (["kept unset"], False)
