"""Loads a Compose project: finds its files, follows ``include`` and ``extends``, merges, and applies profiles."""

import errno
import os
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._cluster.taken_files import with_reclaim_advice
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.encodings import searchable_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.compose_file import references
from sextant._tools.project.compose_file.documents import Document, interpolate_document, parse_documents, without
from sextant._tools.project.compose_file.host_paths import HostPaths
from sextant._tools.project.compose_file.schema import PROJECT, SERVICE
from sextant._tools.project.compose_file.shapes import (
    USUAL_READING,
    ComposeError,
    Location,
    Reading,
    Tally,
    VariablesError,
)
from sextant._tools.project.compose_file.variables import read_env_file, read_raw_env_file
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.env_samples import uncopied_sample

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES = tuple(f"{stem}.override.{end}" for stem in ("compose", "docker-compose") for end in ("yml", "yaml"))
MAX_FILE_BYTES = 1 << 20
MAX_CHAIN_LENGTH = 32
_VALUES_PER_READ = 500  # so that a project cannot have files read without end


@dataclass(frozen=True, slots=True)
class Model:
    """A Compose project. ``document`` is what ``docker compose config --format json`` prints, without doubled ``$``.

    ``files`` were read or looked for. ``variables`` are the environment over the ``.env`` file. ``inactive_services``
    are left out of the document, and map to the profiles that would activate them.
    """

    document: JSONObject
    files: list[Path] = field(default_factory=list)
    warnings: list[ComposeWarning] = field(default_factory=list)
    variables: Mapping[str, str] = field(default_factory=dict)
    inactive_services: Mapping[str, list[str]] = field(default_factory=dict)
    missing_files: Mapping[str, str] = field(default_factory=dict)
    """By service, the error about an ``env_file`` that it lacks."""
    ai_models: Sequence[str] = ()
    """The names of the ``models`` that services use, which the document leaves out."""


def find_compose_files(directory: Path, environment: Mapping[str, str], boundary: Boundary = UNBOUNDED) -> list[Path]:
    """Return the files that ``COMPOSE_FILE`` names, or else the default Compose file and its override file.

    The variable may be set in the folder's ``.env``. Unlike Compose, this does not search the parent folders.
    """
    variables = environment
    dot_env = directory / ".env"
    defaults = [directory / name for name in DEFAULT_FILES if _is_present(directory / name, "the Compose file")]
    # Projects without Compose have .env files too, in other dialects and as links to anywhere.
    if dot_env.is_file() and boundary.contains(dot_env) and os.access(dot_env, os.R_OK):
        with dot_env.open("rb") as stream:
            # A file in the wrong encoding that names the variable is reported, not passed over.
            if "COMPOSE_FILE" in searchable_text(stream.read(MAX_FILE_BYTES)):
                variables = _Loader(boundary, environment).variables([dot_env], environment)
    if names := variables.get("COMPOSE_FILE"):
        return [directory / name for name in names.split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)]
    overrides = [directory / name for name in OVERRIDE_FILES if _is_present(directory / name, "the Compose file")]
    return [defaults[0], *overrides[:1]] if defaults else []


def load_model(
    files: Sequence[Path],
    environment: Mapping[str, str],
    boundary: Boundary = UNBOUNDED,
    profiles: Sequence[str] = (),
    *,
    found_in: Path | None = None,
    default_name: str = "",
    directory: Path | None = None,
    dot_envs: Sequence[Path] | None = None,
    wanted: Collection[str] = (),
    is_partial: bool = False,
    reading: Reading = USUAL_READING,
) -> Model:
    """Load the project of ``files``, of which each overrides those before it. Paths are relative to the first.

    Without ``profiles``, those in ``COMPOSE_PROFILES`` are active. Only files within ``boundary`` are read; the paths
    that the model merely names, such as build contexts and bind mounts, are not checked. ``found_in`` is the folder
    that ``find_compose_files`` searched: its ``.env`` comes before the one beside the first file.
    A ``default_name`` takes the place of the folder's in a project that does not name itself.
    ``directory`` replaces the first file's folder, and ``dot_envs`` the ``.env`` files, of which the first has the last
    word. The ``wanted`` services must exist, and activate their profiles. With ``is_partial`` not all services will be
    created, so the caller checks ``missing_files`` and that the names of containers differ.

    Raises:
        DevError: a file is invalid, missing or outside the boundary.

    """
    files = [Path(os.path.normpath(file.absolute())) for file in files]
    loader = _Loader(boundary, environment, Tally(reading=reading))
    loader.is_partial = is_partial
    directory = directory or files[0].parent
    folder = found_in or directory
    if dot_envs is None:
        dot_envs = [one / ".env" for one in dict.fromkeys([folder, directory])]
    try:
        return loader.load(files, directory, dot_envs, default_name, profiles=profiles, wanted=wanted)
    except ComposeError as error:
        names = ", ".join(sorted(loader.unset))
        unset = f"variables that are not set count as empty: {names}" if names else ""
        sample = uncopied_sample(folder) if unset or isinstance(error, VariablesError) else ""
        raise ComposeError("\n".join(filter(None, [str(error), unset, sample]))) from error


class _Loader:
    def __init__(self, boundary: Boundary, environment: Mapping[str, str], tally: Tally | None = None) -> None:
        self._boundary = boundary
        self._environment = environment
        self._home = environment.get("HOME") or str(Path.home())
        self._tally = tally or Tally()
        self._files: dict[Path, None] = {}
        self._parsed: dict[Path, list[JSONObject]] = {}
        self._mounted_variables: dict[str, str] = {}
        """The variables of which included projects make their secrets and configs."""
        self.unset: set[str] = set()
        self.is_partial = False
        self._service_files: dict[str, dict[str, None]] = {}

    def load(
        self,
        files: list[Path],
        directory: Path,
        dot_envs: Sequence[Path],
        default_name: str,
        *,
        profiles: Sequence[str],
        wanted: Collection[str],
    ) -> Model:
        at = self._location(files[0])
        variables = dict(self._environment)
        for file in dot_envs:
            variables = self.variables([file], variables)
        name = variables["COMPOSE_PROJECT_NAME"] = self._project_name(files, variables, default_name or directory.name)
        content = self._project(files, directory, variables, ())
        if not self._tally.reading.interpolates:
            content["name"] = name
            references.add_implied_resources(content)
            return Model(content, variables=variables)
        project = {"services": {}} | PROJECT.complete(content, at) | {"name": name}
        if not (content.get("services") or self._tally.reading.keeps_unused_resources):
            raise at.error("expected a mapping 'services'")
        active = profiles or [profile.strip() for profile in variables.get("COMPOSE_PROFILES", "").split(",")]
        inactive = _inactive_services(project["services"], active, wanted)
        services = project["services"] = {
            key: value for key, value in project["services"].items() if key not in inactive
        }
        locations = {
            key: Location(", ".join(self._service_files[key]), self._tally, ("services", key)) for key in services
        }
        checks_files = self.is_partial and self._tally.reading.reads_env_files
        missing_files = _take_missing_env_files(services, locations) if checks_files else {}
        for key, service in services.items():
            self._finish_service(service, variables, locations[key])
        if self._tally.reading.checks_consistency:
            references.check_services(services, inactive, locations, is_partial=self.is_partial)
        resources = references.used_resources(project, locations)
        if self._tally.reading.keeps_unused_resources:
            resources = references.declared_resources(project, resources)
        document = {"name": name, "services": services, **resources}
        document |= {key: project[key] for key in sorted(project) if key.startswith("x-")}
        warnings = self._warnings(at, directory)
        variables = self._mounted_variables | variables
        ai_models = references.used_ai_models(project)
        return Model(document, list(self._files), warnings, variables, inactive, missing_files, ai_models)

    def _warnings(self, at: Location, directory: Path) -> list[ComposeWarning]:
        """Return each warning once, with the name of its file relative to ``directory``."""
        warnings = list(self._tally.warnings)
        for name in sorted(self.unset):
            text = f"{at}: the variable {name} is not set and counts as empty"
            warnings.append(ComposeWarning(text, variable=name))
        return [replace(one, text=one.text.removeprefix(f"{directory}/")) for one in dict.fromkeys(warnings)]

    def variables(self, env_files: Sequence[Path], environment: Mapping[str, str]) -> dict[str, str]:
        """Return ``environment`` over the variables of those ``env_files`` that exist."""
        values: dict[str, str] = {}
        for file in env_files:
            if self._is_readable(file, "the file"):
                values |= read_env_file(file, environment, self.unset, self._boundary, values)
        return {**values, **environment}

    def _location(self, file: Path) -> Location:
        return Location(str(file), self._tally)

    def _is_readable(self, file: Path, role: str) -> bool:
        """Note a file as an input, and return whether it exists. Raise if it may not or cannot be read."""
        self._location(file).count(_VALUES_PER_READ)
        self._files[file] = None
        if not _is_present(file, role):
            return False
        size = self._boundary.check(file, role).stat().st_size
        if size > MAX_FILE_BYTES:
            raise ComposeError(f"{file} is larger than {MAX_FILE_BYTES >> 20} MiB")
        if not os.access(file, os.R_OK):
            raise ComposeError(with_reclaim_advice(f"{file} cannot be read: permission denied", file))
        self._location(file).count(size // 50)
        return True

    def _require(self, file: Path, role: str, at: Location | None) -> None:
        if not self._is_readable(self._boundary.check(file, role), role):
            problem = f"{role} {file} {'is not a file' if os.path.lexists(file) else 'does not exist'}"
            kind = VariablesError if re.search(r"\.env\b", file.name) else ComposeError
            raise at.error(problem, kind) if at else kind(problem)

    def _parse(self, file: Path, named_at: Location | None = None) -> list[JSONObject]:
        if file not in self._parsed:
            self._require(file, "the Compose file", named_at)
            self._parsed[file] = parse_documents(self._boundary.read(file), self._location(file))
        return self._parsed[file]

    def _project_name(self, files: list[Path], variables: Mapping[str, str], default: str) -> str:
        if name := variables.get("COMPOSE_PROJECT_NAME", ""):
            if name != _normalized_name(name):
                raise DevError(f"COMPOSE_PROJECT_NAME is {name!r}, but may only have a-z, 0-9, '-' and '_'")
            return name
        for file in files:
            for parsed in self._parse(file):
                document = interpolate_document({"name": parsed.get("name")}, variables, set(), self._location(file))
                name = str(document.content.get("name") or name)
        return _normalized_name(name) or _normalized_name(default) or "default"

    def _documents(self, file: Path, directory: Path, variables: Mapping[str, str]) -> list[Document]:
        """Return a file's documents in long syntax, with their paths resolved against ``directory``."""
        at = self._location(file)
        documents = [interpolate_document(parsed, variables, self.unset, at) for parsed in self._parse(file)]
        for document in documents:
            if _is_version_1(document.content):
                raise at.error("expected a mapping 'services': Compose no longer reads version 1 of the file format")
            document.content = HostPaths(directory, self._home).resolve(PROJECT.expand(document.content, at))
        return documents

    def _project(
        self, files: Sequence[Path], directory: Path, variables: Mapping[str, str], includers: tuple[Path, ...]
    ) -> JSONObject:
        """Merge the files of the main project or of an included one."""
        merged: JSONObject = {}
        for file in files:
            at = self._location(file)
            for document in self._documents(file, directory, variables):
                included: JSONObject = {}
                for index, entry in enumerate(document.content.pop("include", None) or ()):
                    entry_at = at / "include" / index
                    chain = (*includers, file)
                    included = PROJECT.merge(included, self._include(entry, directory, variables, chain, entry_at), at)
                for name in document.content.get("services") or ():
                    self._service_files.setdefault(name, {})[str(file)] = None
                document.content = PROJECT.merge(without(included, document.resets), document.content, at)
                if services := document.content.get("services"):
                    extended = {name: self._extended(name, document, file, variables, ()) for name in services}
                    document.content = {**document.content, "services": extended}
                merged = PROJECT.merge(without(merged, document.resets), document.content, at)
                if self._tally.reading.interpolates:
                    PROJECT.complete(merged, at)  # so that an error names the file that causes it
        if not self._tally.reading.interpolates:
            return merged
        services = {
            name: _in_project(entry, directory, variables) for name, entry in merged.get("services", {}).items()
        }
        return {**merged, "services": services}

    def _include(
        self,
        entry: JSONObject | None,
        directory: Path,
        variables: Mapping[str, str],
        chain: tuple[Path, ...],
        at: Location,
    ) -> JSONObject:
        if not entry or not entry.get("path") or not all([*entry["path"], *(entry.get("env_file") or ())]):
            raise at.error("needs a 'path', and no file name may be empty")
        paths = HostPaths(directory, self._home)
        files = [Path(paths.absolute(path)) for path in entry["path"]]
        for path, file in zip(entry["path"], files, strict=True):
            if "://" in path or path.startswith("git@"):
                raise at.error(f"{path} is not fetched: only files on this machine can be included")
            _check_chain([*map(str, chain), str(file)], at)
            self._parse(file, at)
        own_directory = Path(paths.absolute(entry.get("project_directory") or str(files[0].parent)))
        env_files = [Path(paths.absolute(path)) for path in entry.get("env_file") or () if path != os.devnull]
        for file in env_files:
            self._require(file, "the env_file", at)
        own_variables = self.variables(env_files if entry.get("env_file") else [own_directory / ".env"], variables)
        project = self._project(files, own_directory, own_variables, chain)
        sources = (source or {} for kind in ("secrets", "configs") for source in (project.get(kind) or {}).values())
        for name in {str(source.get("environment")) for source in sources} & own_variables.keys():
            if self._mounted_variables.setdefault(name, own_variables[name]) != own_variables[name]:
                raise at.error(f"two included projects make a secret or config of different values of {name}")
        return project

    def _extended(
        self, name: str, document: Document, file: Path, variables: Mapping[str, str], chain: tuple[str, ...]
    ) -> JSONObject | None:
        """Return a service of ``document``, merged into the service that it extends."""
        service: JSONObject | None = document.content["services"][name]
        if not service or "extends" not in service:
            return service
        at = self._location(file) / "services" / name / "extends"
        chain = (*chain, f"{name} in {file}")
        _check_chain(chain, at)
        extends = SERVICE.fields["extends"].complete(service["extends"], at)
        base_name = extends.get("service", "")
        base_document = document
        base_file = file
        if "file" in extends:
            base_document = Document()
            base_file = Path(extends["file"])
            self._parse(base_file, at)
            for part in self._documents(base_file, base_file.parent, variables):
                content = PROJECT.merge(without(base_document.content, part.resets), part.content, at)
                base_document = Document(content, part.resets)
        if base_name not in (base_document.content.get("services") or ()):
            raise at.error(f"{base_file.name} has no service {base_name!r}")
        base = self._extended(base_name, base_document, base_file, variables, chain)
        resets = [path[2:] for path in document.resets if path[:2] == ("services", name) and path[2:]]
        own = {key: value for key, value in service.items() if key != "extends"}
        merged: JSONObject = SERVICE.merge(without(base, resets), own, at)
        return merged

    def _finish_service(self, service: JSONObject, variables: Mapping[str, str], at: Location) -> None:
        """Fold a completed service's ``env_file`` and ``label_file`` into it, and add what is implied."""
        references.add_implicit_references(service)
        if service.get("pull_policy") == "if_not_present":
            service["pull_policy"] = "missing"
        if "scale" in service and "deploy" in service:
            service["deploy"].setdefault("replicas", service["scale"])
        if "image" in service:
            for hook in service.get("pre_start", ()):
                hook.setdefault("image", service["image"])
        own = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        values: dict[str, str] = {}
        if self._tally.reading.reads_env_files:
            for entry in service.pop("env_file", ()):
                file = Path(entry["path"])
                known = {**own, **variables}
                if entry["path"] != os.devnull and (entry["required"] or self._is_readable(file, "the env_file")):
                    self._require(file, "the env_file", at / "env_file")
                    if "format" in entry:
                        values |= read_raw_env_file(file, values | known, self._boundary)
                    else:
                        values |= read_env_file(file, known, self.unset, self._boundary, values)
        labels: dict[str, str] = {}
        for path in service.get("label_file", ()):
            self._require(Path(path), "the label_file", at / "label_file")
            labels |= read_env_file(Path(path), labels, self.unset, self._boundary)
        for key, defaults in (("environment", values), ("labels", labels)):
            if defaults:
                service[key] = {**defaults, **service.get(key, {})}


def _is_present(file: Path, role: str) -> bool:
    """Whether a file exists. Raise if it is unreachable or a dangling link, as its variables would count as unset."""
    try:
        is_file = presence.is_file(file)
        dangling = None if is_file else presence.why_dangling(file)
    except OSError as error:
        if error.errno == errno.ENAMETOOLONG:
            return False
        raise ComposeError(with_reclaim_advice(f"{role} {file} cannot be read: {error.strerror}", file)) from error
    if dangling:
        raise ComposeError(f"{role} {file} cannot be read: {dangling}")
    return is_file


def _inactive_services(services: JSONObject, profiles: Sequence[str], wanted: Collection[str]) -> dict[str, list[str]]:
    """Return the services that no active profile enables, with their profiles. A ``wanted`` one activates its own."""
    active = set(profiles)
    for key in wanted:
        if key not in services:
            raise DevError(f"no such service: {key}")
        active.update(services[key].get("profiles", ()))
    return {
        key: service["profiles"]
        for key, service in services.items()
        if "profiles" in service and active.isdisjoint(["*", *service["profiles"]])
    }


def _take_missing_env_files(services: JSONObject, locations: Mapping[str, Location]) -> dict[str, str]:
    """Make each ``env_file`` that does not exist optional, and return the errors by service."""
    errors = {}
    for key, service in services.items():
        entries = service.get("env_file", ())
        if missing := [one["path"] for one in entries if one["required"] and not os.path.lexists(one["path"])]:
            errors[key] = str((locations[key] / "env_file").error(f"env file {missing[0]} not found"))
            service["env_file"] = [one | {"required": False} for one in entries]
    return errors


def _in_project(service: JSONObject, directory: Path, variables: Mapping[str, str]) -> JSONObject:
    """Give a service what it takes from its own project: the default build context, and variables without a value."""

    def passed_through(entries: JSONObject) -> JSONObject:
        return {name: variables.get(name) if value is None else value for name, value in entries.items()}

    service = {**service, "environment": passed_through(service.get("environment", {}))}
    if (build := service.get("build")) is not None:
        arguments = {name: value for name, value in passed_through(build.get("args", {})).items() if value is not None}
        service["build"] = {**build, "context": build.get("context") or str(directory), "args": arguments}
    return service


def _check_chain(chain: Sequence[str], at: Location) -> None:
    if chain[-1] in chain[:-1]:
        raise at.error(f"forms a cycle: {' -> '.join(chain)}")
    if len(chain) > MAX_CHAIN_LENGTH:
        raise at.error(f"is nested more than {MAX_CHAIN_LENGTH} deep")


def _is_version_1(content: JSONObject) -> bool:
    """Whether a document has its services at the top level."""
    if "services" in content:
        return False
    unknown = (value for key, value in content.items() if key not in PROJECT.fields and not key.startswith("x-"))
    return any(isinstance(value, dict) and ("image" in value or "build" in value) for value in unknown)


def _normalized_name(name: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")
