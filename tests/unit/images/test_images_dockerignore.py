"""``.dockerignore`` keeps files out of an image, by the rules of Docker's documentation and of moby/patternmatcher."""

import asyncio
import random
import tarfile
import zipfile
from pathlib import Path

import pytest

from sextant._shared.images.building import python
from sextant._shared.images.building.builder import build_image
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.layers import tree_of
from sextant._shared.images.building.recipe import load_recipe
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.remote.access import Access


def write_files(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("x")


def built_names(tmp_path, ignore, source="."):
    context = tmp_path / "context"
    write_files(context, ".env", "app.py", "venv/bin/python", "venv/keep/note", "sub/.env")
    (context / ".dockerignore").write_bytes(ignore)
    (context / "image.yaml").write_text(f"files: [{{from: {source}, to: /app}}]")
    content = ContentStore(tmp_path / "content")
    image = asyncio.run(build_image(*load_recipe(context), content, Access()))
    (layer,) = image.manifest(host_platform()).layers
    (tmp_path / "layer").write_bytes(content.read(layer.digest))
    with tarfile.open(tmp_path / "layer") as tar:
        return {name.removeprefix("app/") for name in tar.getnames()} - {"app", ".dockerignore", "image.yaml"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_ignored_files_are_not_in_the_image(tmp_path, encoding):
    assert built_names(tmp_path, ".env\r\nvenv/\r\n".encode(encoding)) == {"app.py", "sub", "sub/.env"}


def test_an_exception_brings_back_a_file_below_an_excluded_directory(tmp_path):
    assert built_names(tmp_path, b"*\n!**/note") == {"venv", "venv/keep", "venv/keep/note"}


def test_patterns_start_at_the_context_and_not_at_the_source(tmp_path):
    assert built_names(tmp_path, b"venv/bin\nkeep", "venv") == {"keep", "keep/note"}


@pytest.mark.parametrize("source", [".env", "venv", "sub/../.env"])
def test_an_excluded_source_is_refused(tmp_path, source):
    with pytest.raises(InvalidArgumentError, match=r"excluded by \.dockerignore"):
        built_names(tmp_path, b".env\nvenv", source)


@pytest.mark.parametrize(
    ("lines", "excluded", "kept"),
    [
        (["# a", " #b"], ["#b"], ["# a"]),
        (["*/temp*"], ["a/temp.txt", "a/temp/b"], ["temp", "a/b/temp"]),
        (["temp?"], ["tempa"], ["temp", "temp/a", "a/tempa"]),
        (["/a/b/", " ./c/../d "], ["a/b", "a/b/c", "d"], ["a", "c", "a/bc"]),
        (["**/*.go"], ["a.go", "a/b/c.go"], ["a.got"]),
        (["a/**/b"], ["a/b", "a/x/y/b"], ["a/xb"]),
        (["a/**"], ["a/b", "a/b/c"], ["a"]),
        (["**.log"], ["a.log", "b/a.log"], ["log"]),
        (["*.md", "!README*.md", "README-secret.md"], ["a.md", "README-secret.md"], ["README.md", "a/b.md"]),
        (["*.md", "README-secret.md", "! README*.md"], ["a.md"], ["README-secret.md"]),
        (["[a-c]1", "[^a-c]2", "[!a]3", r"[\]\-]4"], ["b1", "d2", "!3", "a3", "]4", "-4"], ["d1", "a2", "b3"]),
        ([r"a\*", "b.(c)+{d}$"], ["a*", "b.(c)+{d}$"], ["ab", "bx(c)+{d}$"]),
        ([".", "/"], [], ["a", ".a"]),
        (["**"], ["a", ".a/b"], [".", "../outside"]),
    ],
)
def test_patterns(lines, excluded, kept):
    ignore = DockerIgnore(Path("/context"), lines)
    assert [name for name in (*excluded, *kept) if ignore.excludes(Path("/context", name))] == excluded


@pytest.mark.parametrize("line", ["!", "[", "[]", "[^]", "[a-]", "[z-a]", "a\\"])
def test_a_bad_pattern_is_refused_with_its_line(line):
    with pytest.raises(InvalidArgumentError, match=r"\.dockerignore:2: bad pattern"):
        DockerIgnore(Path("/context"), ["fine", line])


@pytest.mark.slow
def test_skipping_excluded_directories_loses_no_file(tmp_path):
    names = [f"{top}/{middle}/{leaf}" for top in ("a", "ab") for middle in "ab" for leaf in "ab"]
    write_files(tmp_path, *names)
    chance, pieces = random.Random(1), ["a", "b", "/", "/", "*", "**", "?", "[ab]"]
    for _ in range(200):
        lines = [sign + "".join(chance.choices(pieces, k=chance.randint(1, 4))) for sign in ("", "!", "", "!")]
        ignore = DockerIgnore(tmp_path, lines)
        found = {path[1:] for path, entry in tree_of(tmp_path, "/", ignore=ignore).items() if entry.content}
        assert found == {name for name in names if not ignore.excludes(tmp_path / name)}, lines


def test_ignored_files_of_a_project_are_left_out_with_a_warning(tmp_path, monkeypatch, caplog):
    members, context, work = ("app/__init__.py", "app/.env"), tmp_path / "context", tmp_path / "work"
    write_files(context / "src", *members)
    write_files(work / "site", *members)
    (context / ".dockerignore").write_text("**/.env")
    (work / "wheel").mkdir()
    with zipfile.ZipFile(work / "wheel" / "app.whl", "w") as wheel:
        for name in members:
            wheel.writestr(name, "x")
    monkeypatch.setattr(python, "_pip", lambda *_arguments, **_options: None)
    tree = python.project_tree(".", context, "3.11", "python", work)
    assert [path for path, entry in tree.items() if entry.content] == ["/opt/python/app/__init__.py"]
    assert "app/.env of the project is left out" in caplog.text
