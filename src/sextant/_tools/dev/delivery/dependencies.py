"""Installs what a Python project's tests need: the dependencies of its image, its test requirements, and tools."""

import asyncio
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from packaging.utils import canonicalize_name

from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.building.recipe import read_toml
from sextant._shared.images.building.steps import UNCONFINED, BuildError, Progress, run_step
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import UNBOUNDED
from sextant._tools.project.sources.named_paths import check_requirements
from sextant._tools.project.sources.python_metadata import text_of
from sextant._tools.project.sources.python_project import PythonProject
from sextant._tools.project.trust.sandbox import BuildSandbox

_GROUPS = ("test", "tests", "testing", "dev", "development", "local")
_FILES = ("requirements-{}.txt", "requirements_{}.txt", "{}-requirements.txt", "requirements/{}.txt")
_NAME = re.compile(r"^\s*([A-Za-z0-9][\w.-]*)", re.MULTILINE)
_NOT_FOUND = re.compile(r"No matching distribution found for ([\w.-]+)")


async def install_dependencies(
    directory: Path,
    target: Path,
    tools: Sequence[str],
    progress: Progress | None,
    env: Mapping[str, str] | None = None,
    sandbox: BuildSandbox | None = None,
) -> None:
    """Install into ``target`` with pip, which also gets ``env``. The project's own version of a tool comes first.

    With a ``sandbox``, pip runs in it, and the requirements must keep within its boundary.
    """
    launcher, boundary = (sandbox, sandbox.boundary.allowing(target)) if sandbox else (UNCONFINED, UNBOUNDED)
    project = PythonProject(directory, boundary=boundary)
    project.require_python()
    texts, (for_tests, named) = project.requirement_files(), requirements_for_tests(directory)
    files = [word.removeprefix("--requirement=") for word in for_tests if word.startswith("--requirement=")]
    test_texts = project.with_includes(files[0]) if files else {"": named}
    paths = check_requirements(texts | test_texts, directory, boundary)
    pinned = {
        _name_of(line)
        for text in (named, *texts.values())
        for line in text.splitlines()
        if re.search("[<>=~]", line.partition("#")[0])
    }
    wanted = [_name_of(tool) if _name_of(tool) in pinned else tool for tool in tools]
    await launcher.seek_approval()
    with work_directory() as work:
        own = [f"--requirement={project.requirements_file()}"] if texts else []
        if "requirements" in texts:
            _write(Path(work), texts)
            own = [f"--requirement={work}/requirements", f"--constraint={work}/constraints"]
        # With one hash, pip wants one for every requirement. It keeps what an earlier call has put into the target.
        has_hashes = any("--hash" in text for text in (named, *texts.values()))
        for arguments in filter(None, [own, for_tests, wanted] if has_hashes else [own + for_tests + wanted]):
            pip = [*pip_command(), "install", "--no-input", "--progress-bar=off", f"--target={target}", *arguments]
            command = await asyncio.to_thread(launcher.pip, pip, Path(work), target, built=paths, env=env)
            try:
                await _pip_install(command, directory, progress, {**os.environ, **(env or {})}, tools)
            finally:
                launcher.check_output(target, target)
    if project.name:  # for importlib.metadata.version(), as in the image
        metadata = f"Metadata-Version: 2.1\nName: {project.name}\nVersion: {project.version}\n"
        _write(target / f"{canonicalize_name(project.name).replace('-', '_')}.dist-info", {"METADATA": metadata})


async def _pip_install(
    command: list[str], directory: Path, progress: Progress | None, env: dict[str, str], tools: Sequence[str]
) -> None:
    lines: list[str] = []
    env = env | {"PIP_NO_WARN_CONFLICTS": "0", "PIP_ROOT_USER_ACTION": "ignore", "PIP_USER": "0"}

    def show(line: str) -> None:
        lines.extend([line] * line.startswith(("ERROR: ", "Failed to build ")))
        if progress:
            progress(line)

    try:
        await run_step("installing the dependencies", command, show, directory=directory, env=env)
    except BuildError as problem:
        missing = _NOT_FOUND.search(str(problem))
        if missing and (refusal := await _refusal_of(missing[1], env.get("PIP_INDEX_URL", ""))):
            is_tool = canonicalize_name(missing[1]) in map(_name_of, tools)
            need = f"; the pipeline itself needs {missing[1]}, whatever the project depends on" if is_tool else ""
            raise DevError(refusal + need) from problem
        if missing or not lines:
            raise
        raise BuildError(f"installing the dependencies failed: {lines[0]}") from problem  # its last line is only advice


def requirements_for_tests(directory: Path) -> tuple[list[str], str]:
    """Return pip's arguments for the first requirements file, dependency group or extra for tests, and its text.

    Such a file may also lie in the folder above, within the repository.
    """
    pyproject = read_toml(directory / "pyproject.toml")
    project = PythonProject(directory)
    groups = {"dev": pyproject.get("tool", {}).get("uv", {}).get("dev-dependencies", ())}
    groups |= pyproject.get("dependency-groups", {})
    above = directory.resolve().parent
    for folder in (directory, *[above] * (above / ".git").exists()):
        for group in _GROUPS:
            for file in (folder / pattern.format(group) for pattern in _FILES):
                if file.is_file():
                    return [f"--requirement={file.absolute()}"], text_of(file)
            listed = [*_members(groups, group, ())] or [*_extra(project.metadata, group, ())]
            if listed := listed or project.poetry_group(group):
                return listed, "\n".join(listed)
    return [], ""


def _members(groups: dict[str, Any], name: str, seen: tuple[str, ...]) -> Iterator[str]:
    if name not in seen:
        for member in groups.get(name, ()):
            yield from [member] if isinstance(member, str) else _members(groups, member["include-group"], (*seen, name))


def _extra(project: dict[str, Any], name: str, seen: tuple[str, ...]) -> Iterator[str]:
    """Yield an extra's requirements. One that names the project itself stands for other extras."""
    if name not in seen:
        for member in project.get("optional-dependencies", {}).get(name, ()):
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


async def _refusal_of(package: str, url: str) -> str:
    """Return why the index refuses a package or is not reached, which pip reports only as missing; else ""."""
    index = urlsplit(url)
    if index.scheme not in ("http", "https"):
        return ""
    client = HttpClient(f"{index.scheme}://{index.netloc.rpartition('@')[2]}", proxy=environment_proxy(url))
    try:
        reply = await client.request("GET", f"{index.path.rstrip('/')}/{package}/", timeout_seconds=30)
    except (TransportError, TimeoutError) as error:
        cause = str(error) or "no answer"
        return f"the package index at {index.hostname} cannot be reached ({cause}): check the network and HTTPS_PROXY"
    finally:
        await client.close()
    if reply.status not in (403, 502):
        return ""
    reason = reply.body[:500].decode(errors="replace").strip()
    if reason.startswith("<"):  # the error page of a company's proxy or of a web server
        return f"the index at {index.hostname}, or a proxy on the way, answered {reply.status} for {package}"
    return reason
