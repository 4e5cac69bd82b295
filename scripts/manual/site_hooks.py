"""MkDocs hooks that make one site of docs/, the pages that lie beside the code, and the public modules' docstrings.

Every page keeps its path in the repository as its source path, so the links that work on a Git host work here too.
The navigation follows docs/index.md.
"""

import posixpath
import re
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
INDEX = "docs/index.md"
PROJECT_PAGES = ("CHANGELOG.md", "CONTRIBUTING.md", "SCOPE.md", "SECURITY.md", "tests/vm/README.md")
TELEMETRY = "src/sextant/_systems/collector"
PUBLISHED_PREFIXES = {"docs/": "", f"{TELEMETRY}/": "components/telemetry/", "src/sextant/": "components/"}
LINK_TARGET = re.compile(r"(?<=\]\()(?![a-z]+:)[^)#\s]+")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    others = _matching("docs/**/*.md", "examples/**/*.md", "src/**/README.md", "bench/**/README.md")
    pages = ["README.md", *PROJECT_PAGES, *others]
    linked = {path for page in pages for path in _links(page, (ROOT / page).read_text()) if (ROOT / path).exists()}
    site = Files(file for file in files if file.src_dir != config.docs_dir or file.src_uri in config.extra_css)
    for path in sorted({*pages, *linked}):
        if (ROOT / path).is_file():
            site.append(_file(path, config))
        elif not (ROOT / path / "README.md").exists():
            site.append(listing := _file(f"{path}/README.md", config))
            listing.content_string, listing.inclusion = _listing(ROOT / path), InclusionLevel.NOT_IN_NAV
    modules = _public_modules()
    for name in modules:
        site.append(File.generated(config, f"python/{name}.md", content=f"# {name}\n\n::: {name}\n"))
    config.nav = _navigation(modules)
    return site


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Point a link to a folder at its README, as a Git host does."""

    def with_readme(target: re.Match[str]) -> str:
        is_folder = (ROOT / page.file.src_uri).parent.joinpath(target[0]).is_dir()
        return posixpath.join(target[0], "README.md") if is_folder else target[0]

    return LINK_TARGET.sub(with_readme, markdown)


def _file(path: str, config: MkDocsConfig) -> File:
    return File(path, str(ROOT), config.site_dir, config.use_directory_urls, dest_uri=_published_path(path))


def _listing(folder: Path) -> str:
    """Return a page for a folder without a README: links to the pages in it, or else the names of its files."""
    pages = [f"- [{page.parent.name}]({page.parent.name}/README.md)" for page in sorted(folder.glob("*/README.md"))]
    names = [f"- `{path.name}`" for path in sorted(folder.iterdir()) if path.name != "__pycache__"]
    return "\n".join([f"# {folder.relative_to(ROOT).as_posix()}", "", *(pages or names)])


def _matching(*patterns: str) -> list[str]:
    return sorted(path.relative_to(ROOT).as_posix() for pattern in patterns for path in ROOT.glob(pattern))


def _links(page: str, text: str) -> list[str]:
    return [posixpath.normpath(posixpath.join(posixpath.dirname(page), name)) for name in LINK_TARGET.findall(text)]


def _published_path(path: str) -> str:
    if path == INDEX:
        return "contents.html"
    for prefix, published in PUBLISHED_PREFIXES.items():
        if path.startswith(prefix):
            path = published + path.removeprefix(prefix)
    return re.sub(r"\.md$", ".html", path.replace("README.md", "index.md"))


def _public_modules() -> list[str]:
    rows = re.findall(r"(?m)^\| (`sextant[^|]+)", (ROOT / "docs/reference/public-interface.md").read_text())
    return sorted(name for row in rows for name in re.findall(r"`([\w.]+)`", row))


def _navigation(modules: list[str]) -> list[Any]:
    introduction, *sections = (ROOT / INDEX).read_text().split("\n## ")
    listed: set[str] = set()

    def unlisted_pages(text: str) -> list[str]:
        pages = [path for path in dict.fromkeys(_links(INDEX, text)) if path.startswith("docs/") and path not in listed]
        listed.update(pages)
        return pages

    kinds = ("receivers", "processors", "exporters", "connectors", "extensions")
    components = [{kind.title(): _matching(f"{TELEMETRY}/{kind}/*/README.md")} for kind in kinds]
    return [
        *({"Overview": "README.md"}, {"Contents": INDEX}, *unlisted_pages(introduction)),
        *({section.partition("\n")[0]: unlisted_pages(section)} for section in sections),
        {"Collector components": [*components, *_matching(f"{TELEMETRY}/*/README.md")]},
        {"Python modules": [{name: f"python/{name}.md"} for name in modules]},
        {"Examples": _matching("examples/**/*.md")},
        {"Benchmarks": _matching("bench/**/README.md")},
        {"Project": list(PROJECT_PAGES)},
    ]
