"""The public modules give exactly the names that the manual lists, and the manual's programs use no others."""

import re
from importlib import import_module
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src/sextant"
PAGE = ROOT / "docs/reference/public-interface.md"
GENERATED = "sextant.client.types"
IMPORT = re.compile(r"from (sextant[\w.]*) import (\([^)]*\)|\w+(?: as \w+)?(?:, \w+(?: as \w+)?)*)")


def public_names():
    """Return the ``__all__`` of each module outside the private folders that has one."""
    files = [file.relative_to(SOURCE.parent) for file in SOURCE.glob("[!_]*/**/*.py") if file.stem != "__main__"]
    files += [file.relative_to(SOURCE.parent) for file in SOURCE.glob("[!_]*.py")]
    names = (".".join(file.with_suffix("").parts).removesuffix(".__init__") for file in files)
    modules = map(import_module, names)
    return {module.__name__: set(module.__all__) for module in modules if hasattr(module, "__all__")}


def users_files():
    pages = [page for page in ROOT.glob("docs/**/*.md") if page.parent.name not in ("contributing", "format")]
    pages = [page for page in pages if page.name != "decisions.md"]
    examples = [file for file in ROOT.glob("examples/**/*") if file.suffix in (".py", ".md") or file.name == "build"]
    templates = [*SOURCE.glob("_tools/dev/scaffold/template/**/*.in"), *SOURCE.rglob("README.md")]
    return [ROOT / "README.md", *pages, *examples, *templates]


def test_the_manual_lists_every_public_name_and_no_other():
    text = PAGE.read_text()
    rows = re.findall(r"(?m)^- `(sextant[\w.]+)`: (.+)$", text)
    listed = {module: set(re.findall(r"`(\w+)`", names)) for module, names in rows}
    public = public_names()
    assert listed == {module: names for module, names in public.items() if module != GENERATED}
    first_cells = " ".join(re.findall(r"(?m)^\| (`sextant[^|]+)", text))
    assert set(re.findall(r"`([\w.]+)`", first_cells)) == public.keys()


def test_the_manual_and_the_examples_import_only_public_names():
    public = public_names()
    imported = {
        (str(file.relative_to(ROOT)), module, name)
        for file in users_files()
        for module, names in IMPORT.findall(file.read_text())
        for name in re.findall(r"(\w+)(?: as \w+)?", names)
    }
    assert ("docs/reference/scrape.md", "sextant.plugins", "Factory") in imported
    assert {(file, module, name) for file, module, name in imported if name not in public.get(module, ())} == set()


def test_the_manual_names_no_private_module():
    assert [file.name for file in users_files() if re.search(r"sextant\._[a-z]", file.read_text())] == []
