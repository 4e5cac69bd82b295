"""Builds a source folder's container image, and works out which files can be synced without a rebuild."""

import asyncio
import hashlib
import json
import os
import platform
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from sextant import __version__
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.formats.encodings import decode_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.builder import build_image, extend_image, is_output
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import FILE_NAMES, Dockerfile, find_dockerfile
from sextant._shared.images.building.dockerfile_builders import build_dockerfile, has_triggers
from sextant._shared.images.building.dockerignore import DockerIgnore, find_ignore_file
from sextant._shared.images.building.host import shared_libraries
from sextant._shared.images.building.layers import Entry, Tree, opened_by
from sextant._shared.images.building.leftovers import WORK_PREFIX
from sextant._shared.images.building.network import NetworkGrants, asks_for_host_network, downloads_from_loopback
from sextant._shared.images.building.python import PACKAGES, bytecode_of, pip_command, site_tree
from sextant._shared.images.building.recipe import SCRATCH, FromHost, Recipe, load_recipe
from sextant._shared.images.building.steps import UNCONFINED, BuildError, Launcher, run_step
from sextant._shared.images.local import LocalImage, load_image
from sextant._shared.wire.trust import system_roots
from sextant._tools.project.copy_back import database_digests
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources import python_project
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.credentials import holds_credentials, withheld_files
from sextant._tools.project.sources.languages import GeneratedDockerfile, generate_dockerfile
from sextant._tools.project.sources.languages.detection import ignore_rules, withheld_from_generated
from sextant._tools.project.sources.languages.template import APP
from sextant._tools.project.sources.named_paths import check_recipe, check_requirements
from sextant._tools.project.sources.project import BuildKind, Source, explain_no_sources
from sextant._tools.project.sources.python_project import PORT, PythonProject
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX, Places, Snapshot, by_name, snapshot_of_files
from sextant._tools.project.trust.build_grants import granted_ssh, may_use_logins, with_copied_keys
from sextant._tools.project.trust.sandbox import BuildSandbox

_APP = "/app"
"""The folder of a project that runs on this machine's Python."""
_NOBODY = 65534
_HOST_PYTHON = "/usr/local/bin/python3"
_BUILD_FILES = (*FILE_NAMES, ".dockerignore", ".containerignore", "Dockerfile.dockerignore", "image.yaml")
BUILD_INPUTS = (*_BUILD_FILES, *python_project.BUILD_FILES)
"""The files of a source folder that say how it is built."""

type Destinations = Callable[[str], list[str] | None]
"""Maps a source file to its paths in the image, or to None if changing it requires a rebuild."""


@dataclass(frozen=True, slots=True)
class BuildOptions:
    """The ``sextant dev`` flags that apply to Dockerfile builds, and the ``command`` of a Python project's image."""

    build_args: Mapping[str, str] = field(default_factory=dict)
    target: str = ""
    command: tuple[str, ...] = ()
    output: Path | None = None
    """The archive that a Python project's image is saved to, which is left out of it."""
    ssh: Mapping[str, str] = field(default_factory=dict)
    """The SSH sources that the user has named, which need no approval."""


@dataclass(frozen=True)
class Artifact:
    """An image built from a source folder.

    ``process`` is its OCI image config: ``Entrypoint``, ``Cmd``, ``Env`` and ``ExposedPorts``.
    """

    source: Source
    image: LocalImage
    process: JSONObject
    snapshot: Snapshot
    """The folder's files just before the build."""
    destinations: Destinations
    first_port: int = 0
    """The port that the Dockerfile or recipe names first. An image's config does not keep their order."""
    sources_path: str = ""
    """Where the image runs a copy of the folder, if the project has no Dockerfile and is not compiled."""
    databases: dict[str, str] = field(default_factory=dict)
    """The digests of the SQLite databases in that copy."""
    ignored_data: Snapshot = field(default_factory=dict)
    """The files from earlier containers that the image has in spite of ``.dockerignore``."""
    recipe_copies: tuple[tuple[Path, str], ...] = ()
    """The ``from`` and ``to`` of a recipe's ``files``."""

    @cached_property
    def files_by_name(self) -> Mapping[str, list[Path]]:
        """The files of the ``snapshot``, by their names without a folder."""
        return by_name(self.snapshot)

    @property
    def ports(self) -> list[int]:
        """The TCP ports that the image exposes, beginning with ``first_port``."""
        exposed = (port.removesuffix("/tcp") for port in self.process.get("ExposedPorts") or ())
        if self.source.kind is BuildKind.GENERATED:  # not those of its base image, such as nginx's 80
            exposed = (port for port in exposed if f"PORT={port}" in self.process.get("Env", ()))
        return sorted((int(port) for port in exposed if port.isdigit()), key=lambda port: port != self.first_port)

    @property
    def python(self) -> str:
        """The image's Python interpreter, if its environment or its command shows that it has one."""
        program = [*(self.process.get("Entrypoint") or ()), *(self.process.get("Cmd") or ()), ""][0]
        if re.fullmatch(r"(.*/)?python(3[.\d]*)?", program):
            return str(program)
        return "python3" if any(line.startswith("PYTHON_VERSION=3") for line in self.process.get("Env") or ()) else ""


def input_snapshot(source: Source) -> Snapshot:
    """Return the files that a build of the source can read: none that are withheld as secrets."""
    files = source_snapshot(source)
    withheld = withheld_paths(source, files)
    return {file: state for file, state in files.items() if file not in withheld} if withheld else files


def withheld_paths(source: Source, files: Snapshot) -> set[Path]:
    """Return those of a source's ``files`` that its build does not get, as they hold secrets."""
    return {source.directory / name for name in _withheld(source, files)}


def _withheld(source: Source, files: Snapshot) -> list[str]:
    if source.kind is BuildKind.GENERATED:
        return withheld_from_generated(source.directory, files)
    return withheld_files(source.directory, files) if source.kind is BuildKind.PYTHON else []


def source_snapshot(source: Source) -> Snapshot:
    """Return the files of a source that its ignore rules let through."""
    return source_places(source).snapshot()


def source_places(source: Source) -> Places:
    """Return a source's folders with their ignore rules, and the files that say how it is built."""
    if source.kind is BuildKind.GENERATED:
        ignore = DockerIgnore(source.directory, ignore_rules(source.directory))
        return Places([(source.directory, ignore)], [source.directory / name for name in _BUILD_FILES])
    names = (*_BUILD_FILES, *(() if source.kind is BuildKind.DOCKERFILE else python_project.BUILD_FILES))
    dockerfile = _dockerfile_of(source)
    own_rules = Path(f"{dockerfile}.dockerignore")
    rules = find_ignore_file(source.directory, dockerfile) if source.kind is BuildKind.DOCKERFILE else None
    folders = [(source.directory, DockerIgnore.load(source.directory, rules))]
    folders += [(folder, DockerIgnore.load(folder)) for folder in source.context_folders]
    return Places(folders, [dockerfile, own_rules, *(source.directory / name for name in names)])


def _dockerfile_of(source: Source) -> Path:
    return source.dockerfile or find_dockerfile(source.directory) or source.directory / FILE_NAMES[0]


def generated_dockerfile(source: Source, options: BuildOptions) -> GeneratedDockerfile:
    """Return the Dockerfile of a source whose kind is ``GENERATED``."""
    if generated := generate_dockerfile(source.directory, source.target or options.target):
        return generated
    raise DevError(explain_no_sources(source.directory))


def parse_dockerfile(source: Source, options: BuildOptions, boundary: Boundary = UNBOUNDED) -> Dockerfile:
    """Return the Dockerfile that builds a source: its own, or the generated one."""
    arguments = {**source.build_args, **options.build_args}
    if source.kind is BuildKind.GENERATED:
        return Dockerfile(source.directory, arguments, text=generated_dockerfile(source, options).text)
    path = _dockerfile_of(source)
    text = source.dockerfile_text or decode_text(boundary.read(path), path, "surrogateescape")
    target = options.target or source.target
    text = text or "\n"  # "" would read it again
    return Dockerfile(path, arguments, target, source.substitutes, text, source.contexts)


def recipe_port(recipe: Recipe) -> int:
    """Return the first TCP port that a recipe names, or 0."""
    ports = (str(port).removesuffix("/tcp") for port in recipe.ports)
    return next((int(port) for port in ports if port.isdecimal()), 0)


def check_source(source: Source, boundary: Boundary) -> None:
    """Raise if building the source would read a path outside ``boundary``.

    Links among the files that are copied stay links, and a Dockerfile's builder keeps to its context.
    """
    directory = boundary.check(source.directory, "the source folder")
    dockerfile = _dockerfile_of(source)
    names = _BUILD_FILES if source.kind is BuildKind.DOCKERFILE else BUILD_INPUTS
    files = [dockerfile, Path(f"{dockerfile}.dockerignore"), *(directory / name for name in names)]
    for folder in source.context_folders:
        boundary.check(folder, "the additional build context")
        files.append(folder / ".dockerignore")
    for file in filter(os.path.lexists, files):
        boundary.check(file, "the file")
    if source.kind is BuildKind.RECIPE:
        check_recipe(*load_recipe(directory), boundary)
    elif source.kind is BuildKind.PYTHON:
        check_requirements(PythonProject(directory, boundary=boundary).requirement_files(), directory, boundary)


async def seek_approvals(
    source: Source, options: BuildOptions, sandbox: BuildSandbox, cache: BuildCache | None = None
) -> None:
    """Ask now for the approvals that the source's build will need."""
    if source.kind is BuildKind.DOCKERFILE:
        await granted_ssh(source.secrets.ssh, options.ssh, sandbox)
        await _granted_network(source, parse_dockerfile(source, options, sandbox.boundary), options, sandbox)
    elif source.kind is BuildKind.GENERATED:
        generated = await asyncio.to_thread(generated_dockerfile, source, options)
        await may_use_logins(generated.text, sandbox, cache)
    else:
        await sandbox.seek_approval()


async def build_artifact(
    source: Source, options: BuildOptions, cache: BuildCache, sandbox: BuildSandbox | None = None
) -> Artifact:
    """Build a source folder's container image into the build cache, which the caller must have locked.

    With a ``sandbox``, the build keeps within its boundary, and the build code of packages runs in it. Logins for
    package mirrors and SSH keys then need an approval.
    """
    launcher, boundary = (sandbox, sandbox.boundary) if sandbox else (UNCONFINED, UNBOUNDED)
    await asyncio.to_thread(check_source, source, boundary)
    snapshot = await asyncio.to_thread(input_snapshot, source)
    if source.kind is BuildKind.PYTHON:
        withheld = await asyncio.to_thread(lambda: _withheld(source, source_snapshot(source)))
        mounted = [name for name in withheld if not name.endswith(CONFLICT_SUFFIX)]
        for name in withheld:
            mount = f"; dev mounts it read-only at {_APP}/{name}" if name in mounted else ""
            cache.progress(f"note: {name} may hold secrets and stays out of the image{mount}")
        project = PythonProject(source.directory, options.command, boundary)
        files = {file: state for file, state in snapshot.items() if not is_output(file, options.output)}
        image, destinations = await _build_python(project, files, cache, launcher, mounted)
        sources_path = _APP
    elif source.kind is BuildKind.DOCKERFILE:
        dockerfile = parse_dockerfile(source, options, boundary)
        image, destinations = await _build_dockerfile(source, dockerfile, snapshot, options, cache, sandbox)
        return Artifact(source, image, image.config().process, snapshot, destinations, dockerfile.exposed_port())
    elif source.kind is BuildKind.GENERATED:
        image, destinations, sources_path = await _build_generated(source, snapshot, options, cache, sandbox)
    else:
        recipe, directory = load_recipe(source.directory, boundary.read)
        await asyncio.to_thread(check_recipe, recipe, directory, boundary)  # it may have been rewritten meanwhile
        base = await _recipe_base(recipe, directory, cache, boundary)
        await launcher.seek_approval()
        image = await build_image(recipe, directory, cache.content, cache.access, base, launcher)
        copies = tuple((directory / copy.source, copy.to) for copy in recipe.files)
        process = image.config().process
        return Artifact(source, image, process, snapshot, lambda _: None, recipe_port(recipe), recipe_copies=copies)
    databases = await asyncio.to_thread(database_digests, source.directory, snapshot if sources_path else {})
    return Artifact(
        source, image, image.config().process, snapshot, destinations, sources_path=sources_path, databases=databases
    )


async def _recipe_base(recipe: Recipe, directory: Path, cache: BuildCache, boundary: Boundary) -> LocalImage | None:
    if not recipe.base_is_archive:
        return None if recipe.base == SCRATCH else await cache.base_image(recipe.base)
    archive = directory / recipe.base
    with work_directory(cache.root, prefix=WORK_PREFIX) as work:
        copy = Path(work, archive.resolve().name)
        await asyncio.to_thread(boundary.copy, archive, copy)
        if not await asyncio.to_thread(copy.exists):
            raise DevError(f"the recipe's base {archive} is missing or empty")
        return await asyncio.to_thread(load_image, copy, cache.content)


def _roots(sandbox: BuildSandbox | None) -> tuple[Path, ...]:
    return (sandbox.boundary.root, *sandbox.boundary.allowed) if sandbox else ()


async def _granted_network(
    source: Source, dockerfile: Dockerfile, options: BuildOptions, sandbox: BuildSandbox | None
) -> NetworkGrants:
    """Return what a build may reach of this machine, or raise if it asks for the host's network without approval."""
    is_on_host = asks_for_host_network(dockerfile, source.builder_options)
    needs_approval = is_on_host or await asyncio.to_thread(downloads_from_loopback, dockerfile)
    if needs_approval and sandbox and not await sandbox.approver.permits("reach all servers of this machine"):
        remedy = "answer at a terminal, or add --yes"
        message = f"{source.name} is not built, for lack of an approval of the host's network: {remedy}"
        raise sandbox.approver.trust.refusal(message)
    return NetworkGrants(is_on_host, options.build_args)


async def _build_dockerfile(
    source: Source,
    dockerfile: Dockerfile,
    files: Snapshot,
    options: BuildOptions,
    cache: BuildCache,
    sandbox: BuildSandbox | None,
) -> tuple[LocalImage, Destinations]:
    path = _dockerfile_of(source)
    ssh = await granted_ssh(source.secrets.ssh, options.ssh, sandbox)
    network = await _granted_network(source, dockerfile, options, sandbox)
    cache = cache.with_options(source.builder_options)
    if source.pulls_bases:
        await cache.pull_anew([name for name in dockerfile.images() if name not in source.substitutes])
    with work_directory() as keys:
        secrets = replace(source.secrets, ssh=with_copied_keys(ssh, sandbox.boundary, Path(keys)) if sandbox else ssh)
        image = await build_dockerfile(
            dockerfile,
            source.directory,
            cache,
            secrets=secrets,
            roots=_roots(sandbox),
            state=ascii(files),
            network=network,
        )
    if await has_triggers(dockerfile, cache):
        return image, lambda _: None
    workdir = image.config().process.get("WorkingDir") or "/"
    own_name = os.path.relpath(path, source.directory)  # noqa: ASYNC240 - no I/O
    inputs = {*_BUILD_FILES, own_name, f"{own_name}.dockerignore"}

    def destinations(name: str) -> list[str] | None:
        if name in inputs or any(map((source.directory / name).is_relative_to, source.context_folders)):
            return None
        return dockerfile.destinations(name, workdir, source.directory)

    return image, destinations


async def _build_generated(
    source: Source, files: Snapshot, options: BuildOptions, cache: BuildCache, sandbox: BuildSandbox | None
) -> tuple[LocalImage, Destinations, str]:
    generated = await asyncio.to_thread(generated_dockerfile, source, options)
    for note in filter(None, (*generated.notes, generated.substitution)):
        cache.progress(f"note: {note}")
    found = await asyncio.to_thread(credential_files, source.directory, files)
    if names := [name for name in found if f"!{name}" not in generated.ignored]:
        cache.progress(f"warning: the image may get {', '.join(names)}: name files with secrets in .dockerignore")
    dockerfile = Dockerfile(source.directory, {**source.build_args, **options.build_args}, text=generated.text)
    with_logins = await may_use_logins(generated.text, sandbox, cache)
    try:
        image = await build_dockerfile(
            dockerfile,
            source.directory,
            cache,
            generated.ignored,
            with_logins=with_logins,
            roots=_roots(sandbox),
            state=ascii(files),
            network=NetworkGrants(build_args=options.build_args),
        )
    except BuildError as error:
        facts = filter(None, [generated.substitution, "'sextant dev --print-dockerfile' shows the Dockerfile"])
        raise BuildError(f"{error} ({'; '.join(facts)})") from error

    def destinations(name: str) -> list[str] | None:
        if name in _BUILD_FILES:
            return None
        if generated.rebuilt_for:
            return None if generated.rebuilt_for.fullmatch(name) else [f"{APP}/{name}"]
        return dockerfile.destinations(name, APP, source.directory)

    return image, destinations, APP if generated.rebuilt_for else ""


async def _build_python(
    project: PythonProject, files: Snapshot, cache: BuildCache, launcher: Launcher, mounted: Sequence[str] = ()
) -> tuple[LocalImage, Destinations]:
    """Build three layers: this machine's Python, the dependencies, and the sources. The first two are cached."""
    project.require_python()
    if names := credential_files(project.directory, files):
        cache.progress(f"warning: the image gets {', '.join(names)}: name files with secrets in .dockerignore")
    base = await _with_dependencies(await _host_python(cache), project, cache, launcher)
    search_path = [_APP, *([f"{_APP}/src"] if presence.is_dir(project.directory / "src") else []), PACKAGES]
    env: dict[str, str | int] = {"PORT": PORT, "PYTHONUNBUFFERED": 1, "PYTHONPATH": ":".join(search_path)}
    env["PATH"] = f"{PACKAGES}/bin:/usr/local/bin"
    settings = Recipe(command=project.command(), env=env, user=_NOBODY, workdir=_APP)
    settings.ports = (PORT,) if any(word.endswith(str(PORT)) for word in project.command()) else ()
    tree = await asyncio.to_thread(_source_tree, project, files)
    # The runtime would make the folders of mounted files as root, and the application could not write there.
    tree |= {f"{_APP}/{parent}": Entry(owner=_NOBODY) for name in mounted for parent in Path(name).parents[:-1]}
    image = await asyncio.to_thread(extend_image, base, {"sources": tree}, settings)
    inputs = {*BUILD_INPUTS, *project.requirement_files()}
    installed = tuple(f"{path}/" for path in project.local_requirements())

    def destinations(name: str) -> list[str] | None:
        is_installed = name in inputs or f"{name}/".startswith(installed)
        return None if is_installed or project.command() != settings.command else [f"{_APP}/{name}"]

    return image, destinations


def credential_files(directory: Path, files: Snapshot) -> list[str]:
    """Return those of a folder's files that seem to hold secrets."""
    return sorted(str(file.relative_to(directory)) for file in files if holds_credentials(file, directory))


def _source_tree(project: PythonProject, files: Snapshot) -> Tree:
    """Return the image's file tree of the project's sources.

    The container's user owns them, so that edits can be copied into the running container.
    """
    tree = {_APP: Entry(owner=_NOBODY)}
    ignore = DockerIgnore.load(project.directory)
    for file in (file for file in files if not ignore.excludes(file)):
        relative = file.relative_to(project.directory)
        tree |= {f"{_APP}/{parent}": Entry(owner=_NOBODY) for parent in relative.parents[:-1]}
        tree[f"{_APP}/{relative}"] = Entry(link=str(file.readlink())) if file.is_symlink() else Entry.of(file, _NOBODY)
    if project.name:  # for importlib.metadata.version()
        text = f"Metadata-Version: 2.1\nName: {project.name}\nVersion: {project.version}\n"
        distribution = re.sub(r"[^A-Za-z0-9]+", "_", project.name).lower()
        tree[f"{PACKAGES}/{distribution}.dist-info/METADATA"] = Entry(text.encode(), 0o644)
    return opened_by(project.boundary.open, tree)


async def _host_python(cache: BuildCache) -> LocalImage:
    inputs = [Path(sys.executable), Path("/etc/ld.so.cache")]
    roots = hashlib.sha256(b"".join(sorted(await asyncio.to_thread(system_roots, os.environ)))).hexdigest()
    key = f"python {__version__} {sys.version} {sorted(snapshot_of_files(inputs).values())} {roots}"
    async with cache.making(key, "the Python base image"):
        if image := cache.image(key):
            return image
        cache.progress(f"packing this machine's Python {platform.python_version()} as the base image")
        image = await build_image(Recipe(host=FromHost(python=())), Path(), cache.content, cache.access)
        return cache.remember_image(key, image)


async def _with_dependencies(
    base: LocalImage, project: PythonProject, cache: BuildCache, launcher: Launcher
) -> LocalImage:
    texts = project.requirement_files()
    if not any(text.strip() for text in texts.values()):
        return base
    paths = await asyncio.to_thread(check_requirements, texts, project.directory, project.boundary)
    key = " ".join([f"dependencies {base.top.digest} {json.dumps(texts)}", *map(str, paths)])
    if not project.local_requirements() and (image := cache.image(key)):
        return image
    with work_directory(cache.root, prefix=WORK_PREFIX) as name:
        work = Path(name)
        arguments = [f"--requirement={project.requirements_file()}"]
        if "requirements" in texts:
            await asyncio.to_thread(lambda: [(work / file).write_text(text) for file, text in texts.items()])
            arguments = [f"--requirement={work}/requirements", f"--constraint={work}/constraints"]
        command = [*pip_command(), "install", f"--target={work}/site", "--no-input", "--progress-bar=off", *arguments]
        # pip compares with the packages of Sextant's own environment, which are not in the image.
        command.append("--no-warn-conflicts")
        env = {"TMPDIR": name, "PIP_ROOT_USER_ACTION": "ignore", "PIP_USER": "0"}
        title = f"installing the dependencies of {os.path.relpath(project.directory)}"  # noqa: ASYNC240 - no I/O
        await launcher.seek_approval()
        command = await asyncio.to_thread(launcher.pip, command, work, built=paths)
        await run_step(title, command, cache.progress, directory=project.directory, env=env)
        return cache.remember_image(key, await asyncio.to_thread(_add_site, base, work / "site", launcher))


def _add_site(base: LocalImage, site: Path, launcher: Launcher) -> LocalImage:
    launcher.check_output(site, site.parent)
    site.mkdir(exist_ok=True)  # pip makes none for a file of comments
    tree = site_tree(site, _HOST_PYTHON)
    libraries = shared_libraries(tree, launcher, site.parent)
    return extend_image(base, {"dependencies": tree | bytecode_of(tree) | libraries}, Recipe())
