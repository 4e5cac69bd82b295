"""What a command writes into a container's sources reaches the folder. This machine's BusyBox runs the supervisor."""

import asyncio
import contextlib
import sqlite3
import subprocess
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.programs import find_program
from sextant._shared.kube.kinds.projects import SOURCES_ANNOTATION
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.workloads import run
from sextant._tools.compose.workloads.one_offs import OneOff
from sextant._tools.project.copy_back import CopyBack, Sources, database_digests
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.watching import take_snapshot
from sextant._tools.project.sync.planning import SyncedFile
from tests.unit.dev.test_dev_supervisor import Sandbox

pytestmark = pytest.mark.skipif(not find_program("busybox"), reason="busybox is not installed")


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


class Project(Sandbox):
    def __init__(self, root):
        super().__init__(root)
        self.folder, self.copy = root / "folder", root / "app"
        for place in (self.folder, self.copy):
            write(place, {"app.py": "built", "db.sqlite3": "built"})
        self.sources = Sources(str(self.copy), ".", database_digests(self.folder, take_snapshot(self.folder)))

    async def execute(self, arguments, data):
        return await asyncio.to_thread(subprocess.check_output, [*self.supervisor, *arguments], input=data)

    async def begin(self):
        copier = CopyBack(self.execute, self.sources, self.folder)
        await copier.begin()
        return copier

    async def collect(self, *mounts):
        return (await CopyBack(self.execute, self.sources, self.folder).collect(mounts))[0]

    async def command_writes(self, files):
        copier = await self.begin()
        write(self.copy, files)
        return await copier.finish()


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


async def test_new_and_changed_files_are_copied_but_no_hidden_ones_or_logs(project):
    copied = {"-a b/é.sql": "new", "a/migrations/0001_initial.py": "up", "a/migrations/__init__.py": ""}
    others = dict.fromkeys((".git/hooks/x", ".env", "debug.log", "node_modules/x", "__pycache__/x"), "")
    assert await project.command_writes(copied | others) == (list(copied), [])
    assert {name: (project.folder / name).read_text() for name in copied} == copied
    assert await project.command_writes({}) == ([], [])


@pytest.mark.slow
async def test_a_database_that_the_application_also_writes_is_copied_and_not_synced_back(project):
    database = project.copy / "db.sqlite3"
    for version in ("migrated", "seeded"):
        database.write_text("a login")
        assert await project.command_writes({"db.sqlite3": version}) == (["db.sqlite3"], [])
    for sent, kept in ((b"seeded", "a login"), (b"restored", "restored"), (b"restored", "a login")):
        database.write_text("a login")
        assert project.apply({database: SyncedFile(sent)})[0] == 0
        assert database.read_text() == kept


@pytest.mark.parametrize("name", ["app.py", "db.sqlite3", "ignored.txt"])
async def test_a_version_that_only_the_folder_has_is_kept(project, name):
    write(project.folder, {name: "mine"})
    names, (warning,) = await project.command_writes({name: "theirs"})
    assert f"keeps its own {name}" in warning
    assert [(project.folder / one).read_text() for one in (name, *names)] == ["mine", "theirs"]


async def test_nothing_is_written_outside_the_folder(project, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (project.folder / "media").symlink_to(outside)
    (project.folder / "note").symlink_to(outside / "note")
    names, warnings = await project.command_writes({"media/a": "x", "note": "x"})
    assert (names, len(warnings)) == ([], 2)
    for folder in ("../outside", str(outside)):
        project.sources = Sources(str(project.copy), folder)
        with pytest.raises(DevError, match="not among the project's sources"):
            await project.command_writes({"b": folder})
    assert list(outside.iterdir()) == []


async def test_transactions_in_a_write_ahead_log_arrive_in_the_database(project):
    with contextlib.closing(sqlite3.connect(project.copy / "live.db")) as server:
        server.execute("pragma journal_mode=wal")
        copier = await project.begin()
        server.execute("create table kept as select 42")
        assert await copier.finish() == (["live.db"], [])
    with contextlib.closing(sqlite3.connect(project.folder / "live.db")) as copy:
        assert copy.execute("select * from kept").fetchall() == [(42,)]


async def test_only_its_own_container_replaces_a_version_that_was_stored_beside_the_folders(project):
    earlier = {"db.sqlite3": "mine", "db.sqlite3.from-container": "of a container that is gone"}
    write(project.folder, earlier)
    for version in ("first", "second"):
        names, _ = await project.command_writes({"db.sqlite3": version})
        assert names == ["db.sqlite3.2.from-container"]
        assert (project.folder / names[0]).read_text() == version
    assert {name: (project.folder / name).read_text() for name in earlier} == earlier


async def test_what_this_machine_might_run_is_stored_under_another_name(project):
    old = dict.fromkeys(("Makefile", "package.json", "app.py", "run.sql", "migrations/0001_a.py"), "built")
    new = ("GNUmakefile", "conftest.py", "k8s/a.yaml", "venv/a.pth", "migrations/__init__.py", "migrations/1_test.py")
    for place in (project.folder, project.copy):
        write(place, old)
    (project.folder / "run.sql").chmod(0o755)
    names, _ = await project.command_writes(dict.fromkeys((*old, *new), "theirs"))
    assert set(names) == {f"{name}.from-container" for name in (*old, *new)}
    assert {name: (project.folder / name).read_text() for name in old} == old
    assert not any((project.folder / name).exists() for name in new)


async def test_code_is_replaced_if_the_user_asks_for_that(project):
    copier = CopyBack(project.execute, project.sources, project.folder, may_write_code=True)
    await copier.begin()
    write(project.copy, {"app.py": "formatted"})
    assert await copier.finish() == (["app.py"], [])


@pytest.mark.parametrize("fault", ["", "one file", "connection"])
async def test_a_one_off_is_removed_only_once_the_folder_has_its_files(project, fault, monkeypatch, capsys):
    annotations = {SOURCES_ANNOTATION + "web": '{"path": "/app"}'}
    metadata = {"name": "once", "namespace": "default", "annotations": annotations}
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "web"}]}}
    copier, files = await project.begin(), {f"{number}.sql": "up" for number in range(9)}
    write(project.copy, files)
    if fault == "one file":
        (project.folder / "0.sql").mkdir()
    elif fault:
        copier._execute = AsyncMock(side_effect=OSError("reset"))
    results = {
        "run._create": pod,
        "run._wait_for_start": {},
        "executing.open_exec": None,
        "executing.converse": 0,
        "written_sources._begin": copier,
    }
    for name, result in results.items():
        monkeypatch.setattr(f"sextant._tools.compose.workloads.{name}", AsyncMock(return_value=result))
    monkeypatch.setattr(run, "replica_of", lambda *_: Mock(pod=pod, container="web"))
    session = AsyncMock()
    session.client.clock = SystemClock()
    with pytest.raises(RefusalError, match=r"is kept.*-C /app") if fault else contextlib.nullcontext():
        await run._run_on_copy(session, "web", {}, OneOff("once", "1", has_stdin=False))
    assert session.delete_pod.called == (not fault)
    assert (", ".join(files) in capsys.readouterr().err) == (not fault)


@pytest.fixture
def started(project):
    assert project.run("/bin/true", env={"SEXTANT_SOURCES": str(project.copy)})[2] == 0
    return project


@pytest.mark.slow
async def test_an_applications_data_is_collected_once_and_its_build_output_never(started):
    write(started.copy, dict.fromkeys(("db.sqlite3", "media/a.PDF", "dist/logo.png", "a.js", "volume/a.csv"), "new"))
    started.apply({started.copy / "page.html": SyncedFile(b"synced, then deleted in the folder")})
    assert started.run("/bin/true", env={"SEXTANT_SOURCES": str(started.copy)})[2] == 0
    assert await started.collect(started.copy / "volume") == ["db.sqlite3", "media/a.PDF"]
    (started.folder / "media/a.PDF").unlink()
    assert await started.collect(started.copy / "volume") == []


@pytest.mark.slow
@pytest.mark.parametrize("edit", [lambda file: file.write_text("mine"), lambda file: file.unlink()])
async def test_collecting_does_not_undo_an_edit(started, edit):
    edit(started.folder / "db.sqlite3")
    for version in ("first", "second"):
        write(started.copy, {"db.sqlite3": version})
        assert await started.collect() == ["db.sqlite3.from-container"]


async def test_a_repeated_sync_does_not_undo_rows_that_were_collected_since(started):
    plan = {started.copy / "db.sqlite3": SyncedFile(b"built")}
    started.apply(plan)
    write(started.copy, {"db.sqlite3": "rows"})
    assert await started.collect() == ["db.sqlite3"]
    started.apply(plan)
    assert (started.copy / "db.sqlite3").read_text() == "rows"


async def test_a_half_written_transaction_does_not_arrive(started):
    with contextlib.closing(sqlite3.connect(started.copy / "live.db")) as server:
        server.executescript("pragma cache_size=1; create table t (n, filler)")
        server.executemany("insert into t values (1, zeroblob(3000))", [()] * 50)
        server.commit()
        server.execute("update t set n = 2")
        assert await started.collect() == ["live.db"]
    with contextlib.closing(sqlite3.connect(started.folder / "live.db")) as copy:
        assert copy.execute("select sum(n) from t").fetchall() == [(50,)]


@pytest.mark.slow
async def test_a_file_that_changes_while_it_is_read_waits_for_the_next_time(started):
    async def execute(arguments, data):
        with (started.copy / "db.sqlite3").open("a") as file:
            file.write("more")
        return await started.execute(arguments, data)

    write(started.copy, {"a.csv": "at rest"})
    copier = CopyBack(execute, started.sources, started.folder)
    assert ((await copier.collect())[0], copier.left_behind) == (["a.csv"], ["db.sqlite3"])
    assert await started.collect() == ["db.sqlite3"]
