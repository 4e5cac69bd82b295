"""What a command line's Compose files define, found as Compose finds them."""

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.compose_labels import BUILT_IMAGE_PREFIX
from sextant._tools.project.compose_file.loading import Model, find_compose_files, load_model
from sextant._tools.project.compose_file.shapes import USUAL_READING, Reading
from sextant._tools.project.compose_file.variables import read_env_file
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.env_samples import uncopied_sample

_COMPATIBILITY = "COMPOSE_COMPATIBILITY"


@dataclass(frozen=True, slots=True)
class Choice:
    """The flags that choose a project."""

    files: Sequence[str] = ()
    name: str = ""
    directory: str = ""
    profiles: Sequence[str] = ()
    env_files: Sequence[str] = ()
    allowed_paths: Sequence[Path] = ()
    default_name: str = ""
    """What takes the place of the folder's name."""
    has_v1_names: bool = False
    has_all_resources: bool = False

    @property
    def is_usual(self) -> bool:
        """Whether neither a flag nor a variable may lead to another project than the folder's own."""
        variables = map(os.environ.get, ("COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "COMPOSE_ENV_FILES"))
        return not (self.files or self.name or self.env_files or any(variables))


@dataclass(frozen=True, slots=True)
class Definition:
    """A Compose project. Its paths start at ``directory``."""

    directory: Path
    files: list[Path]
    model: Model
    boundary: Boundary
    original: Definition | None = None
    """What it was before one service was changed for a one-off, which does not concern the others."""
    has_all_resources: bool = False
    """Whether ``up`` also creates the networks and volumes that no service uses."""
    narrower: Definition | None = None
    """What it was before ``with_running`` activated more profiles."""

    @property
    def requested(self) -> Definition:
        """The project with only the profiles that the command line activates."""
        return self.narrower or self

    @property
    def name(self) -> str:
        return str(self.model.document["name"])

    @property
    def services(self) -> dict[str, JSONObject]:
        """The services whose profiles are active."""
        services: dict[str, JSONObject] = self.model.document["services"]
        return services

    @property
    def separator(self) -> str:
        """What joins the parts of a container's or image's name. Compose 1 had another."""
        return "_" if is_true(self.model.variables.get(_COMPATIBILITY, "")) else "-"

    def qualified(self, *parts: str | int) -> str:
        """Return a name that starts with the project's, such as ``shop-web-1``."""
        return self.separator.join([self.name, *map(str, parts)])

    def has(self, service: str) -> bool:
        return service in self.services or service in self.model.inactive_services

    def dependencies(self, service: str) -> dict[str, JSONObject]:
        """Return a service's ``depends_on``, without the optional services that no profile has activated."""
        entries = self.services.get(service, {}).get("depends_on", {})
        return {name: entry for name, entry in entries.items() if name in self.services}

    def with_dependencies(self, services: Iterable[str], *, only_required: bool = False) -> list[str]:
        found = list(dict.fromkeys(services))
        for service in found:
            for name, entry in self.dependencies(service).items():
                if name not in found and (not only_required or entry["required"]):
                    found.append(name)
        return found

    def build_contexts(self, services: Iterable[str]) -> list[str]:
        """Return the services whose images the builds of ``services`` use as ``additional_contexts``, at any depth."""
        found: list[str] = []
        for service in chain(services, found):
            for context in self.services[service].get("build", {}).get("additional_contexts", {}).values():
                kind, _, name = context.partition(":")
                if kind == "service" and name not in found:
                    found.append(name)
        return found

    def require_complete(self, named: Collection[str]) -> None:
        """Raise unless the ``named`` services, or else all, can be created together with their dependencies."""
        owners: dict[str, str] = {}
        for key in self.with_dependencies(named or self.services):
            if problem := self.model.missing_files.get(key):
                raise DevError(f"{problem}\n{uncopied_sample(self.directory)}".strip())
            name = self.services[key].get("container_name")
            if name and owners.setdefault(name, key) != key:
                raise DevError(f'services.{key}: container name "{name}" is already in use by service {owners[name]}')

    def changing(self, service: str, **keys: object) -> Definition:
        services = self.services | {service: self.services[service] | keys}
        return replace(self, model=replace(self.model, document=self.model.document | {"services": services}))

    def image(self, service: str) -> str:
        """Return the name that Compose has for a service's image."""
        return str(self.services[service].get("image") or self.qualified(service).lower())

    def builder_of(self, service: str) -> str:
        """Return the service that builds the image of ``service``; "" if it is pulled."""
        image = self.image(service).removesuffix(":latest")
        builders = (name for name in (service, *self.services) if "build" in self.services[name])
        return next((name for name in builders if self.image(name).removesuffix(":latest") == image), "")

    def node_image(self, service: str) -> str:
        """Return the node's name for a service's image.

        That of a built one follows from the project and the ``build``, so that a namesake's is never taken for it.
        """
        if not (builder := self.builder_of(service)):
            return self.image(service)
        build = self.services[builder]["build"]
        return BUILT_IMAGE_PREFIX + _digest([self.name, build])


def is_true(variable_value: str) -> bool:
    return variable_value.strip().lower() in ("1", "t", "true", "y")


def _digest(value: object) -> str:
    import hashlib

    return hashlib.sha256(orjson.dumps(value, option=orjson.OPT_SORT_KEYS)).hexdigest()[:24]


def load_definition(
    choice: Choice, services: Collection[str] = (), reading: Reading = USUAL_READING
) -> Definition | None:
    """Load the project of the working directory, or return None if it has no Compose file.

    The ``services`` that a command names must exist, and activate their profiles.
    """
    start = Path(choice.directory).resolve()
    names = choice.env_files or filter(None, os.environ.get("COMPOSE_ENV_FILES", "").split(","))
    env_files = [Path(name).absolute() for name in names]
    environment = _variables(env_files) | ({"COMPOSE_PROJECT_NAME": choice.name} if choice.name else {})
    if choice.has_v1_names:
        environment[_COMPATIBILITY] = "true"
    if "-" in choice.files:
        raise DevError("-f - is not supported: write the Compose file to a file")
    named = [Path(os.path.normpath(Path(name).absolute())) for name in choice.files]
    if not (files := named or _search(start, environment)):
        return None
    directory = start if choice.directory else files[0].parent.resolve()
    root = _root_of(directory)
    boundary = Boundary.of(root, [*choice.allowed_paths, *(file for file in named if not file.is_relative_to(root))])
    dot_envs = (
        [] if env_files else [folder / ".env" for folder in dict.fromkeys([directory if named else start, directory])]
    )
    model = load_model(
        files,
        environment,
        boundary,
        choice.profiles,
        directory=directory,
        dot_envs=dot_envs,
        wanted=services,
        is_partial=True,
        reading=reading._replace(keeps_unused_resources=choice.has_all_resources),
        default_name=choice.default_name,
    )
    return Definition(directory, files, model, boundary, has_all_resources=choice.has_all_resources)


def with_running(definition: Definition, choice: Choice, named: Collection[str], running: Iterable[str]) -> Definition:
    """Activate the profiles of the services that are ``running``, although the command has not ``named`` them."""
    inactive = [name for name in running if name in definition.model.inactive_services]
    if not inactive:
        return definition
    if not (wider := load_definition(choice, [*named, *inactive])):
        raise DevError(f"{definition.files[0]} is gone")
    return replace(wider, narrower=definition)


def _variables(env_files: Sequence[Path]) -> dict[str, str]:
    values: dict[str, str] = {}
    for file in (file for file in env_files if str(file) != os.devnull):
        if not file.is_file():
            raise DevError(f"couldn't find env file: {file}")
        values |= read_env_file(file, os.environ, set(), earlier=values)
    return {**values, **os.environ}


def _search(start: Path, environment: dict[str, str]) -> list[Path]:
    """Return the Compose files of ``start``, or of the nearest folder above it that not everybody may write."""
    for folder in (start, *start.parents):
        if folder != start and _is_public(folder):
            break
        if files := find_compose_files(folder, environment, Boundary.of(_root_of(folder))):
            return files
    return []


def _is_public(folder: Path) -> bool:
    return bool(folder.stat().st_mode & 0o002)


def _root_of(directory: Path) -> Path:
    """Return the folder that a project may use: its Git repository, or else the working directory if that holds it.

    It is never widened to the home directory, nor to a folder that everybody may write.
    """
    above = [one for one in directory.parents if not Path.home().resolve().is_relative_to(one) and one.is_dir()]
    folders = [directory, *(folder for folder in above if not _is_public(folder))]
    repository = next((folder for folder in folders if (folder / ".git").exists()), None)
    return repository or (Path.cwd() if Path.cwd() in folders else directory)
