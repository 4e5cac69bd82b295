"""The Dockerfile of a Go module."""

import posixpath
import re
from collections.abc import Iterator

from sextant._tools.project.sources.languages.folder import Folder, first_group
from sextant._tools.project.sources.languages.ports import LISTENS, port_instructions
from sextant._tools.project.sources.languages.template import (
    APP,
    NOBODY,
    GeneratedDockerfile,
    NotRunnableError,
    cache_mounts,
    choice_notes,
    choose_program,
    exec_form,
    lines,
    make_folders,
    plain,
)

MAIN_PACKAGE = re.compile(r"^package main\b", re.MULTILINE)
BUILD_IGNORED = re.compile(r"^//(go:| \+)build (ignore|tools|mage)\b", re.MULTILINE)
_NOT_PROGRAMS = re.compile(r"[._].*|node_modules|vendor|testdata|tests?|examples?|hack|tools|scripts|docs?")
_NOT_DATA = re.compile(
    r"(.*/)?(\.(?!env$).*|.*\.go|go\.(mod|sum|work.*)|LICEN[CS]E.*|Makefile|(?i:readme).*\.md)|([^/]*|docs?/.*)\.md"
)
_WITHOUT_DATA = re.compile(r"\..*|node_modules|vendor|testdata")
_TASK_FILES = ("Makefile", "Procfile", ".air.toml", "Taskfile.yml", "justfile")
_TOOL = re.compile(r"migrat|seed|gen|worker|cli$|ctl$|tool|test")
_FIRST_BINDING_MINOR = 21
"""Before Go 1.21 the ``go`` line names only the language's version, and dependencies may need a newer compiler."""
_DEFAULT_MINOR = 27
_PROGRAM = "/opt/app/program"


def check(folder: Folder) -> None:
    """Raise if the module has no program."""
    if not any(_main_files(folder)):
        raise NotRunnableError(f"{folder.path} is a Go module without a main package, so it has no program to run")


def generate(folder: Folder, target: str) -> GeneratedDockerfile:
    check(folder)
    mains = {name: posixpath.dirname(name) or "." for name in _main_files(folder)}
    programs = set(mains.values())
    module = first_group(r"^module\s+(\S+)", folder.text("go.mod"))
    servers = [package for name, package in mains.items() if LISTENS.search(folder.text(name))]
    is_clear = bool(target) or "." in programs or len(set(servers)) == 1
    likely = programs if is_clear else _named_in_tasks(folder, programs) or programs
    servers = [package for package in servers if package in likely]
    package = choose_program(likely, target, posixpath.basename(module), servers)
    sources = [name for name in mains if mains[name] == package]
    sources += [name for name in _sources(folder) if name not in mains]
    port, exposed = port_instructions(map(folder.text, sources), 8080)
    flags = "" if folder.first("go.sum", "go.work", "vendor/modules.txt") else "-mod=mod "
    path = "." if package == "." else f"./{plain(package)}"
    has_data = not all(map(_NOT_DATA.fullmatch, folder.files("", skipped=_WITHOUT_DATA)))
    named = _minor_version(folder)
    minor = named if named >= _FIRST_BINDING_MINOR else _DEFAULT_MINOR
    substitution = f"the project names Go 1.{named} and is built with 1.{minor}" if named not in (0, minor) else ""
    build = lines(
        f"FROM golang:1.{minor} AS build",
        "WORKDIR /src",
        "COPY . .",
        f"RUN {cache_mounts('/go/pkg/mod', '/root/.cache/go-build')} \\",
        f'    go build {flags}-buildvcs=false -ldflags="-s -w" -o /out/app {path}',
    )
    run = lines(
        "FROM debian:trixie-slim",
        "COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/",
        make_folders(NOBODY, posixpath.dirname(_PROGRAM)),
        f"WORKDIR {APP}",
        f"USER {NOBODY}",
        port,
        exposed,
        f"CMD {exec_form(_PROGRAM)}",
        f"# Templates, migrations and other files that the program reads.\nCOPY --chown={NOBODY} . ." * has_data,
        f"COPY --from=build --chown={NOBODY} /out/app {_PROGRAM}",
    )
    return GeneratedDockerfile(
        "Go", f"{build}\n{run}", choice_notes(package, programs, target), substitution=substitution
    )


def _named_in_tasks(folder: Folder, programs: set[str]) -> set[str]:
    """Return the programs, other than tools, that the project's task files name."""
    words = set(re.findall(r"[\w-]+", "\n".join(map(folder.text, _TASK_FILES))))
    return {path for path in programs if (name := posixpath.basename(path)) in words and not _TOOL.search(name)}


def _sources(folder: Folder) -> Iterator[str]:
    return (name for name in folder.files(".go", skipped=_NOT_PROGRAMS) if not name.endswith("_test.go"))


def _main_files(folder: Folder) -> Iterator[str]:
    """Yield the files of the main packages, but not those of modules further down."""
    for name in _sources(folder):
        if MAIN_PACKAGE.search(text := folder.text(name)) and not BUILD_IGNORED.search(text):
            parts = name.split("/")
            if not any(folder.has("/".join([*parts[:depth], "go.mod"])) for depth in range(1, len(parts))):
                yield name


def _minor_version(folder: Folder) -> int:
    text = "\n".join([folder.text("go.mod"), folder.text("go.work")])
    versions = [*re.findall(r"^(?:go\s+|toolchain\s+go)(\S+)", text, re.MULTILINE), folder.tool_version("golang", "go")]
    return max(int(first_group(r"^1\.([0-9]{1,3})", version) or 0) for version in versions)
