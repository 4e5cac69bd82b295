"""``sextant compose`` without a cluster: its syntax, how it finds a project, and what it unpacks."""

import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from sextant._systems.containers.docker.times import human_duration
from sextant._tools.cli.compose.syntax import compose as group
from sextant._tools.cli.main import _command_line, cli
from sextant._tools.compose.archives import unpack
from sextant._tools.compose.cluster.removal import anonymous_claims, named_claims
from sextant._tools.compose.definition import Choice, load_definition
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.formatting import format_rows
from sextant._tools.compose.identity import find_record, new_name
from sextant._tools.project.records import Record
from tests.support.cli_runner import CliRunner
from tests.support.peers import needs_peer, peer

FILE = """\
services:
  web: {image: "web:${TAG:-1}", command: echo $$HOME, depends_on: [db], secrets: [key]}
  db: {image: db, volumes: ["db-facade:/a", "shared:/b", "./init:/c"]}
  tool: {build: ., profiles: [tools]}
volumes: {db-facade: {}, shared: {external: true}}
secrets: {key: {file: key}}
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (folder := tmp_path / "shop").mkdir()
    (folder / "sub").mkdir()
    files = {"compose.yaml": FILE, ".env": "TAG=2", "other.env": "TAG=3", "empty.env": "", "sub/c.yaml": FILE}
    for name, text in files.items():
        (folder / name).write_text(text)
    monkeypatch.chdir(folder)
    monkeypatch.setattr(
        "sextant._tools.project.deploying.target.start_cluster", lambda *_, **__: pytest.fail("it starts a cluster")
    )
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    for name in [name for name in os.environ if name.startswith(("COMPOSE_", "DOCKER_", "TAG"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return folder


def compose(line):
    return CliRunner().invoke(cli, ["compose", *line.split()])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("up --dry-run", "unknown flag: --dry-run"),
        ("--context prod down", "unknown flag: --context"),
        ("up -d --exit-code-from web", "--detach and --exit-code-from are incompatible"),
        ("up --build=maybe", 'invalid argument "maybe" for "--build"'),
        ("start", "has no container to start"),
        ("ps nothing", "no such service: nothing"),
        ("exec web true", 'service "web" is not running'),
        ("run -t -T web", "can't be used together"),
        ("run --no-tty=false web", "stdin is not a terminal"),
        ("--env-file absent config", "couldn't find env file"),
        ("logs --since yesterday", "failed to parse value as time"),
        ("cp a b", "unknown copy direction"),
        ("--project-directory .. up", "no configuration file provided: not found"),
    ],
)
def test_a_refusal_names_its_cause_and_starts_no_cluster(line, message, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "isatty", lambda _: False)
    result = compose(line)
    assert (result.exit_code, message in result.stderr) == (1, True), result.output
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("line", ["down -v", "ps -q", "ls -q", "stop", "logs -f", "rm -f", "kill"])
def test_without_a_cluster_there_is_nothing_to_show_or_remove(line):
    result = compose(line)
    assert (result.exit_code, result.stdout) == (0, "")


def test_flags_end_at_the_service():
    words = [
        "--rm=true",
        "-e",
        "--rm=x",
        "-Tu",
        "root",
        "-i=false",
        "-w=/a",
        "web",
        "ls",
        "--rm=false",
        "-h",
        "--",
        "-d",
    ]
    flags = group.commands["run"].make_context("run", words).params
    assert [flags[name] for name in ("rm", "env", "user", "interactive", "workdir")] == [
        True,
        ("--rm=x",),
        "root",
        False,
        "/a",
    ]
    assert flags["command"] == ("ls", "--rm=false", "-h", "--", "-d")


def test_a_link_named_docker_compose_is_the_command_and_dockers_plug_in():
    assert (
        _command_line("docker-compose", ["ps"])
        == _command_line("docker-compose", ["compose", "ps"])
        == ["compose", "ps"]
    )
    assert json.loads(compose("docker-cli-plugin-metadata").stdout)["SchemaVersion"] == "0.1.0"


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("config --images", "db web:2"),
        ("--env-file other.env config --images", "db web:3"),
        ("--env-file empty.env config --images", "db web:1"),
        ("-p mine config --images tool", "mine-tool"),
        ("-f sub/c.yaml --project-directory . config --images web tool", "db shop-tool web:2"),
        ("-p=mine --env-file other.env -f=compose.yaml config --images tool", "mine-tool"),
        ("config --profiles", "tools"),
    ],
)
def test_config_follows_the_flags_that_choose_the_project(line, words):
    assert compose(line).stdout.split() == words.split()


@pytest.mark.long
@needs_peer("docker-compose")
@pytest.mark.parametrize(
    "flags", ["", "-f sub/c.yaml", "-f sub/c.yaml --project-directory .", "--env-file empty.env -p x"]
)
def test_config_prints_what_compose_prints(flags):
    line = f"{flags} config --format json"
    theirs = subprocess.run([peer("docker-compose"), *line.split()], capture_output=True, check=True)
    assert json.loads(compose(line).stdout) == json.loads(theirs.stdout)


def test_a_file_above_is_found_unless_everybody_may_write_there(folder, monkeypatch):
    monkeypatch.chdir("sub")
    assert load_definition(Choice()).directory == folder
    folder.chmod(0o777)
    assert load_definition(Choice()) is None


def test_a_project_may_use_its_repository_but_not_the_home_directory(folder, monkeypatch):
    (folder.parent / ".git").mkdir()
    assert load_definition(Choice()).boundary.root == folder.parent
    monkeypatch.setenv("HOME", str(folder.parent))
    assert load_definition(Choice()).boundary.root == folder


def test_a_project_is_its_name_in_its_folder_unless_it_is_named(folder):
    old, elsewhere = Record("shop", "default", str(folder)), Record("shop", "dev-shop", "/else", compose_name="shop")
    renamed = Record("shop", "default", str(folder), compose_name="before")

    def found(records, **flags):
        return find_record(records, load_definition(Choice(**flags)), Choice(**flags), folder)

    assert found([elsewhere, old]) is old
    assert found([elsewhere], name="shop") is elsewhere
    assert (found([elsewhere, renamed]), found([old], name="tests")) == (None, None)
    by_file = Record("shop", "default", str(folder), frozenset({"persistentvolumeclaim/sub-db-facade"}))
    assert found([old, by_file], files=["sub/c.yaml"]) is by_file
    assert new_name([renamed], load_definition(Choice()), Choice()) == "shop-2"


def test_an_included_projects_secret_has_that_projects_variable():
    Path("compose.yaml").write_text("include: [sub/c.yaml]")
    Path("sub/c.yaml").write_text(FILE.replace("file: key", "environment: OWN_KEY"))
    Path("sub/.env").write_text("OWN_KEY=inner")
    assert load_definition(Choice()).model.variables["OWN_KEY"] == "inner"


def test_config_prints_yaml_without_empty_keys():
    Path("compose.yaml").write_text("services: {a: {image: b}}")
    services = "services:\n  a:\n    image: b\n    networks:\n      default: null\n"
    assert compose("config").stdout == f"name: shop\n{services}networks:\n  default:\n    name: shop_default\n"


def test_claims_are_told_apart():
    definition = load_definition(Choice())
    assert named_claims(definition, ["db"]) == {"shop-db-facade": "shop_db-facade"}
    assert anonymous_claims(definition, ["db"], ["shop-db-facade", "shop-db-0a1b2c", "shop-db-x-0a1b2c"]) == {
        "shop-db-0a1b2c"
    }


@pytest.mark.parametrize("name", ["top/../.env", "top/link/.env"])
def test_an_archive_cannot_write_outside_its_destination(name, folder):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, kind in (("top", tarfile.DIRTYPE), ("top/link", tarfile.SYMTYPE), (name, tarfile.REGTYPE)):
            member = tarfile.TarInfo(path)
            member.type, member.linkname = kind, str(folder)
            tar.addfile(member)
    with pytest.raises(RefusalError, match="would leave"):
        unpack(io.BytesIO(archive.getvalue()), "top", ".")
    assert (folder / ".env").read_text() == "TAG=2"


def test_ps_has_dockers_templates_and_durations():
    rows = [{"Name": "shop-web-1", "State": "running"}]
    assert format_rows(rows, r"table {{.Name}}\t{{upper .State}}") == ["NAME         STATE", "shop-web-1   RUNNING"]
    assert format_rows(rows, "{{json .}}") == format_rows(rows, "json")
    assert list(map(human_duration, (61, 5000, 5400, 200_000))) == [
        "About a minute",
        "About an hour",
        "2 hours",
        "2 days",
    ]


@pytest.mark.long
def test_the_quick_verbs_load_none_of_devs_machinery():
    modules = (f"sextant._tools.compose.{name}" for name in ("commands.run", "workloads.backend", "workloads.run"))
    script = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert {
        "sextant._tools.project.manifests.workloads",
        "sextant._tools.project.sources.project",
        "sextant._cluster.images",
    }.isdisjoint(loaded)


@pytest.mark.parametrize("destination", ["link", "link/", "link/c.yaml"])
def test_nothing_is_copied_through_a_link_in_the_destination(destination, folder):
    Path("link").symlink_to("sub")
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("c.yaml"))
    with pytest.raises(RefusalError, match="symbolic link"):
        unpack(io.BytesIO(archive.getvalue()), "c.yaml", destination)
    assert (folder / "sub/c.yaml").read_text() == FILE


@pytest.mark.parametrize(
    ("host", "code"), [("ssh://a.invalid", 1), ("a.invalid:2375", 1), ("tcp://[::1]:1", 0), ("unix:///absent", 0)]
)
def test_a_command_for_another_machine_is_refused(host, code, folder, monkeypatch):
    (context := folder / "contexts/meta" / hashlib.sha256(b"prod").hexdigest()).mkdir(parents=True)
    (context / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": host}}}))
    (folder / "config.json").write_text('{"currentContext": "prod"}')
    steps = ("DOCKER_CONFIG", str(folder), code), ("DOCKER_CONTEXT", "default", 0), ("DOCKER_HOST", host, code)
    for name, value, expected in steps:
        monkeypatch.setenv(name, value)
        result = compose("down -v")
        assert (result.exit_code, "another machine" in result.stderr) == (expected, bool(expected))


def test_down_of_a_project_that_was_never_up_says_nothing():
    done = compose("down")
    assert (done.exit_code, done.stderr) == (0, "")
    assert "No resource found" in compose("--project-directory / -p other down").stderr
