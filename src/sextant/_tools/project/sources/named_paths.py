"""Checks the paths that recipes, requirements, charts and kustomizations name against a project's boundary."""

import fnmatch
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import unquote

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.images.building.recipe import Recipe, read_toml
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.python_metadata import lines_of, text_of
from sextant._tools.project.sources.watching import take_snapshot

KUSTOMIZATIONS = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_KUSTOMIZATION_ROOTS = ("resources", "bases", "components", "generators", "transformers", "validators")
"""The fields that can name another folder. kustomize itself keeps all other files inside their kustomization's."""
_FILE_URL = re.compile(r"(?:\w+(?:\+|::))?file:(?://(?:localhost)?)?([^#?]*)", re.IGNORECASE)
_INCLUDE = re.compile(r"-[rc]|--requirement|--constraint")
_WORD = re.compile(r"""(?:^|[\s=@])(?:-[a-z](?=\S))?(?:"([^"]+)"|'([^']+)'|([^\s;"'=@][^\s;"']*))""")
_OPTION = re.compile(r"(?:^|\s)--[\w-]+=|^[\w.-]+(?:\[[^\]]*\])?\s*@")


def check_recipe(recipe: Recipe, directory: Path, boundary: Boundary) -> None:
    """Raise if a recipe copies, loads or builds a path outside ``boundary``."""
    for copy in recipe.files:
        boundary.check(directory / copy.source, "the recipe's source")
    if recipe.base_is_archive:
        boundary.check_links(_below(boundary.check(directory / recipe.base, "the recipe's base")))
    if recipe.host:
        for program in recipe.host.programs:
            if "/" in program:
                boundary.check(Path(program).absolute(), "the recipe's program")
    if not recipe.project:
        return
    project = boundary.check(directory / recipe.project.partition("[")[0], "the recipe's project")
    boundary.check_links(take_snapshot(project))
    dependencies = read_toml(project / "pyproject.toml").get("project", {}).get("dependencies")
    check_requirements({"": "\n".join(lines_of(dependencies))}, project, boundary)


def check_requirements(texts: Mapping[str, str], directory: Path, boundary: Boundary) -> list[Path]:
    """Check and return the files and folders that pip, run in ``directory``, reads for these requirements files.

    ``texts`` has their contents by name. Included files are among them, and are not checked again.
    """
    paths = []
    for name, text in texts.items():
        for line in (line for line in lines_of(text) if not _INCLUDE.match(line)):
            for word in _path_words(line):
                beside = directory / Path(name).parent / word
                is_beside = line.startswith(("-f", "--find-links")) and os.path.lexists(beside)
                paths.append(boundary.check(beside if is_beside else directory / word, "the requirement"))
                boundary.check_links(take_snapshot(paths[-1]))
    return paths


def _path_words(line: str) -> Iterator[str]:
    for word in map("".join, _WORD.findall(_OPTION.sub(" ", line.partition(";")[0]))):
        if url := _FILE_URL.match(word):
            yield unquote(url[1]).partition("[")[0]
        elif "://" not in word and (word.startswith(".") or "/" in word or word.endswith((".whl", ".tar.gz", ".zip"))):
            yield word.partition("[")[0]


def check_chart(chart: Path, boundary: Boundary) -> None:
    """Check the symbolic links of a chart: Helm follows them, and templates can print any file of the chart."""
    boundary.check_links(chart.iterdir())
    for entry in chart_entries(chart, boundary):
        boundary.check_links(_below(entry))


def chart_entries(chart: Path, boundary: Boundary) -> Iterator[Path]:
    """Yield the files and folders at the top of a chart, except those that ``.helmignore`` surely hides."""
    rules = lines_of(text_of(boundary.check(chart / ".helmignore", "the file")))
    if any(rule.startswith("!") for rule in rules):
        rules = []
    for entry in chart.iterdir():
        patterns = (rule.strip("/") for rule in rules if entry.is_dir() or not rule.endswith("/"))
        is_ignored = any(fnmatch.fnmatchcase(entry.name, pattern) for pattern in patterns)
        if not is_ignored or entry.name.startswith(("values", ".helmignore")):
            yield entry


def check_kustomization(folder: Path, boundary: Boundary) -> list[Path]:
    """Check a kustomization and those that it builds on, and return their folders."""
    folders = [folder.resolve()]
    for current in folders:
        for file in (boundary.check(current / name, "the kustomization") for name in KUSTOMIZATIONS):
            for entry in _kustomization_roots(file):
                url = _FILE_URL.match(entry)
                path = current / (unquote(url[1]) if url else entry)
                if url or os.path.lexists(path) or os.path.lexists(os.path.normpath(path)):  # else remote, or inline
                    for form in (path, Path(os.path.normpath(path))):  # kustomize cleans a path before it follows links
                        if boundary.check(form, f"{file} names").is_dir() and form.resolve() not in folders:
                            folders.append(form.resolve())
    return folders


def _kustomization_roots(file: Path) -> Iterator[str]:
    try:
        documents = yamlio.load_all(file.read_bytes()) if presence.is_file(file) else []
    except yamlio.YAMLError as error:
        raise DevError(f"error parsing {file}: {error}") from error
    for document in (document for document in documents if isinstance(document, dict)):
        for key, entries in document.items():
            if str(key).casefold() in _KUSTOMIZATION_ROOTS and isinstance(entries, list):  # Go ignores a key's case
                yield from map(str, entries)


def _below(path: Path) -> Iterator[Path]:
    """Yield everything below ``path``, which may be a file or absent. A folder that cannot be listed is an error."""
    if presence.is_dir(path):
        yield from presence.walk(path)
