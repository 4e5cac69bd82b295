"""Where buildah alone would give another image than BuildKit: variables, named contexts, locks and settings."""

import asyncio
import os
import sys
import tarfile
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.building.buildah_dialect import BuildahDialect
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.context_copy import copy_sources
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerfile_builders import build_dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.remote.access import Access
from sextant._systems.containers.docker.images.building import context as classic
from sextant._systems.containers.docker.images.building import session, worker
from sextant._tools.project.builds.building import BuildOptions, parse_dockerfile
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from tests.support.docker.client import tar_of
from tests.support.peers import needs_peer
from tests.unit.images.test_images_buildkit_results import context, site  # noqa: F401 - fixtures

# ruff: noqa: F811 - the fixtures are arguments


def adapted(folder, text, **arguments):
    dockerfile = Dockerfile(folder / "Dockerfile", arguments, text=text)
    dialect = BuildahDialect(dockerfile, folder, DockerIgnore(folder), folder, {})
    return [dialect.as_written(str(step)) for step in dialect.dockerfile.stages[-1].instructions]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_an_argument_passes_to_derived_stages_and_overrides_an_earlier_env(site):
    text = """FROM base AS first
ARG REL DIR="/it's"
ENV MODE=dev KEPT=image
FROM first
ARG MODE
ARG KEPT=step
ENV MODE=$MODE
WORKDIR $DIR/src
RUN echo = $REL $MODE $KEPT $PWD
"""
    for release in ("r1", "r2"):
        dockerfile = Dockerfile(site.context / "Dockerfile", {"REL": release, "MODE": "prod"}, text=text)
        process = (await build_dockerfile(dockerfile, site.context, site.cache)).config().process
        assert site.said()[-1] == f"{release} prod step /it's/src"
        assert sorted(one for one in process["Env"] if "PATH=" not in one) == ["KEPT=image", "MODE=prod"]


def test_only_a_step_that_would_see_a_wrong_value_is_corrected(tmp_path):
    start = "FROM a AS first\nARG A=1\nENV B=2\nFROM first\n"
    assert adapted(tmp_path, start + "ARG B\nUSER $B\nARG A=3\nRUN x") == ["ARG B", "USER $B", "ARG A=3", "RUN x"]
    assert adapted(tmp_path, start + "ARG B\nRUN x", B="4") == ["ARG B", "ARG A=1", "ENV B=4", "RUN x", "ENV B=2"]
    assert adapted(tmp_path, "FROM a AS first\nENV B=2\nARG B=3\nRUN x\nFROM first\nRUN y") == ["ENV B=2", "RUN y"]
    with pytest.raises(InvalidArgumentError, match=r"Dockerfile:6: .* several lines.*BuildKit"):
        adapted(tmp_path, start + "ARG B\nRUN x", B="4\n5")


def networks_for_buildah(folder, text):
    """Return the network flags that buildah gets. Newer buildah lets them override a build's ``--network=none``."""
    dockerfile = Dockerfile(folder / "Dockerfile", text=text).with_triggers({})
    stages = BuildahDialect(dockerfile, folder, DockerIgnore(folder), folder, {}).dockerfile.stages
    return [word for stage in stages for step in stage.instructions for word in str(step).split() if "--net" in word]


@pytest.mark.parametrize("layout", ["FROM a\n{}", "FROM a AS first\nONBUILD {}\nFROM first"])
@pytest.mark.parametrize(
    ("mode", "left"), [("host", []), ('"host"', []), ("${MODE:-host}", []), ("'none'", ["--network=none"])]
)
def test_no_step_asks_buildah_for_the_hosts_network(tmp_path, layout, mode, left):
    assert networks_for_buildah(tmp_path, layout.format(f"RUN --network={mode} x")) == left


def test_an_unknown_network_mode_is_refused(tmp_path):
    with pytest.raises(InvalidArgumentError, match="Dockerfile:2: invalid network mode 'bridge'"):
        networks_for_buildah(tmp_path, "FROM a\nRUN --network=bridge x")


@pytest.mark.parametrize("start", ["", "FROM a\n"])
@pytest.mark.parametrize("growth", ["$A$A", "${A//a/aa}", "${B:-$A$A}"])
def test_variables_that_grow_without_bound_are_refused_with_their_line(tmp_path, start, growth):
    text = f"{start}ARG A=aaaaaaaa\n" + f"ARG A={growth}\n" * 20 + "FROM a\n" * (not start)
    with pytest.raises(InvalidArgumentError, match=f"Dockerfile:{21 if start else 19}: the variables expand to more"):
        Dockerfile(tmp_path / "Dockerfile", text=text)


def test_an_oversized_dockerfile_is_refused(tmp_path):
    (file := tmp_path / "Dockerfile").write_text("FROM a\n" + "USER a\n" * 5000)
    with pytest.raises(InvalidArgumentError, match="Dockerfile:5001: more than 5000 instructions"):
        Dockerfile(file)
    os.truncate(file, 17 << 20)
    for read in (lambda: Dockerfile(file), lambda: classic.read_dockerfile(tmp_path, file.name)):
        with pytest.raises(InvalidArgumentError, match="larger than 16 MiB"):
            read()


@pytest.mark.parametrize(
    "text",
    [
        "FROM scratch\nCOPY --from=busybox etc/passwd /o",
        "FROM docker.io/library/busybox:latest",
        "FROM scratch AS busybox\nFROM scratch\nRUN --mount=from=busybox,target=/m true",
    ],
)
async def test_a_named_context_that_is_a_folder_is_not_taken_for_an_image(tmp_path, text):
    (tmp_path / "Dockerfile").write_text(text)
    build = "{context: ., additional_contexts: {busybox: ./sub}}"
    (tmp_path / "compose.yaml").write_text(f"services: {{web: {{build: {build}}}}}")
    (source,) = (await read_project(DevOptions(tmp_path, "shop", []), "default")).sources
    dockerfile = parse_dockerfile(source, BuildOptions())
    assert dockerfile.images() == []
    with pytest.raises(InvalidArgumentError, match=r"uses the additional context \S*busybox.*BuildKit"):
        await build_dockerfile(dockerfile, tmp_path, None)


@pytest.mark.parametrize(
    ("general", "left", "warnings"),
    [(None, {"Dockerfile"}, 0), (b"src", {"Dockerfile", ".dockerignore"}, 1), (b"Dockerfile\n.docker*", set(), 1)],
)
async def test_the_classic_api_obeys_both_ignore_files(tmp_path, monkeypatch, general, left, warnings):
    files = {"Dockerfile": b"FROM a\nCOPY . /s", "Dockerfile.dockerignore": b".env*\r\n"}
    archive = tmp_path / "context.tar"
    archive.write_bytes(tar_of(files | ({".dockerignore": general} if general else {})))

    async def build(_dockerfile, context, _cache, ignored, **_options):
        assert ignored == [".env*"]
        assert {file.name for file in context.iterdir()} == {"Dockerfile.dockerignore", *left}
        raise InterruptedError

    lines = []
    monkeypatch.setattr(worker, "build_dockerfile", build)
    monkeypatch.setattr(worker, "_show", lines.append)
    job = SimpleNamespace(archive=archive, dockerfile="Dockerfile", build_args={}, target="", network_options=[])
    with pytest.raises(InterruptedError):
        await worker._build(job, BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print))
    assert sum("the client has already left out what .dockerignore lists" in line.lower() for line in lines) == warnings


@pytest.mark.long
@needs_peer("buildah", "busybox", "runc")
async def test_steps_run_with_runc_whatever_buildah_prefers(site, tmp_path, monkeypatch):
    (tmp_path / "crun").write_text("#!/bin/sh\necho cgroups in hybrid mode not supported >&2\nexit 1")
    (tmp_path / "crun").chmod(0o755)
    (tmp_path / "containers.conf").write_text('[engine]\nruntime = "crun"')
    monkeypatch.setenv("CONTAINERS_CONF", str(tmp_path / "containers.conf"))
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("BUILDAH_RUNTIME", raising=False)
    await site.build("FROM base\nRUN echo = ran")
    assert site.said() == ["ran"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_a_locked_cache_has_only_the_steps_files(site):
    await site.build("""FROM base
RUN --mount=type=cache,sharing=locked,target=/c touch /c/own
ENV HIDDEN=c
RUN --mount=type=cache,target=/c cd / && cp -r $(echo $HIDDEN) /out && echo = $(ls -A /out)
""")
    assert site.said() == ["own"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_mount_points_are_gone_after_their_step(site, monkeypatch):
    monkeypatch.setenv("SSL_CERT_DIR", "/etc/ssl/certs")
    text = """FROM base
RUN mkdir /kept && ln -s /kept /link
RUN --mount=type=cache,target=/a/b/c --mount=type=tmpfs,target=/link/d/e --mount=target=/f/g touch /f/own
"""
    await site.build(text, "parent")
    await site.build("FROM base\nCOPY --from=parent / /p\nRUN cd /p && echo = $(find a f kept run 2>/dev/null)")
    assert site.said() == ["f f/own kept"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_a_step_has_no_hostname_unless_the_dockerfile_sets_one(site):
    await site.build("FROM base\nRUN echo = x$(env | grep HOSTNAME)\nENV HOSTNAME=own\nRUN echo = $HOSTNAME")
    assert site.said() == ["x", "own"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_the_folders_that_an_archive_implies_stay_with_root(site):
    with tarfile.open(site.context / "pack.tgz", "w:gz") as archive:
        archive.add(site.context, "listed", recursive=False)
        archive.addfile(tarfile.TarInfo("listed/implied/file"))
    text = "FROM base\nADD --chown=7:8 pack.tgz /to/\nRUN echo = $(find /to | xargs stat -c %u:%g)"
    await site.build(text)
    assert site.said() == ["7:8 0:0 0:0 0:0"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_the_shell_port_ranges_and_the_start_interval_are_kept(site):
    text = 'FROM base\nSHELL ["env", "A=own", "sh", "-c"]\nEXPOSE 80-81\nHEALTHCHECK --start-interval=2s CMD true'
    await site.build(text, "parent")
    process = (await site.build("FROM parent\nRUN echo = $A\nEXPOSE 80/udp\nCMD serve")).config().process
    assert site.said() == ["own"]
    assert process["Shell"] == ["env", "A=own", "sh", "-c"]
    assert process["Cmd"] == [*process["Shell"], "serve"]
    assert sorted(process["ExposedPorts"]) == ["80/tcp", "80/udp", "81/tcp"]
    assert process["Healthcheck"]["StartInterval"] == 2_000_000_000


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_a_working_directory_is_made_at_once_for_the_current_user(site):
    text = """FROM base
RUN cd / && mkdir old
WORKDIR /app
COPY --chown=7 input .
USER 7:8
WORKDIR /old
WORKDIR /a/b
USER 0
WORKDIR /c
"""
    await site.build(text, "parent")
    await site.build("FROM parent\nWORKDIR /\nRUN echo = $(stat -c %u:%g:%a /app /old /a /a/b /c)")
    assert site.said() == ["0:0:755 0:0:755 7:8:755 7:8:755 0:0:755"]


@pytest.mark.parametrize(
    "steps",
    [
        "WORKDIR /app\nWORKDIR sub\nRUN x",
        "USER app\nWORKDIR /app\nCOPY --chown=app:app . .",
        "RUN mkdir /app\nUSER 7\nWORKDIR /app",
        "RUN useradd -m app\nUSER app\nWORKDIR /home/app",
    ],
)
def test_a_working_directory_that_buildah_gets_right_adds_no_step(tmp_path, steps):
    assert adapted(tmp_path, f"FROM a\n{steps}") == steps.split("\n")


async def test_the_classic_api_gives_buildah_the_nodes_runc(monkeypatch):
    monkeypatch.delenv("BUILDAH_RUNTIME", raising=False)
    monkeypatch.setattr(asyncio, "create_subprocess_exec", start := AsyncMock(side_effect=OSError("not started")))
    daemon = SimpleNamespace(context=SimpleNamespace(config=SimpleNamespace(runc=sys.executable)))
    with pytest.raises(OSError, match="not started"):
        async with session._worker(daemon):
            pass
    assert start.call_args.kwargs["env"]["BUILDAH_RUNTIME"] == sys.executable


def test_the_copy_of_a_context_keeps_the_modes_of_the_folders_above_a_source(tmp_path):
    folder, copy = tmp_path / "context", tmp_path / "copy"
    for name in ("a/b/file", "ignored/below/file"):
        (folder / name).parent.mkdir(parents=True)
        (folder / name).touch()
    (folder / "a").chmod(0o711)
    (folder / "a/b").chmod(0o777)
    copy_sources(folder, ["*/*/file"], copy, DockerIgnore(folder, ["ignored"]))
    assert [(copy / name).stat().st_mode & 0o777 for name in ("a", "a/b")] == [0o711, 0o777]
