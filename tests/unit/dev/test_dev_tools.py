"""How ``sextant dev`` finds the local node's directory, and what it shows of the tools that it runs."""

from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout, default_data_dir
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.steps import UNCONFINED, BuildError, run_step
from sextant._shared.images.remote.access import Access
from sextant._tools.dev.pipeline.loop import announce
from sextant._tools.project.builds import building
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.toolbox import layout_beside
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline import release_builder
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.python_project import PythonProject


def test_the_data_directory_is_found_by_its_kubeconfig(tmp_path):
    save_settings(layout := Layout(tmp_path.resolve() / "data").create(), settings := ClusterSettings())
    (link := tmp_path / "config").symlink_to(layout.kubeconfig)
    assert layout_beside([tmp_path / "other", link], settings.server_url) == layout
    assert layout_beside([link], "https://example.test") == Layout(default_data_dir())


@pytest.mark.parametrize(
    ("line", "words"),
    [("flask --app a.b.c --debug run", "flask --app a.b.c run"), ("uvicorn a.b:make --factory", "a.b:make --factory")],
)
def test_the_application_that_the_makefile_starts_is_served(tmp_path, line, words):
    (tmp_path / "Makefile").write_text(f"run:\n\t{line}\n")
    assert f"{words} --host 0.0.0.0" in " ".join(PythonProject(tmp_path).command())


def test_a_compose_project_without_ports_is_told_how_to_get_one(tmp_path):
    (tmp_path / "compose-dev.yml").touch()
    pipeline, release = Mock(), Mock(endpoints=[], failures={})
    release.project.contents.compose_file = tmp_path / "compose.yml"
    announce(pipeline, release, print)
    assert pipeline.progress.call_args.args[0].endswith("-f compose.yml -f compose-dev.yml")


async def test_a_builds_failure_ends_with_the_last_lines_of_its_step(tmp_path, monkeypatch):
    async def build_artifact(_source, _options, cache, _sandbox):
        output = [
            "an earlier error",
            "STEP 2/2: RUN make",
            "ERROR: Ignored yanked versions",
            "No matching distribution",
        ]
        for line in (*output, "[ERROR]", "[ERROR] Re-run Maven using the -X switch", "Error: exit status 126"):
            cache.progress(line)
        raise BuildError("building failed: Error: exit status 126")

    monkeypatch.setattr(release_builder, "build_artifact", build_artifact)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    builder = release_builder.ReleaseBuilder(DevOptions(tmp_path, "shop"), Mock(layout=Layout(tmp_path)), cache)
    with pytest.raises(DevError, match=r"lines:\n  ERROR: Ignored yanked versions\n  No matching distribution\n.*126$"):
        await builder.prepare(Source("shop", tmp_path, BuildKind.DOCKERFILE))


async def test_a_build_step_is_shown_without_escape_sequences():
    assert await run_step("a step", ["printf", r"\033[2K\033[32mdone\033[0m"]) == ["done"]


async def test_pip_does_not_compare_with_the_packages_of_sextants_own_environment(tmp_path, monkeypatch):
    (tmp_path / "requirements.txt").write_text("click==1")
    monkeypatch.setattr(building, "run_step", step := AsyncMock(side_effect=BuildError("not run")))
    cache = Mock(root=tmp_path, image=lambda _: None)
    with pytest.raises(BuildError):
        await building._with_dependencies(Mock(), PythonProject(tmp_path), cache, UNCONFINED)
    assert "--no-warn-conflicts" in step.call_args.args[1]
