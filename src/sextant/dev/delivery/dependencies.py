"""Installs what a Python project's tests need: the dependencies of its image, its test requirements, and tools."""

import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from packaging.utils import canonicalize_name

from sextant.dev.errors import DevError
from sextant.dev.python_project import PythonProject
from sextant.images.building.python import pip_command
from sextant.images.building.recipe import read_toml
from sextant.images.building.steps import BuildError, Progress, run_step
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError

_GROUPS = ("test", "tests", "testing", "dev")
_FILES = ("requirements-{}.txt", "requirements_{}.txt", "{}-requirements.txt", "requirements/{}.txt")
_NAME = re.compile(r"^\s*([A-Za-z0-9][\w.-]*)", re.MULTILINE)
_NOT_FOUND = re.compile(r"No matching distribution found for ([\w.-]+)")


async def install_dependencies(directory: Path, target: Path, tools: Sequence[str], progress: Progress) -> None:
    """Install into ``target`` with pip. The project's own requirement for one of the ``tools`` takes precedence."""
    project, texts = PythonProject(directory), PythonProject(directory).requirement_files()
    project.require_python()
    arguments, named = requirements_for_tests(directory)
    pinned = {
        _name_of(line)
        for text in (named, *texts.values())
        for line in text.splitlines()
        if re.search("[<>=~]", line.partition("#")[0])
    }
    arguments += [tool for tool in tools if _name_of(tool) not in pinned]
    with tempfile.TemporaryDirectory() as work:
        if "requirements" in texts:
            _write(Path(work), texts)
            arguments += [f"--requirement={work}/requirements", f"--constraint={work}/constraints"]
        elif texts:
            arguments.append("--requirement=requirements.txt")
        command = [*pip_command(), "install", f"--target={target}", "--no-input", "--progress-bar=off", *arguments]
        env = {"PIP_NO_WARN_CONFLICTS": "1", "PIP_ROOT_USER_ACTION": "ignore", "PIP_USER": "0"}
        try:
            if arguments:
                await run_step("installing the dependencies", command, progress, directory=directory, env=env)
        except BuildError as problem:
            if (missing := _NOT_FOUND.search(str(problem))) and (refusal := await _refusal_of(missing[1])):
                raise DevError(refusal) from problem
            raise
    if project.name:  # for importlib.metadata.version(), as in the image
        metadata = f"Metadata-Version: 2.1\nName: {project.name}\nVersion: {project.version}\n"
        _write(target / f"{canonicalize_name(project.name).replace('-', '_')}.dist-info", {"METADATA": metadata})


def requirements_for_tests(directory: Path) -> tuple[list[str], str]:
    """Return pip's arguments for the first requirements file, dependency group or extra for tests, and its text."""
    pyproject = read_toml(directory / "pyproject.toml")
    groups, project = pyproject.get("dependency-groups", {}), pyproject.get("project", {})
    for group in _GROUPS:
        for file in (directory / pattern.format(group) for pattern in _FILES):
            if file.is_file():
                return [f"--requirement={file.absolute()}"], file.read_text(errors="replace")
        if listed := [*_members(groups, group, ())] or [*_extra(project, group, ())]:
            return listed, "\n".join(listed)
    return [], ""


def _members(groups: dict[str, Any], name: str, seen: tuple[str, ...]) -> Iterator[str]:
    for member in groups.get(name, ()) if name not in seen else ():
        yield from [member] if isinstance(member, str) else _members(groups, member["include-group"], (*seen, name))


def _extra(project: dict[str, Any], name: str, seen: tuple[str, ...]) -> Iterator[str]:
    """Yield an extra's requirements. One that names the project itself stands for other extras."""
    for member in project.get("optional-dependencies", {}).get(name, ()) if name not in seen else ():
        if _name_of(member) != canonicalize_name(project.get("name", "")):
            yield member
        else:
            for other in re.findall(r"[\w.-]+", member.partition("[")[2].partition("]")[0]):
                yield from _extra(project, other, (*seen, name))


def _name_of(requirement: str) -> str:
    return canonicalize_name(found[1]) if (found := _NAME.match(requirement)) else ""


def _write(directory: Path, texts: dict[str, str]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (directory / name).write_text(text)


async def _refusal_of(package: str) -> str:
    """Return why the index refuses a package, which pip reports only as missing; "" if it does not."""
    index = urlsplit(os.environ.get("PIP_INDEX_URL", ""))
    if index.scheme not in ("http", "https"):
        return ""
    client = HttpClient(f"{index.scheme}://{index.netloc.rpartition('@')[2]}")
    try:
        reply = await client.request("GET", f"{index.path.rstrip('/')}/{package}/", timeout_seconds=30)
    except (TransportError, TimeoutError):
        return ""
    finally:
        await client.close()
    return reply.body[:500].decode(errors="replace").strip() if reply.status in (403, 502) else ""
