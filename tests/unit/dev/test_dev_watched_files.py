"""``dev`` looks only at the files that inotify names, and still knows what a look at all files would find."""

import asyncio
import contextlib
import os
import random
import re
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux import inotify
from sextant._tools.dev.pipeline import loop
from sextant._tools.dev.pipeline.watched_files import WatchedFiles
from sextant._tools.project.builds.building import Artifact, input_snapshot
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.sources.watching import changed_files

pytestmark = pytest.mark.slow

KINDS = {
    "dockerfile": {"Dockerfile": "FROM scratch\nCOPY . .\n"},
    "python": {"requirements.txt": ""},
    "generated": {"package.json": '{"scripts": {"start": "node app.js"}}', "app.js": ""},
}
KEY = "-----BEGIN PRIVATE KEY-----\n"


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


class Watching:
    def __init__(self, folder, watcher):
        options = DevOptions(folder, "shop")
        self.watcher = watcher
        self.watched = WatchedFiles(options, options.contents, watcher.add)
        self.watched.rescan()
        self.baseline = self.watched.source_files()

    def check(self):
        """Refresh, compare with a look at all files, and return the names of the changed ones."""
        source = self.watched.sources[0]
        before = dict(self.watched.of(source).files)
        changed = self.watched.refresh(self.watcher.take())
        present = input_snapshot(source)
        assert self.watched.of(source).files == present
        assert changed >= changed_files(before, present)
        assert self.watched.of(source).changed_since(self.baseline) == changed_files(self.baseline, present)
        return {str(file.relative_to(source.directory)) for file in changed}


@pytest.fixture(params=KINDS)
async def watching(request, tmp_path):
    fill(tmp_path, KINDS[request.param] | {"app.py": "", "a/b/c.py": "", "a/d.py": ""})
    (tmp_path / "empty").mkdir()
    with inotify.watching(lambda: None) as watcher:
        yield Watching(tmp_path, watcher)


async def test_folders_that_are_renamed_removed_and_made(watching, tmp_path):
    (tmp_path / "a").rename(tmp_path / "empty/z")
    assert watching.check() == {"a/b/c.py", "a/d.py", "empty/z/b/c.py", "empty/z/d.py"}
    fill(tmp_path, {"empty/z/b/c.py": "edited", "a/b/c.py": "new"})
    assert watching.check() == {"empty/z/b/c.py", "a/b/c.py"}
    shutil.rmtree(tmp_path / "empty")
    assert watching.check() == {"empty/z/b/c.py", "empty/z/d.py"}
    fill(tmp_path, {"a/pyvenv.cfg": ""})
    assert watching.check() == {"a/b/c.py"}
    (tmp_path / "a/pyvenv.cfg").unlink()
    assert watching.check() == {"a/b/c.py"}


async def test_a_changed_ignore_file(watching, tmp_path):
    fill(tmp_path, {".dockerignore": "a\n.dockerignore"})
    assert watching.check() == {".dockerignore", "a/b/c.py", "a/d.py"}
    fill(tmp_path, {"a/b/e.py": "", ".dockerignore": "a\n!a/b"})
    assert watching.check() == {".dockerignore", "a/b/c.py", "a/b/e.py"}
    assert watching.watched.is_search_due


async def test_a_watcher_that_has_overflowed(watching, tmp_path):
    for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) // 2 + 1):
        os.utime(tmp_path / "app.py")
        os.utime(tmp_path / "a/d.py")
    fill(tmp_path, {"unreported/e.py": ""})
    assert watching.check() == {"app.py", "a/d.py", "unreported/e.py"}
    fill(tmp_path, {"unreported/e.py": "edited"})
    assert watching.check() == {"unreported/e.py"}


async def test_a_new_manifest_outside_the_sources_is_a_change(watching, tmp_path):
    fill(tmp_path, {".dockerignore": "k8s.yaml"})
    watching.check()
    fill(tmp_path, {"k8s.yaml": "apiVersion: v1\nkind: Namespace\n"})
    assert watching.check()
    assert watching.watched.contents.manifest_places == [tmp_path / "k8s.yaml"]


@pytest.mark.parametrize("seed", range(3))
async def test_random_changes(watching, tmp_path, seed):
    chance = random.Random(seed)

    def any_path():
        folders = chance.choices(["a", "b", "node_modules"], [4, 4, 1], k=chance.randrange(3))
        return tmp_path.joinpath(*folders, chance.choice(["a", "b", "c.py", "d.txt", "pyvenv.cfg"]))

    changes = [
        lambda: fill(tmp_path, {any_path(): chance.choice([KEY, "x" * chance.randrange(99)])}),
        lambda: fill(tmp_path, {any_path(): ""}),
        lambda: fill(tmp_path, {".dockerignore": chance.choice(["", "a", "a\n!a/b", "**/c.py"])}),
        lambda: any_path().rename(any_path()),
        lambda: any_path().unlink(),
        lambda: any_path().symlink_to("c.py"),
        lambda: shutil.rmtree(any_path()),
    ]
    for _ in range(40):
        for change in chance.choices(changes, k=chance.randrange(1, 8)):
            try:
                change()
            except OSError:  # the path is not of the kind that the change needs
                continue
        watching.check()


async def test_a_folder_that_others_may_write_to_is_not_left_to_inotify(tmp_path):
    with inotify.watching(lambda: None) as watcher:
        watcher.add(tmp_path / "missing")
        assert watcher.sees_all
        watcher.add(Path("/proc"))
        assert not watcher.sees_all


@pytest.mark.parametrize("kind", KINDS)
async def test_an_edit_looks_at_no_other_folder(tmp_path, monkeypatch, kind):
    fill(tmp_path, KINDS[kind] | {"app.py": ""} | {f"parts/{number}/a.py": "" for number in range(20)})
    options, synced = DevOptions(tmp_path, "shop"), asyncio.Queue()

    async def run(_last, _stale):
        project = await read_project(options, "default")
        (source,) = project.sources
        artifact = Artifact(source, None, {}, input_snapshot(source), lambda name: [f"/{name}"])
        return Release(project, {"shop": artifact}, {"shop": "1"})

    async def wait_for_change(self, wait=loop.WatchLoop._wait_for_change):
        synced.put_nowait(None)
        await wait(self)

    looked_at = []
    for name in ("stat", "lstat"):
        real = getattr(os, name)
        monkeypatch.setattr(os, name, lambda path, real=real, **more: looked_at.append(str(path)) or real(path, **more))
    monkeypatch.setattr(loop, "_POLL_SECONDS", 999)
    monkeypatch.setattr(loop, "_NOTIFIED_POLL_SECONDS", 999)
    monkeypatch.setattr(loop.WatchLoop, "_wait_for_change", wait_for_change)
    monkeypatch.setattr(loop.WatchLoop, "_deliver", deliver := AsyncMock(return_value=True))
    pipeline = SimpleNamespace(target=SimpleNamespace(is_local=True), options=options, updates=AsyncMock())
    pipeline.client = SimpleNamespace(clock=SystemClock())
    pipeline.run, pipeline.clean_up, pipeline.progress = run, AsyncMock(), print
    running = asyncio.create_task(loop.WatchLoop(pipeline, print).run())
    try:
        await asyncio.wait_for(synced.get(), 8)
        looked_at.clear()
        fill(tmp_path, {"parts/7/.a.tmp": "edited"})
        (tmp_path / "parts/7/.a.tmp").replace(tmp_path / "parts/7/a.py")
        await asyncio.wait_for(synced.get(), 8)
    finally:
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
    assert deliver.await_args.args[2]["/parts/7/a.py"].content == b"edited"
    assert [path for path in looked_at if re.search(r"/parts/(?!7)\d", path)] == []
