"""The checks and the build of a Python project."""

import os
import posixpath
import re
import shlex
import sysconfig
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.addons.pipelines.model.variables import Value
from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.programs import Outcome, find_program, run_program
from sextant._shared.images.building.recipe import read_toml
from sextant._shared.images.building.steps import UNCONFINED, BuildError, Launcher
from sextant._tools.dev.delivery.dependencies import install_dependencies
from sextant._tools.dev.delivery.listening import expect_port
from sextant._tools.dev.delivery.repository import Repository
from sextant._tools.dev.delivery.stages import Choices, Stages
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import UNBOUNDED, OutsideProjectError
from sextant._tools.project.sources.languages.ports import LOOPBACK, listening_addresses
from sextant._tools.project.sources.python_metadata import text_to_search
from sextant._tools.project.sources.python_project import NO_COMMAND, PORT, NeedsDockerfileError, PythonProject

_WORKSPACES = "source dependencies"
_FATAL_RULES = "--select=E9,F63,F7,F82"
_TEST_FILE = re.compile(r"(.*/)?(test_[^/]*|[^/]*_test|tests?)\.py")
_NOT_SOURCES = re.compile(r"(^|/)(\.[^/]*|node_modules|site-packages|examples?)/")
_HAS_TESTS = re.compile(r"^\s*(async )?def test", re.MULTILINE)
_PYTEST_SETTINGS = ("pyproject.toml", "pytest.ini", "tox.ini", "setup.cfg")
_TEST_TOOLS = {
    "pytest-cov": r"addopts[^\]]*--cov",
    "pytest-django": r"(?m)^DJANGO_SETTINGS_MODULE",
    "pytest-asyncio": r"pytest\.mark\.asyncio|asyncio_mode",
    "httpx": r"(fastapi|starlette)\.testclient",
}
"""What tests often use without declaring it, by the sign of its use in them or in pytest's settings."""


@dataclass(frozen=True, slots=True)
class _Tools:
    """The formatter and the linter: those that a preflight has installed into ``site``, else this machine's."""

    site: Path
    launcher: Launcher

    async def run(self, name: str, *arguments: str) -> Outcome | None:
        if (installed := self.site / "bin" / name).exists():  # the project's requirements chose it
            command = self.launcher.command([str(installed), *arguments], self.site)
            return await run_program(*command, env={"PYTHONPATH": str(self.site)})
        own = Path(sysconfig.get_path("scripts"), name)
        program = str(own) if os.access(own, os.X_OK) else find_program(name)
        return await run_program(program, *arguments) if program else None

    async def pinned(self, name: str) -> str:
        """Return the requirement for this version of a tool, so that runs judge the sources as it does."""
        done = await self.run(name, "--version")
        found = re.search(rb"[0-9]+(\.[0-9]+)+", done.out) if done else None
        return f"{name}=={found[0].decode()}" if found else name


@dataclass(frozen=True, slots=True)
class _Linter:
    """The task ``name``, which runs a ``command`` on the sources. ``is_adopted`` if the project must pass it."""

    name: str
    command: list[str]
    is_adopted: bool


def sources(repository: Repository) -> dict[str, str]:
    """Return the texts of the application's modules by their names: gunicorn's settings, then from the top down."""
    names = (name for name in _modules(repository) if not _TEST_FILE.fullmatch(name))
    ordered = sorted(names, key=lambda name: ("gunicorn" not in name, name.count("/")))
    return {name: text_to_search(repository.checkout / name) for name in ordered}


def _modules(repository: Repository) -> list[str]:
    return [name for name in repository.files if name.endswith(".py") and not _NOT_SOURCES.search(name)]


async def checks(repository: Repository, choices: Choices, *, has_own_build: bool) -> Stages:
    """Return the tasks that install the dependencies, check the format, lint and test."""
    stages = Stages.begin(choices, PORT)
    directory = repository.checkout.resolve()
    linters = _linters(directory)
    programs = list(dict.fromkeys(linter.command[0] for linter in linters))
    testing, test_tools = _tests(repository)
    start = [] if has_own_build else _command(directory, choices)
    with work_directory(prefix="sextant-pipeline-") as site:
        tools = _Tools(Path(site), choices.sandbox or UNCONFINED)
        obstacle = await _run_preflight(
            directory, choices, tools.site, [*programs, *test_tools], has_own_build=has_own_build
        )
        if start and choices.report_preflight:
            _require_program(start, tools.site, directory)
        pinned = [await tools.pinned(name) for name in programs]
        if obstacle:  # an empty folder, so that only the tools are installed
            _add_dependencies(stages, posixpath.join(repository.directory, ".tekton/app"), choices, pinned)
        else:
            _add_dependencies(stages, repository.directory, choices, [*pinned, *test_tools])
        for linter in linters:
            await _add_linter(stages, repository, linter, tools)
    _add_tests(stages, repository, testing, obstacle)
    return stages


def _linters(directory: Path) -> list[_Linter]:
    """Return the formatter and the linter that the project configures, or else ruff with its fatal rules."""
    settings = read_toml(directory / "pyproject.toml").get("tool", {})
    has_ruff = "ruff" in settings or any((directory / name).exists() for name in ("ruff.toml", ".ruff.toml"))
    if "black" in settings:
        formatter = _Linter("format", ["black", "--check", "--diff"], is_adopted=True)
    else:
        formatter = _Linter("format", ["ruff", "format", "--no-cache", "--diff"], is_adopted=has_ruff)
    rules = [] if has_ruff else [_FATAL_RULES]
    return [formatter, _Linter("vet", ["ruff", "check", "--no-cache", *rules], is_adopted=True)]


def _add_dependencies(stages: Stages, directory: str, choices: Choices, tools: list[str]) -> None:
    stages.add(
        "dependencies", "python-dependencies", _WORKSPACES, directory=directory, index=choices.proxy, tools=tools
    )


async def _add_linter(stages: Stages, repository: Repository, linter: _Linter, tools: _Tools) -> None:
    """Add a linter's task. It may fail if it does so today, or if it cannot be tried and the project lacks it."""
    command = ["python", "-m", *linter.command, "."]
    stages.add(linter.name, "python-run", _WORKSPACES, directory=repository.directory, command=command)
    done = await tools.run(*linter.command, str(repository.checkout.resolve()))
    if done and done.code:
        stages.tolerate(f"'{' '.join(linter.command[:2])}' fails on the sources today")
    elif not done and not linter.is_adopted:
        stages.tolerate("the project configures no formatter")


def _add_tests(stages: Stages, repository: Repository, parameters: dict[str, Value], obstacle: str) -> None:
    """Add the task that runs the tests or, if there is an ``obstacle``, a note."""
    has_tests = "exitCodes" not in parameters
    if obstacle:
        stages.notes.append(f"the pipeline runs no tests, as its steps have only Sextant's own Python: {obstacle}")
        stages.untested_because = obstacle if has_tests else ""
        return
    stages.add("test", "python-run", _WORKSPACES, directory=repository.directory, **parameters)
    if not has_tests:
        stages.notes.append("no tests were found, so the task test passes until there are some")


async def _run_preflight(
    directory: Path, choices: Choices, site: Path, tools: list[str], *, has_own_build: bool
) -> str:
    """Return why the project cannot run on the steps' Python, or "". That is an error unless it has its own build."""

    async def install(project: Path) -> None:
        if choices.report_preflight:
            choices.report_preflight("trying the dependencies")
            # As in a step: one index, and no compiler.
            env = {"PIP_INDEX_URL": choices.proxy, "PIP_NO_CACHE_DIR": "1", "CC": "false", "CXX": "false"}
            env |= {"PIP_CONFIG_FILE": os.devnull, "PIP_EXTRA_INDEX_URL": "", "PIP_FIND_LINKS": ""}
            await install_dependencies(project, site, tools, None, env, choices.sandbox)

    boundary = choices.sandbox.boundary if choices.sandbox else UNBOUNDED
    try:
        PythonProject(directory).require_python()
        PythonProject(directory, boundary=boundary).requirement_files()
    except OutsideProjectError:
        raise
    except DevError as problem:
        if not has_own_build:
            raise
        obstacle = problem.cause if isinstance(problem, NeedsDockerfileError) else str(problem)
    else:
        try:
            await install(directory)
        except BuildError as problem:
            if not has_own_build:
                remedy = "for another Python or a compiler, add a Dockerfile"
                raise DevError(f"the task dependencies would fail: {problem}; {remedy}") from problem
            obstacle = str(problem)
        else:
            return ""
    await install(site)  # fails too if the fault was the index's
    return obstacle


def _tests(repository: Repository) -> tuple[dict[str, Value], list[str]]:
    """Return the parameters of the task that runs the tests, and the tools that it needs."""
    directory = repository.checkout
    pytest = ["python", "-m", "pytest", "-q"]
    texts = {name: text_to_search(directory / name) for name in _modules(repository) if _TEST_FILE.fullmatch(name)}
    files = [name for name, text in texts.items() if _HAS_TESTS.search(text)]
    evidence = "\n".join([*texts.values(), *(text_to_search(directory / name) for name in _PYTEST_SETTINGS)])
    tools = ["pytest", *(tool for tool, sign in _TEST_TOOLS.items() if re.search(sign, evidence))]
    manage = PythonProject(directory).django_script()
    if manage and "pytest-django" not in tools and not (directory / "conftest.py").exists():
        return {"workingDir": posixpath.dirname(manage) or ".", "command": ["python", "manage.py", "test"]}, []
    if files:  # pytest does not find tests.py by itself
        is_found = any("_" in posixpath.basename(name) for name in files)
        return {"command": [*pytest, *(() if is_found else files)]}, tools
    if repository.directory != "." and (directory.resolve().parent / "tests").is_dir():
        return {"workingDir": "..", "command": [*pytest, "tests"]}, tools
    return {"command": pytest, "exitCodes": "0 5"}, tools


def _command(directory: Path, choices: Choices) -> list[str]:
    try:
        if command := shlex.split(choices.command) or PythonProject(directory).command():
            return command
    except DevError as problem:
        raise DevError(f"{problem}; or give --command") from problem
    raise DevError(f"{NO_COMMAND}; or give --command")


def _require_program(command: list[str], site: Path, directory: Path) -> None:
    """Raise unless the image will have what the command starts: Python, or a program of a dependency."""
    program = "uvicorn" if command[1:3] == ["-m", "uvicorn"] else command[0]
    is_script = "/" in program and "python" in text_to_search(directory / program).partition("\n")[0]
    if program not in ("python", "python3") and not is_script and not (site / "bin" / Path(program).name).exists():
        raise DevError(
            f"the project is started by {program}, which no dependency installs, and the image has no shell: "
            "add that dependency or a Dockerfile, or give --command"
        )


def add_build(stages: Stages, repository: Repository, choices: Choices) -> None:
    """Add the task that builds the image, and note the port at which the application will listen."""
    command = _command(repository.checkout, choices)
    given = {"command": choices.command} if choices.command else {}
    place = repository.directory
    stages.add("image", "python-build", "source", image=choices.image, directory=place, index=choices.proxy, **given)
    if not _serves_default_port(command):
        texts = sources(repository)
        if "gunicorn" in command:  # it listens on $PORT unless its own settings say otherwise
            texts = {name: text for name, text in texts.items() if "gunicorn" in name}
        expect_port(stages, {"the command": " ".join(command)} | texts)


def _serves_default_port(command: list[str]) -> bool:
    """Whether a command names ``PORT``, and not only on the loopback interface."""
    if any(word.rpartition("=")[2] in (*LOOPBACK, "::1") for word in command):
        return False
    if addresses := list(listening_addresses(" ".join(command))):
        return any(port == PORT and host not in LOOPBACK for host, port in addresses)
    return any(word.endswith(str(PORT)) for word in command)
