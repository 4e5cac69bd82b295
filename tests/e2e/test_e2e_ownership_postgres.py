"""Orders of commands that could start a second PostgreSQL on one data directory, and lose committed rows.

The image is made of this machine's PostgreSQL. After each command, rows are committed through every server that runs.
At the end the machine reboots, so that the rows are read from the disk and not from one server's memory.
"""

import contextlib
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from tests.support.clusters import needs_node, until
from tests.support.docker.images import PATH, layer_of
from tests.support.ownership.machine import CURRENT, LAST, Machine, Releases, open_folder, parent_of
from tests.support.rootless import why_not_rootless

POSTGRES = next((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/initdb")), None)
IMAGE = "sextant.local/postgres:1"
ROWS = 50
# As in the official image, root hands the folder to the user `postgres`, who then becomes the first process.
START = f"""
chown postgres /data
as_postgres='start-stop-daemon --start --pidfile /none --chuid postgres --exec'
[ -d /data/db ] || $as_postgres {POSTGRES}/initdb -- --no-sync --no-locale --auth trust /data/db
exec $as_postgres {POSTGRES}/postgres -- -D /data/db -k /tmp
"""

pytestmark = [
    *needs_node,
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not POSTGRES, reason="PostgreSQL is not installed"),
]


@pytest.fixture(scope="module")
def releases():
    with open_folder("releases-") as folder:
        yield Releases(folder)


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    programs = [POSTGRES / "postgres", POSTGRES / "initdb"]
    modules = [POSTGRES.with_name("lib") / name for name in ("plpgsql.so", "dict_snowball.so")]
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", *programs], text=True))
    shared = Path("/usr/share/postgresql", POSTGRES.parent.name).rglob("*")
    files = {*programs, *modules, *map(Path, libraries), *filter(Path.is_file, shared)}
    folders = {folder for file in files for folder in file.parents[:-1]} | {Path("/usr/share/zoneinfo")}
    entries = {str(folder)[1:]: FileEntry(mode=0o755, is_directory=True) for folder in sorted(folders)}
    entries |= {str(file)[1:]: FileEntry(file.read_bytes(), 0o755) for file in sorted(files)}
    # The machine may find a library through its ld.so.cache, which the image lacks.
    library_path = ":".join(sorted({str(Path(library).parent) for library in libraries}))
    config = {"Env": [PATH, f"LD_LIBRARY_PATH={library_path}"], "Cmd": ["sh", "-ec", START], "StopSignal": "SIGINT"}
    archive = tmp_path_factory.mktemp("postgres") / "image.tar"
    write_archive(archive, [layer_of(IMAGE), write_layer(entries)], name=IMAGE, config=config)
    return archive


class Site:
    """A machine whose project is one PostgreSQL, and the rows that its servers have committed."""

    def __init__(self, machine):
        self.machine = machine
        self.committed = []
        self._last_row = 0

    def servers(self):
        """Return the first process of each PostgreSQL. Its children have the same command line for a moment."""
        parents = {}
        for pid, words in self.machine.processes().items():
            if words[:2] == [f"{POSTGRES}/postgres", "-D"]:
                with contextlib.suppress(OSError):  # It has just ended.
                    parents[pid] = parent_of(pid)
        return [pid for pid, parent in parents.items() if parent not in parents]

    def sql(self, server, statements):
        """Ask through the server's own socket, which also reaches a second copy, whose published port would move."""
        command = [POSTGRES / "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", f"/proc/{server}/root/tmp", "-Upostgres"]
        return subprocess.run(command, input=statements, capture_output=True, text=True, timeout=120, check=False)

    def answering_servers(self):
        def when_all_answer():
            servers = self.servers()
            return all(self.sql(server, "select 1").returncode == 0 for server in servers) and servers

        return until(when_all_answer, 180, "PostgreSQL answers")

    def commit_rows(self):
        """Commit rows through every server, each in a transaction of its own. There must be just one server."""
        servers = self.answering_servers()
        for server in servers:
            rows = range(self._last_row + 1, self._last_row + 1 + ROWS)
            inserts = "".join(f"insert into rows values ({row});" for row in rows)
            done = self.sql(server, f"create table if not exists rows (number int); {inserts}")
            assert done.returncode == 0, done.stderr
            self.committed += rows
            self._last_row = rows[-1]
        assert len(self.servers()) == 1, "two servers run on one data directory"

    def compose(self, line, **variables):
        self.machine.succeed("compose", *line.split(), **variables)

    def docker_compose(self, line):
        done = self.machine.docker_compose(*line.split())
        assert done.code == 0, done.err

    def read_every_row_back(self):
        self.machine.reboot()
        [server] = self.answering_servers()
        found = self.sql(server, "select number from rows order by number")
        assert [int(row) for row in found.stdout.split()] == self.committed, found.stderr
        self.compose("down")
        until(lambda: not self.servers(), what="one `down` ends every server")


@pytest.fixture
def new_site(releases, image, tmp_path):
    with contextlib.ExitStack() as stack:

        def make(release=CURRENT, source="data", *, is_rootless=False):
            machine = Machine(stack.enter_context(open_folder("owners-")), releases, release, is_rootless=is_rootless)
            (machine.project / "data").mkdir(parents=True)
            db = {"image": IMAGE, "volumes": [f"{source}:/data"], "restart": "unless-stopped"}
            (machine.project / "compose.yaml").write_text(json.dumps({"services": {"db": db}, "volumes": {"data": {}}}))
            shutil.copy(image, machine.image_archive)
            stack.enter_context(machine.built())
            stack.callback(machine.keep_logs, tmp_path)
            machine.install()
            return Site(machine)

        yield make


@pytest.mark.parametrize("order", ["docker sextant", "sextant docker sextant"])
def test_the_two_composes_take_turns(new_site, order):
    site = new_site()
    for tool in order.split():
        compose = site.docker_compose if tool == "docker" else site.compose
        compose("up -d")
        site.commit_rows()
    site.read_every_row_back()


def test_a_snapshot_of_workloads_is_restored_over_containers(new_site):
    site = new_site()
    site.machine.succeed("dev", "--once")
    site.commit_rows()
    site.machine.succeed("snapshot", "save", "workloads")
    saved = list(site.committed)
    site.compose("up -d")
    site.commit_rows()

    site.machine.succeed("snapshot", "restore", "-y", "workloads")
    site.committed = saved
    site.commit_rows()
    site.compose("up -d")
    site.commit_rows()
    site.compose("stop db")
    until(lambda: not site.servers(), what="the stopped database ends")
    site.compose("up -d")
    site.commit_rows()
    site.read_every_row_back()


@pytest.mark.parametrize("is_rootless", [False, True], ids=["root", "rootless"])
def test_the_last_releases_workloads_become_containers_which_go_back_to_it(new_site, is_rootless):
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)
    site = new_site(LAST, is_rootless=is_rootless)
    machine = site.machine
    site.compose("up -d", SEXTANT_COMPOSE_KUBERNETES="1")
    site.commit_rows()

    machine.release = CURRENT
    servers = site.servers()
    refused = machine.sextant("compose", "up", "-d")
    assert (refused.code, "'sextant upgrade'" in refused.err, site.servers()) == (1, True, servers), refused.err
    machine.succeed("upgrade")
    site.commit_rows()
    site.compose("up -d")
    site.compose("top")  # which workloads lack
    site.commit_rows()

    machine.succeed("upgrade", "--rollback")
    machine.release = LAST
    site.compose("up -d")
    site.commit_rows()
    site.read_every_row_back()


@pytest.mark.parametrize("source", ["./data", "data"], ids=["bound", "named"])
@pytest.mark.parametrize("is_down_first", [False, True], ids=["running", "after-down"])
def test_dev_runs_in_a_moved_folder_without_root(new_site, source, is_down_first):
    if reason := why_not_rootless():
        pytest.skip(reason)
    site = new_site(source=source, is_rootless=True)
    site.compose("up -d")
    site.commit_rows()
    if is_down_first:
        site.compose("down")
    site.machine.move_project(1)
    site.machine.succeed("dev", "--once")
    site.commit_rows()
    site.read_every_row_back()


def test_a_database_with_its_own_user_runs_in_the_users_folder_without_root(new_site):
    if reason := why_not_rootless():
        pytest.skip(reason)
    site = new_site(is_rootless=True)
    project = site.machine.project
    script = f"[ -d /data/db ] || {POSTGRES}/initdb --no-sync --no-locale --auth trust /data/db"
    command = ["sh", "-ec", f"{script}; exec {POSTGRES}/postgres -D /data/db -k /tmp"]
    db = {"image": IMAGE, "user": "postgres", "command": command, "volumes": ["./data:/data"], "restart": "always"}
    (project / "compose.yaml").write_text(json.dumps({"services": {"db": db}}))
    site.compose("up -d")
    site.commit_rows()
    site.read_every_row_back()
    assert {path.owner() for path in (project / "data").rglob("*")} == {project.owner()}
