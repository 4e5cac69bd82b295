"""A Python project's metadata from ``Pipfile``, ``setup.cfg`` or ``setup.py``, in the form of the table ``[project]``.

Nothing is executed. Dependencies that ``setup.py`` computes are reported as ``dynamic``.
"""

import ast
import configparser
import contextlib
import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.encodings import decode_text, searchable_text
from sextant._shared.images.building.recipe import read_toml
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary

if TYPE_CHECKING:
    from packaging import markers as pep508
else:
    pep508 = DeferredModule("packaging.markers")

_PYPI = re.compile(r"https://pypi\.(python\.)?org/")
_COMMENT = re.compile(r"(^|\s)#.*")


def text_of(file: Path, boundary: Boundary = UNBOUNDED) -> str:
    """Return a file's text, with stray bytes replaced; "" if it does not exist."""
    return decode_text(boundary.read(file), file, "replace") if presence.is_file(file) else ""


def text_to_search(file: Path, boundary: Boundary = UNBOUNDED) -> str:
    """Return a file's ``searchable_text``; "" if it does not exist. Unlike ``text_of``, it refuses no content."""
    return searchable_text(boundary.read(file)) if presence.is_file(file) else ""


def lines_of(value: Any) -> list[str]:
    """Return the entries of a setuptools list, which may also be one text with a line for each."""
    lines = value.splitlines() if isinstance(value, str) else value or ()
    return [entry for line in lines if (entry := _COMMENT.sub("", str(line)).strip())]


def project_table(directory: Path, boundary: Boundary = UNBOUNDED) -> dict[str, Any]:
    """Return the metadata of a project that has no table ``[project]``; empty if no other file has any."""
    if pipfile := read_toml(directory / "Pipfile", boundary.read):
        lock = _pipfile_lock(directory, boundary)
        indexes = [source.get("url", "") for source in pipfile.get("source", ())]
        if len(indexes) > 1:  # pip would take any package from any of them
            return {"dynamic": ["dependencies"]}
        own = [f"--index-url {url}" for url in indexes if not _PYPI.match(url)]
        return {
            "dependencies": own + _pipfile_requirements(pipfile.get("packages", {}), lock.get("default", {})),
            "optional-dependencies": {
                "dev": _pipfile_requirements(pipfile.get("dev-packages", {}), lock.get("develop", {}))
            },
        }
    given = _setup_cfg(directory / "setup.cfg", boundary) | _setup_py(directory / "setup.py", boundary)
    points = given.get("entry_points")
    scripts = lines_of(points.get("console_scripts")) if isinstance(points, dict) else []
    table = {
        "name": given.get("name"),
        "version": given.get("version"),
        "requires-python": given.get("python_requires"),
        "dependencies": lines_of(given.get("install_requires")),
        "dynamic": ["dependencies"] * (given.get("install_requires", "") is None),
        "optional-dependencies": {name: lines_of(one) for name, one in (given.get("extras_require") or {}).items()},
        "scripts": dict(script.partition("=")[::2] for script in scripts),
    }
    return {key: value for key, value in table.items() if value}


def _pipfile_lock(directory: Path, boundary: Boundary) -> dict[str, Any]:
    try:
        return dict(json.loads(text_of(directory / "Pipfile.lock", boundary) or "{}"))
    except (ValueError, TypeError) as problem:
        raise DevError(f"{directory}/Pipfile.lock: {problem}") from problem


def _pipfile_requirements(packages: dict[str, Any], locked: dict[str, Any]) -> list[str]:
    """Return one section's requirements: those of the lock file, which lists indirect ones too, if it has any."""
    requirements = []
    for name, entry in (locked or packages).items():
        table = entry if isinstance(entry, dict) else {"version": entry}
        extras = f"[{','.join(table['extras'])}]" if table.get("extras") else ""
        markers = [table["markers"]] if "markers" in table else []
        markers += [f"{key} {table[key]}" for key in pep508.default_environment() if key in table]
        if "git" in table:
            version = f" @ git+{table['git'].removeprefix('git+')}" + (f"@{table['ref']}" if "ref" in table else "")
        else:
            version = "" if table.get("version", "*") == "*" else table["version"]
        place = table.get("path") or table.get("file")
        if place not in (".", "./"):  # the project itself is run from its sources
            wanted = f"{place}{extras}" if place else f"{name}{extras}{version}"
            requirements.append(wanted + (" ; " + " and ".join(f"({one})" for one in markers) if markers else ""))
    return requirements


def _setup_cfg(file: Path, boundary: Boundary) -> dict[str, Any]:
    """Return the settings under the names of ``setup()``'s arguments; None for one that is read from elsewhere."""
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(text_of(file, boundary), str(file))
    except configparser.Error as problem:
        raise DevError(str(problem)) from problem
    given: dict[str, Any] = {}
    for section in parser.sections():
        if section in ("metadata", "options"):
            given |= {key: None if one.startswith(("attr:", "file:")) else one for key, one in parser.items(section)}
        elif section.startswith("options."):
            given[section.removeprefix("options.")] = dict(parser.items(section))
    return given


def _setup_py(file: Path, boundary: Boundary) -> dict[str, Any]:
    """Return the arguments of ``setup()``; None for one that is neither a literal nor a variable that holds one."""
    try:
        module = ast.parse(text_of(file, boundary), file)
    except SyntaxError, ValueError:
        return {"install_requires": None}
    names = [node.id for node in ast.walk(module) if isinstance(node, ast.Name)]
    constants = {
        target.id: statement.value
        for statement in module.body
        if isinstance(statement, ast.Assign)
        for target in statement.targets
        if isinstance(target, ast.Name) and names.count(target.id) == 2  # set once and used once, so never extended
    }
    given: dict[str, Any] = {}
    for call in ast.walk(module):
        if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] == "setup":
            for argument in call.keywords:
                name = argument.arg or "install_requires"
                value = argument.value
                given[name] = None
                with contextlib.suppress(ValueError, TypeError):
                    literal = constants.get(value.id, value) if isinstance(value, ast.Name) else value
                    given[name] = ast.literal_eval(literal) if argument.arg else None
    return given
