"""A Python project runs on this machine's Python if the image of the version that it names cannot be had."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.errors import UnavailableError
from sextant._shared.images.remote.access import Access
from sextant._tools.project.builds import python_fallback
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.pipeline import release_builder
from sextant._tools.project.sources.project import BuildKind

pytestmark = pytest.mark.slow

NO_REGISTRY = UnavailableError("no registry answers")
EXCLUDING = '[project]\nname = "shop"\nrequires-python = "<3.10"'


@pytest.mark.parametrize(
    ("builder", "pull_error", "files", "reason"),
    [
        ("", None, {}, "needs buildah"),
        ("buildah", NO_REGISTRY, {}, "no registry answers"),
        ("buildah", None, {}, ""),
        ("", None, {".python-version": "2.7"}, ""),
        ("", None, {"pyproject.toml": EXCLUDING}, ""),
        ("", None, {"Procfile": "web: ./migrate && python app.py"}, ""),
    ],
)
async def test_the_machines_python_stands_in_if_it_may(tmp_path, monkeypatch, builder, pull_error, files, reason):
    (folder := tmp_path / "shop").mkdir()
    for name, text in ({".python-version": "3.9", "requirements.txt": "", "app.py": "", ".env": "A=1"} | files).items():
        (folder / name).write_text(text)
    build = AsyncMock(side_effect=lambda source, *_: Artifact(source, "image", {}, {}, lambda _: None))
    monkeypatch.setattr(release_builder, "build_artifact", build)
    monkeypatch.setattr(python_fallback, "find_builder", AsyncMock(return_value=builder))
    monkeypatch.setattr(BuildCache, "base_image", pull := AsyncMock(side_effect=pull_error))
    lines, options = [], DevOptions(folder, "shop", may_sync=False, may_install=False)
    target = SimpleNamespace(layout=Layout(tmp_path), image_name=lambda name, _: name, deliver=AsyncMock())
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), lines.append)
    releases, last = release_builder.ReleaseBuilder(options, target, cache), None
    for _ in range(2):
        await releases.build(release := Release(await read_project(options, "default"), {}, {}), last, ())
        last = release
    assert release.artifacts["shop"].source.kind is (BuildKind.PYTHON if reason else BuildKind.GENERATED)
    assert release.project.sources == [release.artifacts["shop"].source]
    assert release.project.local_files
    warnings = [line for line in lines if line.startswith("warning: ")]
    assert ["python:3.9" in line and reason in line for line in warnings] == [True] * bool(reason)
    assert (build.call_count, pull.call_count) == (1, bool(builder))
