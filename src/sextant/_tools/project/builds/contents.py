"""What a project folder holds: the sources that can be built, and the manifests or Compose files that run them."""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client.apply.manifests import parse_manifests
from sextant._tools.project.compose_file.loading import MAX_FILE_BYTES, Model, find_compose_files, load_model
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.manifests.local_files import snapshot_local_files
from sextant._tools.project.manifests.rendering import find_manifests, find_missing_input, is_only_downloads
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.build_commands import find_started_compose_files
from sextant._tools.project.sources.project import BuildKind, Source, find_sources, resource_name
from sextant._tools.project.sources.watching import Snapshot
from sextant._tools.project.workloads.builds_for_manifests import ComposeBuild, find_unbuilt_image, read_builds
from sextant._tools.project.workloads.files import is_compose_file
from sextant._tools.project.workloads.implied_builds import add_implied_builds
from sextant._tools.project.workloads.translation import Translation, translate_model

_TOP_LEVEL_KEY = re.compile(r"^(\w+)[ \t]*:", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class ManifestChoice:
    """Whether the manifests found in a folder are deployed. A run keeps its first choice, whatever is edited."""

    are_used: bool = True
    reason: str = ""
    """If they are passed over although the user has not asked for that, the warning."""
    were_found: bool = False
    """Whether there were any to use, so that no Compose file may take their place."""


@dataclass(frozen=True, slots=True)
class Contents:
    """The result of searching a project folder.

    If Compose files are deployed, ``compose_file`` is the first. If manifests are deployed instead, ``compose`` has
    only the files and warnings, and ``compose_builds`` are the builds that the manifests may use.
    """

    candidates: list[Source]
    manifest_places: list[Path]
    compose: Translation
    compose_file: Path | None
    compose_builds: list[ComposeBuild] = field(default_factory=list)
    local_files: Snapshot = field(default_factory=dict)
    """The state of the files, such as ``.env``, that the candidates get at run time. An edit takes a redeployment."""
    alternative: str = ""
    """A sentence for a failure: where the manifests are from, or else how to deploy what is left out."""
    choice: ManifestChoice = field(default_factory=ManifestChoice)


class _Models:
    """Loads Compose files for one search of a folder, each reading once, whether it succeeds or fails."""

    def __init__(self, boundary: Boundary) -> None:
        self.boundary = boundary
        self._loaded: dict[object, Model | DevError] = {}

    def load(self, files: list[Path], found_in: Path | None, profiles: Sequence[str] = (), name: str = "") -> Model:
        key = tuple(files), found_in, tuple(profiles), name
        if key not in self._loaded:
            try:
                model = load_model(files, os.environ, self.boundary, profiles, found_in=found_in, default_name=name)
            except DevError as error:
                self._loaded[key] = error
            else:
                self._loaded[key] = model
        if isinstance(result := self._loaded[key], DevError):
            raise result
        return result


def find_contents(
    root: Path,
    name: str,
    chosen: Sequence[Path],
    boundary: Boundary = UNBOUNDED,
    profiles: Sequence[str] = (),
    *,
    is_local: bool = True,
    choice: ManifestChoice | None = None,
) -> Contents:
    """Search the folder of the project ``name``. The files in ``chosen``, if any, replace those that would be found.

    Compose files are deployed if they are chosen, or there are no manifests for the project's code. If they then build
    anything, nothing else is built. A ``choice`` that is given is not made anew.
    """
    candidates = find_sources(root, name)
    models = _Models(boundary)
    files = [path for path in chosen if _looks_like_compose(path)]
    places = (
        [path for path in chosen if path not in files]
        if chosen
        else find_manifests(_manifest_folders(root, candidates))
    )
    local_files = snapshot_local_files(candidates)
    choice = ManifestChoice() if chosen else choice or _choose(root, places, candidates, models)
    if not choice.are_used:
        places = []
    elif places and not files:
        compose, builds, alternative = _builds_only(root, models)
        if alternative and not chosen:
            compose.warnings.insert(0, ComposeWarning(alternative))
        alternative = "" if chosen else f"the manifests are from {', '.join(_folders_of(places, root))}"
        return Contents(candidates, places, compose, None, builds, local_files, alternative, choice)
    found_in = None if files else root
    files = files or find_compose_files(root, os.environ, boundary)
    documented = [] if files or not choice.are_used else find_started_compose_files(root, boundary)
    if not (files := files or documented):
        return Contents(candidates, places, Translation(), None, [], local_files, _other_compose_files(root), choice)
    if choice.were_found:
        raise DevError(f"no manifest is found any more: mend them, or start dev again to deploy {files[0].name}")
    given_name = "" if name == resource_name(root.name) else name  # its volumes then do not depend on the folder
    model = models.load(files, None if documented else found_in, profiles, given_name)
    model, notes = add_implied_builds(model, root, candidates, boundary)
    compose = translate_model(model, boundary, is_local=is_local)
    if choice.reason:
        compose.warnings.insert(0, ComposeWarning(choice.reason))
    origin = _documented_choice(documented, has_sources=bool(candidates)) if documented else ""
    compose.notes = [*filter(None, [origin]), *notes]
    local_files = {} if compose.sources else local_files
    alternative = choice.reason or origin
    return Contents(compose.sources or candidates, places, compose, files[0], [], local_files, alternative, choice)


def _manifest_folders(root: Path, candidates: list[Source]) -> list[Path]:
    """Return the folders to search for manifests: the project's own, and those of its separately built services."""
    if not candidates or candidates[0].directory != root:
        return [root, *(source.directory for source in candidates)]
    if candidates[0].kind is BuildKind.GENERATED:
        return [root, *(source.directory for source in candidates if source.kind is not BuildKind.GENERATED)]
    return [root]


def _documented_choice(files: list[Path], *, has_sources: bool) -> str:
    """Return a note that names the deployed Compose ``files``, and says how to choose others."""
    return (
        f"{' with '.join(map(os.path.relpath, files))} is deployed, as a command in the README, Makefile or "
        "package.json names it: '-f FILE' deploys another"
    ) + (", and '--no-manifests' runs the sources without it" if has_sources else "")


def _choose(root: Path, places: list[Path], candidates: list[Source], models: _Models) -> ManifestChoice:
    """Choose the manifests at ``places``, unless only the Compose file can run what the project builds."""
    try:
        files = find_compose_files(root, os.environ, models.boundary) if places else []
        reason = _why_not_manifests(root, files, places, candidates, models) if files else ""
    except SextantError, OSError:  # deploying the manifests reports it
        reason = ""
    if not reason:
        return ManifestChoice(were_found=bool(places))
    flags = " ".join(f"-f {folder}" for folder in _folders_of(places, root))
    return ManifestChoice(
        are_used=False, reason=f"{files[0].name} is deployed, as {reason}: '{flags}' uses them instead"
    )


def _why_not_manifests(
    root: Path, files: list[Path], places: list[Path], candidates: list[Source], models: _Models
) -> str:
    model = models.load(files, root)
    boundary = models.boundary
    if not (builds := read_builds(model, boundary)[0]) or not all(map(boundary.contains, places)):
        return ""
    for place in places:
        if missing := find_missing_input(place, boundary):
            return f"the manifests in {os.path.relpath(place)} lack {missing}"
    if all(is_only_downloads(place, boundary) for place in places):
        return "the manifests only install files from URLs"
    if not all(presence.is_file(place) for place in places):
        return ""
    objects = [one.obj for place in places for one in parse_manifests(str(place), place.read_bytes())]
    built = {one.name for one in candidates} | {name for build in builds for name in (build.image, build.source.name)}
    image = find_unbuilt_image(model, built, objects)
    return f"the manifests run {image!r} and nothing that the project builds" if image else ""


def _folders_of(places: list[Path], root: Path) -> list[str]:
    """Return the top-level folders and files of the project ``root`` that hold the manifests."""
    tops = (root.joinpath(*place.relative_to(root).parts[:1]) for place in places)
    return list(dict.fromkeys(map(os.path.relpath, tops)))


def _other_compose_files(root: Path) -> str:
    files = [os.path.relpath(file) for folder in ("", "*/") for file in sorted(root.glob(f"{folder}*compose*.y*ml"))]
    return f"not deployed: {', '.join(files[:5])}; '-f {files[0]}' deploys that" if files else ""


def _looks_like_compose(path: Path) -> bool:
    """Whether a file has a Compose file's name or, as ``-f base.yml -f dev.yml`` may, only its top-level keys."""
    if is_compose_file(path) or not presence.is_file(path):
        return is_compose_file(path)
    with path.open("rb") as stream:
        keys = set(_TOP_LEVEL_KEY.findall(yamlio.decode(stream.read(MAX_FILE_BYTES), "replace")))
    return "apiVersion" not in keys and bool(keys & {"services", "include"})


def _builds_only(root: Path, models: _Models) -> tuple[Translation, list[ComposeBuild], str]:
    """Return the translation and the builds of Compose files that supply only builds, and how to deploy them instead.

    Their faults are only warnings, as manifests may not need them.
    """
    files: list[Path] = []
    try:
        if not (files := find_compose_files(root, os.environ, models.boundary)):
            return Translation(), [], ""
        model = models.load(files, root)
    except DevError as error:
        warning = ComposeWarning(f"no build is taken from the Compose file: {error}")
        return Translation(env_files=files, warnings=[warning]), [], ""
    builds, warnings = read_builds(model, models.boundary)
    flags = " ".join(f"-f {os.path.relpath(file)}" for file in files)
    role = "supplies only builds" if builds else "is not deployed"
    alternative = f"{files[0].name} {role}, as there are manifests: '{flags}' uses it instead"
    return Translation(env_files=model.files, warnings=warnings), builds, alternative
