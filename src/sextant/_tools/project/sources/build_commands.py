"""Finds the ``docker build`` and ``docker compose`` commands in a README, Makefile or package scripts. None is run."""

import json
import os
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.formats.encodings import searchable_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError

_MAX_FILE_BYTES = 1 << 18
_MAX_COMMAND_LENGTH = 2000
_FILE_NAME = re.compile(r"readme(\.\w+)?|(gnu)?makefile|package\.json", re.IGNORECASE)
_BUILD = re.compile(r"\b(?:docker|podman)[ \t]+(?:(?:image|buildx)[ \t]+)?build[ \t]+(.*)")
_COMPOSE_UP = re.compile(r"\bdocker[ -]compose((?: +(?:-f|--file)[ =][\w./-]{1,255}){1,8}) +up\b")
_DEVELOPMENT = re.compile(r"(?<![a-z])(dev|devel|develop|development|local)(?![a-z])", re.IGNORECASE)
_NOT_DEVELOPMENT = re.compile(r"prod|stag|test|e2e|(?<![a-z])(ci|live|prd|release)(?![a-z])", re.IGNORECASE)
_STANDARD_NAME = re.compile(r"(.*/)?(docker-)?compose(\.override)?\.ya?ml")
_CHANGE_FOLDER = re.compile(r"[ \t$>@(]*cd[ \t]+(\S+)\s*")
_SEPARATOR = re.compile(r"&&|[;|`]|</code>")
_MAKE_ASSIGNMENT = re.compile(r"^(\w+)[ \t]*[:?]*=[ \t]*([\w./:-]{1,255})[ \t]*(?:#.*)?$", re.MULTILINE)
_MAKE_VARIABLE = re.compile(r"\$[({](\w+)[)}]")
_SWITCHES = {"--no-cache", "--pull", "--rm", "--force-rm", "--load", "--push", "--quiet", "-q", "--compress"}
"""The options that take no value."""
_LONG_NAMES = {"-t": "--tag", "-f": "--file"}


@dataclass(frozen=True, slots=True)
class BuildCommand:
    """A command in ``file`` that builds ``images``. ``build`` is the same as a Compose service's key of that name.

    ``ignored`` are the options that ``build`` lacks.
    """

    file: Path
    images: frozenset[str]
    build: JSONObject
    ignored: tuple[str, ...]


def full_name(image: str) -> str:
    """Return an image's name in a form that is the same for its spellings, such as ``app`` and ``app:latest``."""
    name = image.removeprefix("docker.io/").removeprefix("library/")
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def find_build_commands(root: Path, boundary: Boundary) -> Iterator[BuildCommand]:
    """Yield the commands of the files in ``root`` whose context and Dockerfile exist within ``boundary``."""
    for file, script in _project_scripts(root, boundary):
        for folder, arguments in _invocations(script, root):
            if command := _parse(file, folder, arguments, boundary):
                yield command


def find_started_compose_files(root: Path, boundary: Boundary) -> list[Path]:
    """Return the files of the first ``docker compose -f FILE up`` that their names show to be for development."""
    for _, script in _project_scripts(root, boundary):
        for flags in _COMPOSE_UP.findall(script):
            names = re.split(r"[\s=]+", flags.strip())[1::2]
            files = [root / name for name in names]
            if _are_for_development(names) and all(boundary.contains(one) and one.is_file() for one in files):
                return files
    return []


def _are_for_development(names: list[str]) -> bool:
    """Whether one Compose file is named for development, or all have standard names. Any other may reach real data."""
    if any(map(_NOT_DEVELOPMENT.search, names)):
        return False
    return any(map(_DEVELOPMENT.search, names)) or all(map(_STANDARD_NAME.fullmatch, names))


def _project_scripts(root: Path, boundary: Boundary) -> Iterator[tuple[Path, str]]:
    for file in sorted(file for file in root.iterdir() if _FILE_NAME.fullmatch(file.name)):
        try:
            text = searchable_text(boundary.read(file, _MAX_FILE_BYTES))
        except OSError, OutsideProjectError:  # the project does not need the file
            continue
        for script in _scripts(file, re.sub(r"\\\n", " ", text.replace("\r\n", "\n"))):
            yield file, script


def _scripts(file: Path, text: str) -> list[str]:
    """Split a file into the texts that each begin in the project's folder."""
    if file.name.lower().startswith("readme"):
        return [text]
    if file.suffix.lower() != ".json":
        variables = dict(_MAKE_ASSIGNMENT.findall(text))
        lines = (line for line in text.splitlines() if not line.lstrip().startswith("#"))
        return [_MAKE_VARIABLE.sub(lambda match: variables.get(match[1], match[0]), line) for line in lines]
    try:
        package = json.loads(text)
    except ValueError, RecursionError:  # its build reports that
        return []
    scripts = package.get("scripts") if isinstance(package, dict) else None
    return [script for script in scripts.values() if isinstance(script, str)] if isinstance(scripts, dict) else []


def _invocations(script: str, root: Path) -> Iterator[tuple[Path, str]]:
    """Yield the working directory and the arguments of each build command."""
    folder = root
    is_cloned = False
    for command in (command for line in script.splitlines() for command in _SEPARATOR.split(line)):
        if len(command) > _MAX_COMMAND_LENGTH or "\0" in command:
            continue
        if match := _BUILD.search(command):
            yield folder, match[1]
        elif match := _CHANGE_FOLDER.fullmatch(command):
            # A README also enters the clone, and its sections may each start from the top.
            paths = (Path(os.path.normpath(base / match[1])) for base in (() if is_cloned else (folder, root)))
            folder = next((path for path in paths if path.is_relative_to(root) and os.access(path, os.X_OK)), root)
            is_cloned = False
        elif "git clone" in command:
            is_cloned = True


def _split_options(arguments: str) -> tuple[list[tuple[str, str]], list[str]]:
    """Return a command's options with their values, and its operands."""
    words = iter(shlex.split(arguments, comments=True))
    options = []
    operands = []
    for word in words:
        name, equals, value = word.partition("=")
        if not word.startswith("-"):
            operands.append(word)
        elif name not in _SWITCHES:
            options.append((_LONG_NAMES.get(name, name), value if equals else next(words, "")))
    return options, operands


def _parse(file: Path, folder: Path, arguments: str, boundary: Boundary) -> BuildCommand | None:
    """Return the command; None if it is not plain which Dockerfile, context and stage it builds."""
    try:
        options, operands = _split_options(arguments)
    except ValueError:  # prose, with an apostrophe
        return None
    last = dict(options)
    if len(operands) != 1 or "$" in last.get("--target", "") or not boundary.contains(context := folder / operands[0]):
        return None
    try:
        dockerfile = folder / last["--file"] if "--file" in last else find_dockerfile(context)
        if not (dockerfile and boundary.contains(dockerfile) and dockerfile.is_file() and context.is_dir()):
            return None
    except OSError:  # not a path
        return None
    build: JSONObject = {"context": str(context.resolve()), "dockerfile": str(dockerfile.resolve()), "args": {}}
    images = set()
    ignored = []
    for name, value in options:
        key, equals, argument = value.partition("=")
        if name == "--tag":
            images.add(full_name(value))
        elif name == "--target":
            build["target"] = value
        elif name == "--build-arg" and equals and "$" not in value:
            build["args"][key] = argument
        elif name != "--file":
            ignored.append(f"{name} {key}" if name == "--build-arg" else name)
    return BuildCommand(file, frozenset(images), build, tuple(ignored))
