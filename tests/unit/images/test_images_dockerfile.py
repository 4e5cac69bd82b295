"""Reading Dockerfiles, and handing them to a builder."""

import contextlib
import json
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.recipe import dockerfile_of
from sextant._shared.images.errors import InvalidArgumentError, UnavailableError
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from tests.support.registries import sextant

STAGES = """\
# syntax=docker/dockerfile:1
ARG GO=1.22
from --platform=$BUILDPLATFORM golang:${GO}-${FLAVOUR:-alpine} as Build
RUN --mount=type=bind,from=tools:1,target=/t \\
# a comment inside

    make
FROM unused:1 AS debug
COPY --from=never:1 / /
FROM scratch
COPY --link --from=BUILD /out /out
"""


def parse(tmp_path, text, encoding="utf-8", **options):
    (tmp_path / "Dockerfile").write_text(text, encoding=encoding, newline="")
    return Dockerfile(tmp_path / "Dockerfile", **options)


@pytest.mark.parametrize(("encoding", "line_end"), [("utf-8", "\n"), ("utf-8-sig", "\r\n")])
def test_only_the_images_of_needed_stages_are_fetched(tmp_path, encoding, line_end):
    text = STAGES.replace("\n", line_end)
    assert parse(tmp_path, text, encoding).images() == ["golang:1.22-alpine", "tools:1"]
    assert parse(tmp_path, text, encoding, build_args={"GO": "2"}).images()[0] == "golang:2-alpine"
    assert parse(tmp_path, text, encoding, target="DEBUG").images() == ["never:1", "unused:1"]


def test_buildah_gets_images_by_id_and_stages_keep_their_numbers(tmp_path):
    assert parse(tmp_path, STAGES).for_buildah({"golang:1.22-alpine": "aa", "tools:1": "bb"}).splitlines()[1:] == [
        "ARG GO=1.22",
        "FROM --platform=$BUILDPLATFORM aa AS build",
        "RUN --mount=type=bind,from=bb,target=/t make",
        "FROM scratch AS debug",
        "FROM scratch",
        "COPY --from=build /out /out",
    ]
    assert parse(tmp_path, STAGES).for_buildah({}, {"PIP_CERT": "/ca"}).count("\nARG PIP_CERT=/ca\n") == 1


@pytest.mark.parametrize(
    ("run", "printed"),
    [
        ("RUN <<EOF\necho one\n# FROM x\necho two\nEOF", "one\ntwo\n"),
        ("RUN cat <<-'A' && cat <<B\n\t$x\n\tA\n$((1+1))\nB", "$x\n2\n"),
        ("RUN cat << EOF && cat 0<<\t'B'\none\nEOF\n$x\nB", "one\n$x\n"),
        ("RUN << EOF\necho 'a << EOF'\nEOF", "a << EOF\n"),
        ("RUN echo $(( 1 << 2 )) 'a << B' && cat <<B\nb\nB", "4 a << B\nb\n"),
        ("RUN <<EOF\n#!/bin/sh -e\necho 'own'\nEOF", "own\n"),
        ('SHELL ["/bin/echo", "-n"]\nRUN <<EOF\nscript\nEOF', "script\n"),
    ],
)
def test_here_documents_become_calls_of_the_shell(tmp_path, run, printed):
    line = parse(tmp_path, f"FROM scratch\n{run}\n").for_buildah({}).splitlines()[-1]
    assert subprocess.check_output(json.loads(line.removeprefix("RUN ")), text=True) == printed


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("# nothing", "has no FROM"),
        ("RUN true", ":1: only ARG may come before"),
        ("FROM a\n\nCOPPY a b", ":3: unknown instruction 'COPPY'"),
        ("ARG A\nFROM $A", ":2: expected FROM IMAGE"),
        ("FROM a\nRUN <<EOF\ntrue", ":2: the here-document EOF does not end"),
    ],
)
def test_a_broken_dockerfile_is_refused_with_its_line(tmp_path, text, complaint):
    with pytest.raises(InvalidArgumentError, match=complaint):
        parse(tmp_path, text)


@pytest.mark.parametrize(
    ("steps", "name", "paths"),
    [
        ("WORKDIR /code|COPY req.txt .|RUN pip|COPY . .", "pkg/a.py", ["/code/pkg/a.py"]),
        ("WORKDIR /code|COPY req.txt .|RUN pip|COPY . .", "req.txt", None),
        ("ENV HOME=/h|WORKDIR $HOME|WORKDIR x|COPY --chown=1 ./app ./app", "app/m.py", ["/h/x/app/m.py"]),
        ('COPY ["a b.py", "/srv/"]', "a b.py", ["/srv/a b.py"]),
        ("COPY *.py /srv/", "a.py", ["/srv/a.py"]),
        ("COPY *.py /srv/", "README.md", []),
        ("COPY a.py b.py", "a.py", ["/base/b.py"]),
        ("COPY . /app|RUN pip install /app", "a.py", None),
        ("COPY . /app|COPY prod.py /app/settings.py", "settings.py", None),
        ("COPY . .|WORKDIR /elsewhere", "a.py", None),
        ("WORKDIR $FROM_BASE|COPY . .", "a.py", None),
        ("RUN --mount=type=bind,source=uv.lock,target=uv.lock uv sync|COPY . /app", "uv.lock", None),
        ("RUN --mount=type=bind,source=uv.lock,target=uv.lock uv sync|COPY . /app", "a.py", ["/app/a.py"]),
        ("COPY . /src|FROM b|COPY --from=0 /src /app", "a.py", None),
        ("COPY req.txt /|FROM b|COPY --from=0 /venv /venv|COPY . /app", "a.py", ["/app/a.py"]),
    ],
)
def test_a_file_is_mapped_only_where_replacing_it_equals_a_rebuild(tmp_path, steps, name, paths):
    assert parse(tmp_path, "FROM a\n" + steps.replace("|", "\n")).destinations(name, "/base") == paths


@pytest.mark.parametrize(
    ("steps", "name", "paths"),
    [
        ("COPY . .|COPY prod/ ./", "a.js", None),
        ("COPY . .|COPY prod/ ./", "b.js", ["/app/b.js"]),
        ("COPY . .|COPY prod/ ./", "prod/a.js", ["/app/prod/a.js", "/app/a.js"]),
        ("COPY . .|COPY prod/ ./", "prod/b.js", None),  # deleted
        ("COPY . .|COPY prod/ /etc/", "a.js", ["/app/a.js"]),
        ("COPY . .|COPY /prod/*.js /app/", "a.js", None),
        ("COPY . .|COPY b.js .", "a.js", ["/app/a.js"]),
        ("COPY a.js prod ./", "a.js", None),
        ("COPY . .|ADD https://a.example/s6.tar.xz /", "a.js", ["/app/a.js"]),
        ("COPY . .|COPY --from=b /tini /tini", "a.js", ["/app/a.js"]),
        ("COPY . .|ADD prod.tar.gz /", "a.js", None),
        ("COPY . .|COPY --from=b /out .", "a.js", None),
        ("COPY . .|COPY --from=b /out lib", "a.js", ["/app/a.js"]),
    ],
)
def test_a_file_is_not_synced_over_another_that_the_image_has_in_its_place(tmp_path, steps, name, paths):
    (tmp_path / "prod").mkdir()
    for file in ("a.js", "b.js", "prod/a.js"):
        (tmp_path / file).touch()
    assert parse(tmp_path, "FROM a\n" + steps.replace("|", "\n")).destinations(name, "/app", tmp_path) == paths


@pytest.mark.slow
@given(at=st.integers(0, len(STAGES)), new=st.text(" \n\\\"'<$={}[]-#`aF", max_size=6))
def test_a_damaged_dockerfile_is_read_or_refused(tmp_path_factory, at, new):
    with contextlib.suppress(InvalidArgumentError):
        dockerfile = parse(tmp_path_factory.getbasetemp(), STAGES[:at] + new + STAGES[at + 2 :])
        assert "FROM" in dockerfile.for_buildah(dict.fromkeys(dockerfile.images(), "id"))
        dockerfile.destinations("a.py", "/")


def test_a_recipe_comes_before_a_dockerfile_and_that_before_a_plain_project(tmp_path):
    (tmp_path / "pyproject.toml").write_text("[project]")
    assert dockerfile_of(tmp_path) is None
    (tmp_path / "Dockerfile").touch()
    assert dockerfile_of(tmp_path) == dockerfile_of(tmp_path / "Dockerfile") == tmp_path / "Dockerfile"
    (tmp_path / "pyproject.toml").write_text("[tool.sextant.image]")
    assert dockerfile_of(tmp_path) is None


@pytest.mark.slow
async def test_docker_gets_the_flags_and_its_image_is_taken_over(tmp_path, monkeypatch):
    write_archive(tmp_path / "built.tar", [write_layer({"a": FileEntry(b"a")})], name="a", config={})
    (tmp_path / "docker").write_text(
        f"#!{sys.executable}\nimport shlex, shutil, sys\n"
        "print(shlex.join(sys.argv[1:]), file=open('calls', 'a'))\n"
        "if sys.argv[1] == 'save': shutil.copy('built.tar', sys.argv[2].removeprefix('--output='))\n"
    )
    (tmp_path / "docker").chmod(0o755)
    parse(tmp_path, STAGES)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("SEXTANT_BUILDER", "docker")
    monkeypatch.setenv("GO", "1.2")
    build = ["image", "build", "-t", "a:1", "-o", "a.tar", "--data-dir", "data"]
    assert "@sha256:" in await sextant(
        *build, "--target", "build", "--build-arg", "GO=3", "--build-arg", "GO", "Dockerfile"
    )
    first = shlex.split(Path("calls").read_text().splitlines()[0])
    assert {"build", "--target=build", "--build-arg=GO=1.2", str(tmp_path)} <= set(first)
    with pytest.raises(click.UsageError, match="--base is for recipes"):
        await sextant(*build, "--base", "b")
    monkeypatch.setenv("SEXTANT_BUILDER", "podman")
    monkeypatch.setattr("sextant._shared.images.building.dockerfile_builders.find_program", lambda _name: "")
    with pytest.raises(UnavailableError, match="needs podman: install one"):
        await sextant(*build)


def test_a_space_may_precede_the_name_of_a_copied_here_document(tmp_path):
    (stage,) = parse(tmp_path, 'FROM a\nCOPY << "EOF" /a\ntext\nEOF\n').stages
    assert [(step.arguments, step.heredocs) for step in stage.instructions] == [('<<"EOF" /a', (("text\n", "EOF"),))]
