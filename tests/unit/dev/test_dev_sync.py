"""Which files reach an image or a running container."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._tools.dev.pipeline.loop import WatchLoop
from sextant._tools.project.builds.building import Artifact, BuildOptions, credential_files, source_snapshot
from sextant._tools.project.builds.contents import find_contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project, Release, unused_options
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.sync.planning import plan_files


def fill(root, files):
    for name, text in files.items():
        (root / name).write_text(text)


@pytest.mark.parametrize("rules", [".dockerignore", ".containerignore", "Dockerfile.dockerignore"])
def test_what_the_build_ignores_is_not_synced(tmp_path, rules):
    fill(tmp_path, {"Dockerfile": "", "app.py": "", ".env": "TOKEN=1", rules: ".env"})
    files = source_snapshot(Source("shop", tmp_path, BuildKind.DOCKERFILE))
    assert {file.name for file in files} == {"Dockerfile", "app.py", rules}


def test_secrets_in_a_python_project_are_noticed(tmp_path):
    names = ["app.py", ".env", ".env.local", ".env.example", "tls.key"]
    fill(tmp_path, dict.fromkeys(names, "") | {".dockerignore": ".env.local"})
    files = source_snapshot(Source("shop", tmp_path, BuildKind.PYTHON))
    assert credential_files(tmp_path, files) == [
        ".env",
        "tls.key",
    ]


async def test_an_applications_yaml_file_beside_a_kustomization_causes_a_rebuild(tmp_path):
    fill(tmp_path, {"Dockerfile": "", "kustomization.yaml": "", "settings.yaml": "a: 1"})
    contents, rebuilt = find_contents(tmp_path, "shop", ()), asyncio.Queue()
    (source,) = contents.candidates

    async def run(_last, stale):
        artifact = Artifact(source, None, {}, source_snapshot(source), lambda _name: None)
        rebuilt.put_nowait(stale)
        return Release(Project([source], contents, []), {"shop": artifact}, {"shop": "1"})

    pipeline = SimpleNamespace(
        target=SimpleNamespace(is_local=True),
        options=DevOptions(tmp_path, "shop"),
        client=SimpleNamespace(clock=SystemClock()),
        updates=AsyncMock(),
    )
    pipeline.run, pipeline.clean_up, pipeline.progress = run, AsyncMock(), print
    watching = asyncio.create_task(WatchLoop(pipeline, print).run())
    try:
        assert await rebuilt.get() == set()
        fill(tmp_path, {"settings.yaml": "a: 22"})
        assert await rebuilt.get() == {"shop"}
    finally:
        watching.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await watching


def test_options_without_effect_are_reported(tmp_path):
    release = Release(Project([Source("shop", tmp_path, BuildKind.PYTHON)], None, []), {}, {})
    assert list(unused_options(DevOptions(tmp_path, "shop"), release)) == []
    options = DevOptions(tmp_path, "shop", build=BuildOptions(target="test"), local_port=8001)
    assert [warning.split()[0] for warning in unused_options(options, release)] == ["--build-arg", "--port"]


def test_a_build_context_that_has_become_a_link_is_not_synced(tmp_path):
    (tmp_path / "private").mkdir()
    fill(tmp_path, {"private/key": "secret"})
    (context := tmp_path / "web").symlink_to("private")
    artifact = Artifact(Source("web", context, BuildKind.DOCKERFILE), None, {}, {}, lambda name: [f"/{name}"])
    assert plan_files(artifact, [context / "key"]) is None


def test_a_watch_rule_holds_for_a_folder_that_another_service_mounts(tmp_path):
    (static := tmp_path / "static").mkdir()
    fill(static, {"a.css": ""})
    for path, synced in ((static, ["/app/a.css"]), (tmp_path, [])):
        rules = (WatchRule(path, WatchAction.SYNC, "/app"),)
        source = Source("web", tmp_path, BuildKind.DOCKERFILE, watch=rules, bind_mounts=((static, ""),))
        assert list(plan_files(Artifact(source, None, {}, {}, lambda _: None), [static / "a.css"])) == synced


def test_a_private_key_is_noticed_and_a_certificate_is_not(tmp_path):
    key, certificate = "-----BEGIN EC PRIVATE KEY-----\n", "-----BEGIN CERTIFICATE-----\n"
    fill(tmp_path, {"credentials.json": "{}", "key.pem": key, "both.pem": certificate + key, "ca.pem": certificate})
    files = source_snapshot(Source("shop", tmp_path, BuildKind.PYTHON))
    assert credential_files(tmp_path, files) == ["both.pem", "credentials.json", "key.pem"]


def test_a_folder_of_credentials_counts_only_within_the_project(tmp_path):
    project = tmp_path / ".ssh/project"
    files = dict.fromkeys([project / "app.py", project / "deploy/.aws/credentials"])
    assert credential_files(project, files) == ["deploy/.aws/credentials"]
