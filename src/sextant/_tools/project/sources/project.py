"""Project detection: the folders of a repository that become images, and how each is built."""

import enum
import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.images.building.dockerfile import Dockerfile, find_dockerfile
from sextant._shared.images.building.recipe import has_recipe
from sextant._shared.images.building.secrets import NO_SECRETS, BuildSecrets
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.kube.kinds.projects import resource_name as resource_name  # noqa: PLC0414 - exported
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages import java, node, python
from sextant._tools.project.sources.languages.detection import (
    NODE,
    STATIC_SITE,
    Language,
    detect_language,
    other_language,
)
from sextant._tools.project.sources.languages.folder import Folder
from sextant._tools.project.sources.languages.node_package import Package
from sextant._tools.project.sources.python_project import NO_COMMAND, PythonProject
from sextant._tools.project.sources.watch_rules import WatchRule

FRONT_ENDS = ("web", "frontend", "app", "ui", "gateway", "proxy", "client")
"""The usual names of the service that a browser should open."""
_MAX_DEPTH = 2
_NOT_SERVICES = frozenset({"docs", "doc", "tests", "test", "examples", "node_modules", "vendor", "build", "dist"})
_PACKAGING = frozenset({"docker", "deploy", "deployment", "deployments", "ci", "scripts", "tools", "hack", "infra"})
_SITES = (*FRONT_ENDS, "site", "website", "www")
_FINISHED = ("complete", "finish", "final", "solution")
"""The folder of a tutorial's result. If there is a starting point too, the others are variants."""
_STARTING_POINT = re.compile(r"initial|start|begin|exercise|step")
_MAX_GENERATED = 6
_LACKING = {
    ".go": "run 'go mod init NAME' and 'go mod tidy'",
    ".py": "add a requirements.txt, which may be empty",
    ".java": "add a pom.xml or a build.gradle",
    ".js": "add a package.json with a script 'start'",
}


class BuildKind(enum.Enum):
    RECIPE = "a recipe"
    DOCKERFILE = "a Dockerfile"
    PYTHON = "Python sources"
    GENERATED = "a generated Dockerfile"


@dataclass(frozen=True, slots=True)
class Source:
    """A folder that becomes one image. Manifests refer to the image by ``name``.

    A Compose file may choose its ``dockerfile``, ``target`` stage and ``build_args``. For a generated Dockerfile,
    ``target`` is the folder of the program to run.
    """

    name: str
    directory: Path
    kind: BuildKind
    dockerfile: Path | None = None
    target: str = ""
    build_args: Mapping[str, str] = field(default_factory=dict)
    watch: tuple[WatchRule, ...] = ()
    """The service's ``develop.watch``, which then decides what an edit sets off, in place of the Dockerfile."""
    bind_mounts: tuple[tuple[Path, str], ...] = ()
    """The service's bind mounts, as (path on this machine, path in the container)."""
    dockerfile_text: str = ""
    """The text of a Dockerfile that is not a file, as Compose's ``dockerfile_inline`` gives it."""
    secrets: BuildSecrets = NO_SECRETS
    substitutes: Mapping[str, str] = field(default_factory=dict)
    """Images by the names that its Dockerfile has for them, from Compose's ``additional_contexts``."""
    builder_options: tuple[str, ...] = ()
    """Options that buildah, Podman and Docker all have, such as ``--network=none``."""
    pulls_bases: bool = False
    contexts: Mapping[str, str] = field(default_factory=dict)
    """Those ``additional_contexts`` that are folders or URLs."""

    @property
    def context_folders(self) -> list[Path]:
        return [Path(place) for place in self.contexts.values() if Path(place).is_absolute()]


def find_sources(root: Path, name: str) -> list[Source]:
    """Find the folders that can be built into images: ``root`` itself, under ``name``, and then its subfolders."""
    below = [source for folder in _subfolders(root, _MAX_DEPTH) for source in _sources_in(folder, root)]
    generated = list(filter(is_guessed, below))
    is_tutorial = any(_STARTING_POINT.match(source.directory.name) for source in generated)
    finished = [source for source in generated if is_tutorial and source.directory.name in _FINISHED]
    below = [source for source in below if source not in generated or source in (finished or generated)]
    if kind := _build_kind(root):
        return [Source(name, root, kind), *below]
    language = _language(root)
    is_only_a_front = language is STATIC_SITE or (language is NODE and Package(Folder(root)).delegates())
    own = _generated_sources(name, root, language) if language else []
    if is_only_a_front and not any(source.target for source in own) and any(map(_is_service, below)):
        return below
    members = {root / source.target for source in own}
    own = [source for source in own if not (source.target and _build_kind(root / source.target))]
    return [*own, *(one for one in below if not is_guessed(one) or one.directory not in members)]


def select_sources(sources: list[Source], root: Path, named_images: Collection[str]) -> list[Source]:
    """Select the source folders to build into images.

    If the project's ``root`` folder is built, a subfolder is built only if its name is in ``named_images``, the images
    that the manifests refer to, or if it says how it is built and the root does not.
    """
    sources = [source for source in sources if source.name in named_images or not _is_stray_page(source, named_images)]
    if own := [source for source in sources if source.directory == root]:
        is_generated = is_guessed(own[0])
        names = {source.name for source in own}
        others = [source for source in sources if source.name not in names]
        sources = own + [
            one for one in others if one.name in named_images or (is_generated and _stands_alone(one, root))
        ]
    guessed = [one for one in sources if is_guessed(one) and one.name not in named_images]
    is_other_language = PythonProject.is_at(root) or other_language(root)
    if is_other_language and not own and len(guessed) == len(sources):
        return []  # they are the assets of a project that cannot be built
    if len(guessed) > _MAX_GENERATED or len({source.name for source in sources}) < len(sources):
        if len(guessed) == len(sources):
            folders = ", ".join(os.path.relpath(one.directory / one.target, root) for one in guessed[:10])
            raise DevError(f"{root} holds {len(guessed)} projects, such as {folders}: name the folder of one")
        sources = [source for source in sources if source not in guessed]
    by_name: dict[str, Source] = {}
    for source in sources:
        if (first := by_name.setdefault(source.name, source)) is not source:
            raise DevError(
                f"{first.directory} and {source.directory} would both be the image {source.name}: rename one"
            )
    return sources


def explain_no_sources(root: Path) -> str:
    """Say why nothing in a folder can be built."""
    if PythonProject.is_at(root):
        return f"{root}: {NO_COMMAND}"
    for folder in (root, *_subfolders(root, _MAX_DEPTH)):
        if language := other_language(folder):
            return (
                f"{folder} is a {language} project and has no Dockerfile: add one, as only Python, Node.js, Go, Java "
                "and static sites are built without"
            )
        if PythonProject.is_at(folder):
            return f"{folder}: {NO_COMMAND}"
        try:
            detect_language(folder)
        except DevError as refusal:
            return str(refusal)
    for suffix, remedy in _LACKING.items():
        if file := next(Folder(root).files(suffix), ""):
            return f"{root} has no Dockerfile, and nothing says how to build {file}: {remedy}"
    return (
        f"{root} has no Dockerfile, Compose file, Kubernetes manifests, image.yaml, pyproject.toml, requirements.txt, "
        "package.json, go.mod, pom.xml, build.gradle or index.html"
    ) + ("" if any(root.iterdir()) else ": 'sextant init DIR' writes a service to start from")


def _sources_in(folder: Path, root: Path) -> list[Source]:
    name = resource_name(folder.name)
    if kind := _build_kind(folder):
        return [Source(name, folder, kind)]
    language = _language(folder)
    is_auxiliary = not _PACKAGING.isdisjoint(folder.relative_to(root).parts) or folder.is_symlink()
    is_inner = folder.parent != root and _language(folder.parent) not in (None, STATIC_SITE)
    if not language or is_auxiliary or is_inner or (language is STATIC_SITE and name not in _SITES):
        return []
    return _generated_sources(name, folder, language)


def _generated_sources(name: str, folder: Path, language: Language) -> list[Source]:
    """Return one source for the folder, or one for each application of a Node.js workspace."""
    places = [place for place in node.applications(Folder(folder)) if place != "."] if language is NODE else []
    places = [place for place in places if _NOT_SERVICES.isdisjoint(place.split("/"))]
    members = [Source(resource_name(Path(one).name), folder, BuildKind.GENERATED, target=one) for one in places]
    return members or [Source(name, folder, BuildKind.GENERATED)]


def _language(folder: Path) -> Language | None:
    try:
        return detect_language(folder)
    except DevError:  # explain_no_sources reports it, unless something else can be built
        return None


def is_guessed(source: Source) -> bool:
    """Whether a source was found by files that assets and tools have too. Any Python project with a command counts."""
    return source.kind is BuildKind.GENERATED and not python.needs_dockerfile(Folder(source.directory))


def _is_service(source: Source) -> bool:
    return source.kind is not BuildKind.GENERATED or _language(source.directory) is not STATIC_SITE


def _is_stray_page(source: Source, named_images: Collection[str]) -> bool:
    """Whether a source is only an ``index.html`` in a project whose manifests run other images."""
    return bool(named_images) and not _is_service(source)


def _stands_alone(source: Source, root: Path) -> bool:
    """Whether a subfolder is a service with a build of its own, and not the packaging of the project around it."""
    if is_guessed(source) or not _PACKAGING.isdisjoint(source.directory.relative_to(root).parts):
        return False
    if source.kind is not BuildKind.DOCKERFILE or not (path := source.dockerfile or find_dockerfile(source.directory)):
        return True
    try:
        dockerfile = Dockerfile(path)
    except InvalidArgumentError:  # its build reports that
        return True
    files = list(Folder(source.directory).files("", skipped=re.compile(r"\.git|node_modules")))
    return not dockerfile.missing_source(files)


def _build_kind(folder: Path) -> BuildKind | None:
    if has_recipe(folder):
        return BuildKind.RECIPE
    if find_dockerfile(folder) and not (java.lacks_prebuilt_archive(Folder(folder)) and _language(folder)):
        return BuildKind.DOCKERFILE
    if python.needs_dockerfile(Folder(folder)):
        return BuildKind.GENERATED
    return BuildKind.PYTHON if PythonProject.is_at(folder) and PythonProject(folder).command() else None


def _subfolders(parent: Path, depth: int) -> Iterator[Path]:
    for folder in sorted(parent.iterdir()):
        is_skipped = folder.name.startswith(".") or folder.name in _NOT_SERVICES
        if folder.is_dir() and not is_skipped and _is_source_folder(folder):
            yield folder
            if depth > 1 and not _build_kind(folder):
                yield from _subfolders(folder, depth - 1)


def _is_source_folder(folder: Path) -> bool:
    """Whether a folder may hold sources: it is readable, unlike many database volumes, and is not a virtualenv."""
    return os.access(folder, os.R_OK | os.X_OK) and not (folder / "pyvenv.cfg").exists()
