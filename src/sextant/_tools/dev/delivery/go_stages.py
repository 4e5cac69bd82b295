"""The checks and the build of a Go module."""

import posixpath
import re
from pathlib import PurePosixPath

from sextant._shared.foundation.programs import Outcome, find_program, run_program
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.images.building.host import CA_BUNDLE
from sextant._tools.dev.delivery.listening import expect_port
from sextant._tools.dev.delivery.repository import Repository
from sextant._tools.dev.delivery.stages import RECIPE, Choices, Stages
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.credentials import PEM_SUFFIXES, holds_credentials
from sextant._tools.project.sources.languages.go import BUILD_IGNORED, MAIN_PACKAGE
from sextant._tools.project.sources.python_metadata import text_to_search

_PORT = 8080
_PROGRAM, _WORKDIR = ".tekton/app/program", "/srv"
_WORKSPACES = "source dependencies cache"
_PREFLIGHT_SECONDS = 1800
_NOT_CHECKED = re.compile(r"(^|/)(vendor|testdata)/")
_NOT_BUILT = re.compile(r"(^|/)([._][^/]*|vendor|testdata|examples?|hack|tools)/|_test\.go$")
_CGO = re.compile(r'^import "C"|"github.com/mattn/go-sqlite3"|"gorm.io/driver/sqlite"', re.MULTILINE)
_PATH_LITERAL = re.compile(r"""["`](?:\./)?([\w.-]+)[/"`]""")
_EXPOSE = re.compile(r"^EXPOSE\s+([0-9]+)", re.MULTILINE)
_SERVER_NAMES = ("server", "api", "web", "app")


def sources(repository: Repository) -> dict[str, str]:
    """Return the texts of the files that programs are built from, by their names; those of main packages first."""
    names = (name for name in repository.files if name.endswith(".go") and not _NOT_BUILT.search(name))
    texts = [
        (name, text) for name in names if not BUILD_IGNORED.search(text := text_to_search(repository.checkout / name))
    ]
    return dict(sorted(texts, key=lambda pair: not MAIN_PACKAGE.search(pair[1])))


async def checks(repository: Repository, choices: Choices, *, has_own_build: bool) -> Stages:
    stages = Stages.begin(choices, _PORT)
    place = repository.directory
    obstacle = await _obstacle(repository)
    if obstacle and not has_own_build:
        raise DevError(f"{repository.checkout}: {obstacle}: add a Dockerfile")
    if not obstacle:
        stages.add("dependencies", "go-dependencies", "source dependencies", directory=place, proxy=choices.proxy)
    stages.add("format", "go-format", "source", directory=place)
    names = (name for name in repository.files if name.endswith(".go") and not _NOT_CHECKED.search(name))
    if (gofmt := find_program("gofmt")) and (files := [str(repository.checkout.absolute() / name) for name in names]):
        listed = await run_program(gofmt, "-l", *files)
        if listed.out or listed.code:
            stages.tolerate("gofmt would change the sources today")
    if obstacle:
        stages.notes.append(f"the pipeline runs neither vet nor the tests, since {obstacle}")
        if any(name.endswith("_test.go") and not _NOT_CHECKED.search(name) for name in repository.files):
            stages.untested_because = obstacle
        return stages
    stages.add("vet", "go-vet", _WORKSPACES, directory=place)
    if is_unvetted := not await _passes_vet(repository, choices):
        stages.tolerate("'go vet' fails on the sources today")
    stages.add("test", "go-test", _WORKSPACES, directory=place, arguments=[*["-vet=off"] * is_unvetted, "./..."])
    return stages


async def _obstacle(repository: Repository) -> str:
    """Return why the steps' image, which has this machine's Go and no C compiler, cannot compile the module; or ""."""
    wanted = re.search(r"^go\s+([0-9.]+)", text_to_search(repository.checkout / "go.mod"), re.MULTILINE)
    if wanted and (go := find_program("go")):
        own = re.search(rb"[0-9.]+", (await run_program(go, "env", "GOVERSION", env={"GOTOOLCHAIN": "local"})).out)
        if own and _version(wanted[1]) > _version(own[0].decode()):
            return f"go.mod requires Go {wanted[1]}, and this machine has {own[0].decode()}"
    users = (name for name, text in sources(repository).items() if _CGO.search(text) and "//go:build" not in text)
    return next((f"{name} needs cgo, and the steps have no C compiler" for name in users), "")


def _version(text: str) -> list[int]:
    return [int(number) for number in text.split(".") if number]


async def _passes_vet(repository: Repository, choices: Choices) -> bool:
    """In a preflight, run ``go vet``. Raise if the dependencies cannot be fetched."""

    async def run(*arguments: str) -> Outcome:
        env = {"GOPROXY": choices.proxy, "GOTOOLCHAIN": "local", "GOFLAGS": "", "CGO_ENABLED": "0"}
        command = [go, "-C", str(repository.checkout), *arguments, "./..."]
        return await run_program(*command, env=env, timeout_seconds=_PREFLIGHT_SECONDS)

    if not choices.report_preflight or not (go := find_program("go")):
        return True
    choices.report_preflight("trying the dependencies and go vet")
    if (listed := await run("list", "-deps", "-test")).code:
        lines = [line for line in listed.err.decode(errors="replace").splitlines() if "go: downloading" not in line]
        raise DevError("\n".join(["the task dependencies would fail:", *lines[:10]]))
    return not (await run("vet")).code


def add_build(stages: Stages, repository: Repository, choices: Choices) -> None:
    texts = sources(repository)
    place = repository.directory
    programs = {posixpath.dirname(name) or "." for name, text in texts.items() if MAIN_PACKAGE.search(text)}
    package = choices.package or _main_package(programs, repository, stages.notes)
    others = programs - {posixpath.normpath(package)}
    texts = {name: text for name, text in texts.items() if (posixpath.dirname(name) or ".") not in others}
    stages.add("build", "go-build", _WORKSPACES, directory=place, package=package, output=_PROGRAM)
    stages.add("image", "build-image", "source", image=choices.image, recipe=posixpath.join(place, RECIPE))
    files = [{"from": posixpath.basename(_PROGRAM), "to": "/app"}, {"from": CA_BUNDLE, "to": CA_BUNDLE}]
    stages.recipe = {"host": {}, "files": files, "entrypoint": ["/app"], "user": 65534, "workdir": "/tmp"}  # noqa: S108 - in the image
    if data := _data_files(repository, texts, stages.notes):
        stages.recipe["files"] += [{"from": f"../../{name}", "to": f"{_WORKDIR}/{name}"} for name in data]
        stages.recipe["workdir"] = _WORKDIR
        stages.notes.append(f"the image also gets {', '.join(data)}, which the sources name: see {RECIPE}")
    if dockerfile := find_dockerfile(repository.checkout):  # even if it is not built, it knows the program
        texts[dockerfile.name] = "\n".join(f"port {port}" for port in _EXPOSE.findall(text_to_search(dockerfile)))
    expect_port(stages, choices.named_command | texts)


def _main_package(programs: set[str], repository: Repository, notes: list[str]) -> str:
    if not programs:
        raise DevError(f"{repository.checkout} has no main package, so nothing to deploy: or name one with --package")
    named = [one for name in (repository.name, *_SERVER_NAMES) for one in programs if posixpath.basename(one) == name]
    chosen = "." if "." in programs else min(programs) if len(programs) == 1 else next(iter(named), "")
    if not chosen:
        listed = ", ".join(f"./{one}" for one in sorted(programs))
        raise DevError(f"{repository.checkout} has the main packages {listed}: name the program with --package")
    package = chosen if chosen == "." else f"./{chosen}"
    notes += [f"of {len(programs)} programs, {package} is deployed; --package names another"] * (len(programs) > 1)
    return package


def _data_files(repository: Repository, texts: dict[str, str], notes: list[str]) -> list[str]:
    """Return the top-level files and folders, such as templates, that hold no code and that a string literal names.

    Of a folder with credentials, only the certificates and public keys are returned.
    """
    named = {name for text in texts.values() for name in _PATH_LITERAL.findall(text) if not name.startswith(".")}
    paths = [PurePosixPath(name) for name in repository.files]
    named -= {path.parts[0] for path in paths if path.suffix == ".go"}
    files = {path: repository.checkout / path for path in paths if path.parts[0] in named}
    secrets = {path for path, file in files.items() if holds_credentials(file, repository.checkout)}
    unfit = {path.parts[0] for path in secrets}
    if unfit:
        notes.append(f"credentials keep {', '.join(sorted(unfit))} out of the image, except certificates: see {RECIPE}")
    pems = (path for path in files.keys() - secrets if path.suffix in PEM_SUFFIXES and not files[path].is_symlink())
    public = {str(path) for path in pems if path.parts[0] in unfit}
    return sorted(({path.parts[0] for path in files} - unfit) | public)
