"""Each file that a container has changed is copied, set aside or disposable. BusyBox runs the commands on a folder."""

import contextlib
import os
import py_compile
import sqlite3
import subprocess
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._tools.dev.pipeline.advice import uncopied_sources
from sextant._tools.project.copy_back import CopyBack, Occasion, application_data, archives, copier
from sextant._tools.project.copy_back.declarations import FILE_NAME, Declarations
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages.detection import ignore_rules
from sextant._tools.project.sources.watching import take_snapshot
from sextant._tools.project.sync.planning import SyncedFile
from tests.support.clusters import until
from tests.support.written_files import DECLARATIONS, generate, lost, set_aside, write_all
from tests.unit.dev.test_dev_copy_back import Project, write

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not find_program("busybox"), reason="busybox is not installed")]


class Application(Project):
    def start_on(self, image):
        write(self.copy, image)
        built, now = self.root / "built", self.root / "now"
        built.touch()
        until(lambda: now.touch() or now.stat().st_ctime_ns > built.stat().st_ctime_ns)
        assert self.run("/bin/true", env={"SEXTANT_SOURCES": str(self.copy)})[2] == 0
        return self

    async def keep(self, occasion=Occasion.LAST):
        copy = CopyBack(self.execute, self.sources, self.folder, occasion=occasion)
        _, self.warnings = await copy.collect()
        return copy

    def archived(self):
        return sorted(name for name, _ in set_aside(self.folder))


@pytest.fixture
def app(tmp_path):
    return Application(tmp_path).start_on({})


@pytest.mark.long(but_every=15)
@pytest.mark.parametrize("seed", range(30))
async def test_any_file_is_found_again_or_was_declared_disposable(app, seed, monkeypatch):
    monkeypatch.setattr(copier, "_BATCH_FILES", 40)
    write(app.folder, {FILE_NAME: DECLARATIONS})
    write_all(app.copy, files := generate(seed))
    if seed % 2:
        await app.keep(Occasion.ROUTINE)
    last = await app.keep()
    assert (last.left_behind, lost(app.folder, files)) == ([], [])
    told = "\n".join(last.notes + app.warnings).encode()
    assert all(bytes(archive) in told for archive in app.folder.glob(".sextant-set-aside/*.tar"))
    assert not any(path.is_symlink() or path.name == ".git" for path in app.folder.rglob("*"))
    assert (await app.keep()).notes == []


async def test_any_file_of_a_one_off_is_found_again(tmp_path):
    one_off = Application(tmp_path)
    write(one_off.folder, {FILE_NAME: DECLARATIONS})
    copy = CopyBack(one_off.execute, one_off.sources, one_off.folder, occasion=Occasion.LAST)
    await copy.begin()
    write_all(one_off.copy, files := generate(0))
    await copy.finish()
    assert (copy.left_behind, lost(one_off.folder, files)) == ([], [])


async def test_uploads_keep_their_names_and_build_output_is_set_aside(tmp_path):
    app = Application(tmp_path).start_on({"web/package.json": "{}"})
    uploads = ["Screenshot 9.41\u202fAM.png", "documents/coverage/policy.pdf", "写真\u3000一.jpg"]
    output = ["coverage/a.png", "web/dist/logo.png"]
    write(app.copy, dict.fromkeys(uploads + output, "new"))
    assert ((await app.keep(Occasion.BEFORE_END)).written, app.archived()) == (uploads, [])
    (archive,) = (await app.keep()).set_aside
    assert subprocess.check_output(["tar", "-tf", archive], text=True).split() == output
    assert archive.stat().st_mode & 0o777 == 0o600
    assert archive not in take_snapshot(app.folder)
    assert DockerIgnore(app.folder, ignore_rules(app.folder)).excludes(archive)


async def test_data_gets_its_own_name_once_it_is_declared(tmp_path):
    app = Application(tmp_path).start_on({"todos.json": "built"})
    write(app.folder, {"todos.json": "built"})
    data = dict.fromkeys([".data/state", "todos.json", "uploads/a.svg", "uploads/a.zip"], "new")
    write(app.copy, data | {FILE_NAME: "disposable: ['**']", ".git/config": "new"})
    assert "todos.json.from-container" in (await app.keep(Occasion.ROUTINE)).written
    assert FILE_NAME in app.warnings[0]
    (app.folder / FILE_NAME).write_text("data: [todos.json, uploads, '.*']\r\n", encoding="utf-16")
    assert (await app.keep()).written == list(data)
    assert {name: (app.folder / name).read_text() for name in data} == data
    assert app.archived() == [".git/config", FILE_NAME]


@pytest.mark.parametrize("text", ["dispose: [a]", "data: a", "data: ['[']", "version: 2", "{"])
def test_a_wrong_declaration_is_refused(tmp_path, text):
    write(tmp_path, {FILE_NAME: text})
    with pytest.raises(DevError, match=FILE_NAME):
        Declarations(tmp_path)


async def test_only_the_images_files_and_real_bytecode_go_without_a_declaration(tmp_path):
    app = Application(tmp_path).start_on({"node_modules/a/index.js": "built", "node_modules/b/index.js": "built"})
    write(app.folder, {"package.json": '{"dependencies": {"next": "15"}}', ".gitignore": "*", ".dockerignore": "*"})
    py_compile.compile(app.copy / "app.py", app.copy / "__pycache__/app.cpython-311.pyc")
    assert (await app.keep()).notes == []
    others = [".next/server/db.json", "__pycache__/app.cpython-312.pyc", "node_modules/b/index.js"]
    write(app.copy, dict.fromkeys(others, "written by the application"))
    py_compile.compile(app.copy / "app.py", app.copy / "__pycache__/gone.cpython-311.pyc")
    await app.keep()
    assert app.archived() == sorted([*others, "__pycache__/gone.cpython-311.pyc"])


async def test_only_a_header_makes_a_file_a_log(app):
    texts = {"travel": "plans", "travel-journal": "day one", "travel-wal": "posters"}
    write(app.folder, {FILE_NAME: "data: [travel*]"})
    for version in (texts, {"travel": "other plans"}):
        write(app.copy, version)
        assert (await app.keep()).written == list(version)
    app.apply({app.copy / "travel": SyncedFile(b"edited")})
    assert (app.copy / "travel-wal").read_text() == "posters"


async def test_a_database_that_cannot_be_recovered_is_set_aside_with_its_log_and_holds_up_no_other(app):
    with contextlib.closing(sqlite3.connect(app.copy / "live.db")) as server:
        server.executescript("pragma journal_mode=wal; create table kept as select 42")
        (app.copy / "cipher.db").write_bytes(b"encrypted" * 500)
        (app.copy / "cipher.db-wal").write_bytes(bytes.fromhex("377f0682") + b"encrypted")
        first = await app.keep(Occasion.ROUTINE)
        assert (first.written, first.left_behind) == (["live.db"], ["cipher.db"])
        assert (await app.keep()).left_behind == []
        assert app.archived() == ["cipher.db", "cipher.db-wal"]
        app.apply({app.copy / "live.db": SyncedFile(b"restored")})
        assert not (app.copy / "live.db-wal").exists()


def test_a_copy_from_which_nothing_is_kept_is_named():
    artifacts = {"web": Mock(sources_path="/app"), "job": Mock(sources_path="/app"), "built": Mock(sources_path="")}
    (note,) = uncopied_sources(Mock(artifacts=artifacts, sync_tokens={"web": "web"}))
    assert note.startswith("job runs without file sync")


async def test_no_mode_is_widened(app):
    modes = {"new.db": 0o600, "db.sqlite3": 0o600, "private/a.pdf": 0o640}
    write(app.copy, dict.fromkeys(modes, "new"))
    modes["private"] = 0o700
    for name, mode in modes.items():
        (app.copy / name).chmod(mode)
    await app.keep()
    assert {name: (app.folder / name).stat().st_mode & 0o777 for name in modes} == modes


async def test_what_the_containers_user_cannot_read_is_named(app):
    if os.geteuid() == 0:
        app.supervisor[:0] = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
    write(app.copy, dict.fromkeys(["a.pdf", "closed\n/b.pdf", "listed/c.pdf", "secret.pdf", "scratch/d"], "new"))
    write(app.folder, {FILE_NAME: DECLARATIONS})
    with contextlib.ExitStack() as restore:
        for name, mode in {"closed\n": 0, "listed": 0o400, "secret.pdf": 0o200, "scratch": 0}.items():
            (app.copy / name).chmod(mode)
            restore.callback((app.copy / name).chmod, 0o700)
        last = await app.keep()
    assert (last.written, last.left_behind) == (["a.pdf"], ["closed\n", "listed/c.pdf", "secret.pdf"])


async def test_past_a_bound_files_are_left_behind_and_no_archive_is_deleted(app, monkeypatch):
    monkeypatch.setattr(archives, "MAX_BYTES", 50_000)
    monkeypatch.setattr(copier, "MAX_FILE_BYTES", 40_000)
    write(app.copy, {"first.log": "x" * 30_000})
    (archive,) = (await app.keep()).set_aside
    write(app.copy, {"second.log": "x" * 30_000, "film.mp4": "x" * 40_001, "a.pdf": "new"})
    for occasion in (Occasion.BEFORE_END, Occasion.LAST):
        assert (await app.keep(occasion)).left_behind == ["film.mp4", "second.log"]
    assert (app.archived(), (app.folder / "a.pdf").read_text()) == (["first.log"], "new")
    archive.unlink()
    assert (await app.keep()).left_behind == ["film.mp4"]


@pytest.mark.parametrize("outcome", [Mock(has_data=False, left_behind=["a.log"]), DevError("a.log cannot be listed")])
@pytest.mark.parametrize(("answer", "scope"), [(None, ""), (False, ""), (True, ""), (None, "partial")])
async def test_only_the_user_gives_files_up(tmp_path, monkeypatch, outcome, answer, scope):
    monkeypatch.setenv("SEXTANT_COPY_BACK", scope)
    monkeypatch.setattr(application_data, "reader_of", lambda *_: contextlib.nullcontext())
    confirm = None if answer is None else AsyncMock(return_value=answer)
    data = application_data.ApplicationData(Mock(), "shop", "default", tmp_path, print, confirm)
    data._writers = AsyncMock(return_value=[Mock(source="web", service=Mock(replicas=[]))])
    data._copy_from = AsyncMock(side_effect=[outcome, outcome])
    if answer or scope:
        assert await data.hand_over(lambda _: True) == {"web"}
    else:
        with pytest.raises(DevError, match=r"(?s)is kept.*a\.log.*SEXTANT_COPY_BACK=partial"):
            await data.hand_over(lambda _: True)
