"""Chooses a project's stages: its language's checks, and a build by recipe, by Dockerfile or from the sources."""

from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant._shared.images.building.dockerfile import Dockerfile, find_dockerfile
from sextant._shared.images.building.recipe import has_recipe, load_recipe
from sextant._shared.images.errors import CodedError
from sextant._tools.dev.delivery import go_stages, python_stages
from sextant._tools.dev.delivery.listening import expect_exposed_port, expect_port
from sextant._tools.dev.delivery.repository import Repository
from sextant._tools.dev.delivery.stages import Choices, Stages
from sextant._tools.project.builds.building import recipe_port
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.python_project import PythonProject

type CopyImage = Callable[[str], Awaitable[str]]
"""Copies a base image to where runs can pull it, and returns its name there."""
_NOT_THE_PROJECT = frozenset({"docs", "doc", "tests", "test", "examples", "example", "scripts", "tools", "hack"})


def is_go(directory: Path) -> bool:
    return (directory / "go.mod").is_file()


def project_directory(directory: Path) -> Path:
    """Return ``directory`` if it holds a project, else the only folder up to two levels below it that does."""
    if _is_project(directory):
        return directory
    for pattern in ("*/", "*/*/"):
        folders = (one for one in sorted(directory.glob(pattern)) if one.is_dir())
        below = [one for one in folders if _is_visible(one.relative_to(directory)) and _is_project(one)]
        if len(below) > 1:
            raise DevError(f"{directory} holds several projects: name one of {', '.join(map(str, below))}")
        if below:
            return below[0]
    if PythonProject.is_at(directory):
        return directory
    raise DevError(
        f"{directory} has no go.mod, pyproject.toml, requirements.txt, Pipfile or setup.py: "
        "run 'go mod init', or add a requirements.txt, which may be empty"
    )


def _is_visible(folder: Path) -> bool:
    return not any(part.startswith(".") or part in _NOT_THE_PROJECT for part in folder.parts)


def _is_project(directory: Path) -> bool:
    """Whether a folder is a project's own. A ``pyproject.toml`` that only configures tools does not make it so."""
    if is_go(directory) or not PythonProject.is_at(directory):
        return is_go(directory)
    project = PythonProject(directory)
    return bool(project.metadata or project.name or project.requirements_file() or has_recipe(directory))


async def stages_of(
    repository: Repository, choices: Choices, uses_dockerfile: bool | None, copy_image: CopyImage | None
) -> Stages:
    """Plan the stages. Unless ``uses_dockerfile`` is True, a Dockerfile that no run could build is passed over."""
    directory = repository.checkout
    place = repository.directory
    language = go_stages if is_go(directory) else python_stages
    checks = go_stages.checks if is_go(directory) else python_stages.checks
    if has_recipe(directory):
        stages = await checks(repository, choices, has_own_build=True)
        index = {} if is_go(directory) else {"index": choices.proxy}
        stages.add("image", "build-image", "source", image=choices.image, recipe=place, **index)
        _expect_recipe_port(stages, directory, choices, language.sources(repository))
        stages.notes += ["--dockerfile is ignored, as a recipe comes first"] * bool(uses_dockerfile)
        return stages
    obstacle = ""
    if uses_dockerfile is not False and (path := find_dockerfile(directory)):
        try:
            options = await _build_options(dockerfile := Dockerfile(path), repository, copy_image)
        except (DevError, CodedError) as problem:
            if uses_dockerfile:
                raise
            obstacle = f"the Dockerfile is not used, since {problem}"
        else:
            stages = await checks(repository, choices, has_own_build=True)
            options.append(f"--build-arg={'GOPROXY' if is_go(directory) else 'PIP_INDEX_URL'}={choices.proxy}")
            stages.add("image", "build-dockerfile", "source", image=choices.image, directory=place, options=options)
            if (port := dockerfile.exposed_port()) and not stages.is_port_given:
                expect_exposed_port(stages, port, choices, dockerfile.command(), language.sources(repository))
            else:
                started = choices.named_command or {path.name: dockerfile.command()}
                expect_port(stages, started | language.sources(repository))
            return stages
    try:
        stages = await checks(repository, choices, has_own_build=False)
        language.add_build(stages, repository, choices)
    except (DevError, CodedError) as problem:
        raise DevError(f"{problem}\n{obstacle}".strip()) from problem
    stages.notes += [f"{obstacle}. The image is built from the sources; init --force decides anew"] * bool(obstacle)
    stages.notes += ["--dockerfile is ignored, as there is no Dockerfile"] * bool(uses_dockerfile)
    return stages


def _expect_recipe_port(stages: Stages, directory: Path, choices: Choices, sources: dict[str, str]) -> None:
    try:
        recipe, _ = load_recipe(directory)
    except CodedError as problem:
        stages.notes.append(f"the task image will fail until the recipe is corrected: {problem}")
        return
    command = " ".join([*(recipe.entrypoint or ()), *(recipe.command or ())])
    if (port := recipe_port(recipe)) and not stages.is_port_given:
        expect_exposed_port(stages, port, choices, command, sources)
    else:
        expect_port(stages, (choices.named_command or {"the recipe": command}) | sources)


async def _build_options(dockerfile: Dockerfile, repository: Repository, copy_image: CopyImage | None) -> list[str]:
    """Return the options with which a run builds the Dockerfile. Raise if it lacks a file or a base image."""
    if missing := dockerfile.missing_source(repository.files):
        raise DevError(f"{dockerfile.path.name} copies {missing}, which is not in Git")
    if copy_image is None:
        return []
    return [f"--build-context={name}=docker-image://{await copy_image(name)}" for name in dockerfile.images()]
