"""The stages of a pipeline that depend on the project: its dependencies, its checks and its build."""

import os
import posixpath
import re
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from sextant.addons.pipelines.model.params import as_pairs
from sextant.addons.pipelines.model.variables import Value
from sextant.dev.errors import DevError
from sextant.dev.python_project import NO_COMMAND, PORT, PythonProject
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.programs import find_program, run_program
from sextant.images.building.dockerfile import find_dockerfile
from sextant.images.building.recipe import has_recipe, read_toml

GO, PYTHON = "go", "python"
CHECKS = ("format", "vet", "test")
RECIPE = ".tekton/app/image.yaml"
_GO_PORT = 8080
_PROGRAM = ".tekton/app/program"
_FATAL_RULES = "--select=E9,F63,F7,F82"
_NOT_SOURCES = re.compile(r"[._].*|vendor|testdata|node_modules|venv|examples?|hack|tools")
_TEST_FILE = re.compile(r"(test_.*|.*_test|tests?)\.py")
_MAIN = re.compile(r"^package main\b", re.MULTILINE)
_BUILD_IGNORED = re.compile(r"^//go:build (ignore|tools)\b", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Choices:
    """What the user has said about the project, and where its image and its dependencies go."""

    image: str
    directory: str
    proxy: str
    """The URL of the dependency proxy for the project's language; empty for the public one."""
    uses_dockerfile: bool = True
    package: str = ""
    has_command: bool = False


@dataclass(slots=True)
class Stages:
    """The pipeline's tasks from ``dependencies`` to ``image``, the last of which reports the image."""

    port: int
    tasks: list[JSONObject] = field(default_factory=list)
    recipe: JSONObject | None = None
    """The content of ``RECIPE``, if the image needs one."""
    notes: list[str] = field(default_factory=list)

    def add(self, name: str, task: str, workspaces: str, **params: Value) -> None:
        """Append a task of the catalogue. Each runs after the one before, so the first mistake ends the run."""
        self.tasks.append(
            pipeline_task(name, task, self.tasks[-1]["name"] if self.tasks else "fetch", workspaces, params)
        )

    def tolerate(self, cause: str) -> None:
        """Let the last task fail without stopping the pipeline."""
        self.tasks[-1]["onError"] = "continue"
        self.notes.append(
            f"the task {self.tasks[-1]['name']} only reports, as {cause}: delete its onError to enforce it"
        )


def pipeline_task(name: str, task: str, after: str, workspaces: str, params: dict[str, Value]) -> JSONObject:
    """Return a pipeline task. The workspaces ``source`` and ``dependencies`` are directories of one volume."""
    bound = [
        {"name": one} | ({"workspace": "work", "subPath": one} if one in ("source", "dependencies") else {})
        for one in workspaces.split()
    ]
    fields = {"runAfter": [after] * bool(after), "params": as_pairs(params), "workspaces": bound}
    return {"name": name, "taskRef": {"name": task}} | {key: value for key, value in fields.items() if value}


def language_of(directory: Path) -> str:
    if (directory / "go.mod").is_file():
        return GO
    if PythonProject.is_at(directory):
        return PYTHON
    markers = ("go.mod", "pyproject.toml", "requirements.txt")
    below = sorted({str(file.parent) for name in markers for file in directory.glob(f"*/{name}")})
    hint = f": name the project's directory, such as {below[0]}" if below else ""
    raise DevError(f"{directory} has no go.mod, pyproject.toml or requirements.txt{hint}")


async def stages_of(directory: Path, choices: Choices) -> Stages:
    is_go = language_of(directory) == GO
    stages = await (_go_checks if is_go else _python_checks)(directory, choices)
    if has_recipe(directory):
        stages.add("image", "build-image", "source", image=choices.image, recipe=choices.directory)
    elif choices.uses_dockerfile and (dockerfile := find_dockerfile(directory)):
        stages.add("image", "build-dockerfile", "source", image=choices.image, directory=choices.directory)
        exposed = re.findall(
            r"^\s*EXPOSE\s+([0-9]+)", dockerfile.read_text(errors="replace"), re.MULTILINE | re.IGNORECASE
        )
        stages.port = int(exposed[-1]) if exposed else stages.port
    elif is_go:
        _go_build(stages, directory, choices)
    elif choices.has_command or PythonProject(directory).command():
        stages.add("image", "python-build", "source", image=choices.image, **_of_python(choices))
    else:
        raise DevError(f"{NO_COMMAND}; or give --command")
    return stages


async def _go_checks(directory: Path, choices: Choices) -> Stages:
    stages, proxy = Stages(_GO_PORT), {"proxy": choices.proxy} if choices.proxy else {}
    stages.add("dependencies", "go-dependencies", "source dependencies", directory=choices.directory, **proxy)
    stages.add("format", "go-format", "source", directory=choices.directory)
    sources = [str(file) for file in _files(directory) if file.suffix == ".go"]
    if sources and (gofmt := find_program("gofmt")) and (await run_program(gofmt, "-l", *sources)).out:
        stages.tolerate("gofmt would change the sources today")
    for check in ("vet", "test"):
        stages.add(check, f"go-{check}", "source dependencies cache", directory=choices.directory)
    return stages


def _go_build(stages: Stages, directory: Path, choices: Choices) -> None:
    package = choices.package or _main_package(directory)
    stages.add(
        "build", "go-build", "source dependencies cache", directory=choices.directory, package=package, output=_PROGRAM
    )
    stages.add("image", "build-image", "source", image=choices.image, recipe=posixpath.join(choices.directory, RECIPE))
    authorities = "/etc/ssl/certs/ca-certificates.crt"
    files = [{"from": posixpath.basename(_PROGRAM), "to": "/app"}, {"from": authorities, "to": authorities}]
    stages.recipe = {"host": {}, "files": files, "entrypoint": ["/app"], "user": 65534}


def _main_package(directory: Path) -> str:
    sources = (file for file in _files(directory) if file.suffix == ".go" and not file.stem.endswith("_test"))
    texts = ((file.parent.relative_to(directory), file.read_text("utf-8-sig", "replace")) for file in sources)
    found = {str(place) for place, text in texts if _MAIN.search(text) and not _BUILD_IGNORED.search(text)}
    if "." in found:
        return "."
    if len(found) != 1:
        raise DevError(f"{directory} has {len(found)} main packages {sorted(found)}: name the program with --package")
    return f"./{found.pop()}"


def _of_python(choices: Choices) -> dict[str, str]:
    return {"directory": choices.directory} | ({"index": choices.proxy} if choices.proxy else {})


async def _python_checks(directory: Path, choices: Choices) -> Stages:
    stages, project, settings = (
        Stages(PORT),
        PythonProject(directory),
        read_toml(directory / "pyproject.toml").get("tool", {}),
    )
    project.require_python()
    project.requirement_files()  # refuses what pip cannot follow
    has_ruff = "ruff" in settings or any((directory / name).exists() for name in ("ruff.toml", ".ruff.toml"))
    formatter = ["black", "--check", "--diff"] if "black" in settings else ["ruff", "format", "--no-cache", "--diff"]
    vet = ["ruff", "check", "--no-cache", *([] if has_ruff else [_FATAL_RULES])]
    tools = [await _pinned(name) for name in dict.fromkeys((formatter[0], "ruff"))]
    stages.add(
        "dependencies", "python-dependencies", "source dependencies", **_of_python(choices), tools=[*tools, "pytest"]
    )
    for name, command, is_adopted in (("format", formatter, has_ruff or "black" in settings), ("vet", vet, True)):
        stages.add(
            name,
            "python-run",
            "source dependencies",
            directory=choices.directory,
            command=["python", "-m", *command, "."],
        )
        if program := _local_program(command[0]):
            if (await run_program(program, *command[1:], str(directory))).code:
                stages.tolerate(f"'{' '.join(command[:2])}' fails on the sources today")
        elif not is_adopted:
            stages.tolerate("the project configures no formatter")
    stages.add("test", "python-run", "source dependencies", **_python_tests(directory, choices.directory, stages.notes))
    return stages


def _python_tests(directory: Path, place: str, notes: list[str]) -> dict[str, Value]:
    pytest = ["python", "-m", "pytest", "-q"]
    files = [file.relative_to(directory) for file in _files(directory) if _TEST_FILE.fullmatch(file.name)]
    if (directory / "manage.py").is_file() and not (directory / "conftest.py").exists():
        return {"directory": place, "command": ["python", "manage.py", "test"]}
    if files:  # pytest does not find tests.py by itself
        is_found = any("_" in file.name for file in files)
        return {"directory": place, "command": [*pytest, *(() if is_found else map(str, files))]}
    if place != "." and (directory.resolve().parent / "tests").is_dir():
        return {"directory": place, "workingDir": "..", "command": [*pytest, "tests"]}
    notes.append("no tests were found, so the task test passes until there are some")
    return {"directory": place, "command": pytest, "exitCodes": "0 5"}


def _local_program(name: str) -> str:
    own = Path(sysconfig.get_path("scripts"), name)
    return str(own) if own.exists() else find_program(name)


async def _pinned(tool: str) -> str:
    """Return the requirement for the version of a tool that this machine has, so that both judge the sources alike."""
    program = _local_program(tool)
    found = re.search(rb"[0-9]+(\.[0-9]+)+", (await run_program(program, "--version")).out) if program else None
    return f"{tool}=={found[0].decode()}" if found else tool


def _files(directory: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(directory):
        folders[:] = sorted(name for name in folders if not _NOT_SOURCES.fullmatch(name))
        yield from (Path(parent, name) for name in sorted(names))
