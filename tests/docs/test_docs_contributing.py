"""The contributors' pages agree with the tree: the package map names real modules, and the guides quote real files."""

import re
import shlex
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src/sextant"
GUIDES = sorted(ROOT.glob("docs/contributing/add-*.md"))
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def mapped_paths() -> set[str]:
    """The names in the last column of the map's tables, as paths. They are written as paths or as modules."""
    lines = (ROOT / "docs/contributing/package-map.md").read_text().splitlines()
    last_cells = " ".join(line.split("|")[-2] for line in lines if line.startswith("|"))
    return {name if "/" in name or name.endswith(".py") else name.replace(".", "/") for name in quoted(last_cells)}


def quoted(text: str) -> list[str]:
    return re.findall(r"`(.+?)`", text)


def test_every_path_of_the_map_exists():
    def exists(name):
        return any(path.exists() for path in (SOURCE / name, SOURCE / f"{name}.py", ROOT / name))

    assert sorted(name for name in mapped_paths() if not exists(name)) == []


def paths_in(words: list[str]) -> list[str]:
    return [word for word in words if word.startswith(("src/", "tests/", "bench/", "scripts/", "docs/"))]


def unindented(text: str) -> str:
    return "\n".join(line.strip() for line in text.strip().splitlines())


@pytest.mark.parametrize("guide", GUIDES, ids=lambda guide: guide.stem)
def test_the_paths_of_a_guide_exist(guide):
    text = guide.read_text()
    commands = [word for language, code in BLOCK.findall(text) if language == "sh" for word in shlex.split(code)]
    paths = paths_in([*quoted(BLOCK.sub("", text)), *commands])
    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize("guide", GUIDES, ids=lambda guide: guide.stem)
def test_each_excerpt_of_a_guide_is_in_the_file_named_last_before_it(guide):
    text = guide.read_text()
    excerpts = [block for block in BLOCK.finditer(text) if block[1] != "sh"]
    assert excerpts
    for excerpt in excerpts:
        file = paths_in(quoted(BLOCK.sub("", text[: excerpt.start()])))[-1]
        source = unindented((ROOT / file).read_text())
        pieces = unindented(excerpt[2]).split("\n...\n")
        assert [piece for piece in pieces if piece not in source] == [], f"{file} no longer has these lines"
