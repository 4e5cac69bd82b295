"""Pages hang together: links lead somewhere, references are complete, and nothing private is in the texts."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.commands.store import errors
from tests.support.peers import find_peer

ROOT = Path(__file__).resolve().parents[2]


def tracked() -> list[Path]:
    """The files of the repository. Only git can tell them from those that builds leave."""
    git, command = find_peer("git"), ["ls-files", "-z"]
    listed = git and subprocess.run([git, *command], cwd=ROOT, capture_output=True, text=True, check=False, timeout=30)
    if not listed or not listed.stdout:
        pytest.skip("needs git and a checkout", allow_module_level=True)
    return [ROOT / name for name in listed.stdout.split("\0") if name and (ROOT / name).is_file()]


PAGES = [path for path in tracked() if path.suffix == ".md"]


def anchors(page: Path) -> set[str]:
    titles = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_somewhere(page):
    text = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    broken = []
    for target in re.findall(r"\[[^\]]*\]\(([^)\s]+)\)", text):
        if re.match(r"[a-z]+:", target):
            continue
        name, _, anchor = target.partition("#")
        path = (page.parent / name).resolve() if name else page
        if not path.exists() or (anchor and path.suffix == ".md" and anchor not in anchors(path)):
            broken.append(target)
    assert broken == []


def test_every_page_can_be_reached_from_the_index():
    index = ROOT / "docs" / "index.md"
    linked = {
        (index.parent / target.partition("#")[0]).resolve()
        for target in re.findall(r"\]\(([^)\s]+)\)", index.read_text())
    }
    pages = {path for path in PAGES if (ROOT / "docs") in path.parents} - {index}
    assert {str(page.relative_to(ROOT)) for page in pages - linked} == set()


@pytest.mark.parametrize(
    "name", ["CHANGELOG.md", "SCOPE.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs/status.md"]
)
def test_the_usual_files_are_there(name):
    assert (ROOT / name).read_text().strip()


def test_the_readme_names_the_package_and_no_page_installs_its_namesake():
    name = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["name"]
    readme = (ROOT / "README.md").read_text()
    assert [words for words in (f"`{name}`", "uv tool install", "pipx install") if words not in readme] == []
    namesake = re.compile(r"""(?:pipx?|uv tool) install (?:-\S+ )*['"]?sextant(?![-\w/])""")
    assert [
        path for path in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")) if namesake.search(path.read_text())
    ] == []


def test_the_command_line_reference_is_current():
    result = subprocess.run(
        [sys.executable, ROOT / "scripts/manual/generate_docs.py", "--check"],
        capture_output=True,
        text=True,
        check=False,
        timeout=240,
    )
    assert result.returncode == 0, result.stderr


def test_exit_codes_are_all_explained():
    listed = re.findall(r"^\| (\d+) \|", (ROOT / "docs/reference/exit-codes.md").read_text(), re.MULTILINE)
    codes = {value for name, value in vars(exit_codes).items() if name.isupper()}
    assert {int(code) for code in listed} == codes
    listed = re.findall(r"^- `(\d+)`:", (ROOT / "docs/reference/exit-codes.md").read_text(), re.MULTILINE)
    codes = {value for name, value in vars(errors).items() if name.isupper()}
    assert {int(code) for code in listed} == codes | {exit_codes.FAILURE}


def forbidden() -> list[str]:
    """Words of a workshop, not of a product; spelled in parts, as this file is read too."""
    return [
        "/wo" + "rk/",
        r"\bissue " + r"#?\d",
        r"\b(coding|AI|LLM) " + "agents?\\b",
        r"\bCla" + "ude\\b",
        r"\bthis ses" + "sion's\\b",
    ]


def test_nothing_private_is_in_the_texts():
    # A search is many times quicker for a pattern that starts with its text, so each is first tried without its "\b".
    patterns = {re.compile(word.removeprefix(r"\b")): re.compile(word) for word in forbidden()}
    found = []
    for path in tracked():
        try:
            text = path.read_text()
        except UnicodeDecodeError:
            continue
        for loose, exact in patterns.items():
            if loose.search(text):
                found += [f"{path.relative_to(ROOT)}: {match[0]}" for match in exact.finditer(text)]
    assert found == []


def test_the_architecture_page_shows_the_layers_that_are_enforced():
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    layers = next(one["layers"] for one in contracts if one["name"] == "Layers")
    picture = (ROOT / "docs/explanation/layers.svg").read_text()
    drawn = re.findall(r'font-weight="bold"[^>]*>(\w+)<', picture)
    assert drawn == [name.strip(" _").rpartition(".")[2] for layer in layers for name in layer.split("|")]
