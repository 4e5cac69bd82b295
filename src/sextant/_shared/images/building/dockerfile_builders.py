"""Building a Dockerfile with an existing builder: the local cluster's BuildKit, buildah, Podman or Docker.

BuildKit and buildah are handed every base image and this machine's settings, so they need no configuration of their
own, and BuildKit takes buildah's place wherever it can be had. Podman and Docker use their usual storage and registry
settings, and are handed only the images that the node has. A machine that builds with one of them stays with it.
"""

import asyncio
import contextlib
import functools
import os
import re
import tempfile
import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import orjson

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program, run_program
from sextant._shared.images.building.buildah_dialect import KEEPS_VOLUME_WRITES, BuildahDialect
from sextant._shared.images.building.buildah_network import BuildahNetwork
from sextant._shared.images.building.buildkit.build import BuildKitBuild
from sextant._shared.images.building.cache import BuildCache, link_or_copy
from sextant._shared.images.building.context_copy import copy_sources
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore, find_ignore_file, read_lines
from sextant._shared.images.building.download_relay import DownloadRelay
from sextant._shared.images.building.features import USE_BUILDKIT, unsupported_use
from sextant._shared.images.building.handover import Handover
from sextant._shared.images.building.leftovers import WORK_PREFIX, buildah_command, storage_drivers, storage_has_image
from sextant._shared.images.building.mount_targets import KEEPS_MOUNT_TARGETS, OccupiedTargets, layers_have
from sextant._shared.images.building.network import (
    NO_GRANTS,
    NetworkGrants,
    asks_for_host_network,
    host_network_refusal,
    spelled_downloads,
)
from sextant._shared.images.building.request import IGNORE_FILE, BuildKit, Request, StepError
from sextant._shared.images.building.rlimits import ulimit_options
from sextant._shared.images.building.run_settings import RUN_BUNDLE, machine_settings
from sextant._shared.images.building.runtime import runtime_options
from sextant._shared.images.building.secrets import NO_SECRETS, BuildSecrets, short_path
from sextant._shared.images.building.settings import lost_settings, single_ports
from sextant._shared.images.building.size_limit import remove_build_cache
from sextant._shared.images.building.steps import BuildError, Progress, run_step
from sextant._shared.images.building.tool_settings import MOUNT_POINT
from sextant._shared.images.building.unknown_owners import UNKNOWN_OWNER, with_known_owner
from sextant._shared.images.building.yarn_settings import YARN_FILE
from sextant._shared.images.errors import CodedError, InvalidArgumentError, UnavailableError
from sextant._shared.images.local import LocalImage, load_image
from sextant._shared.images.oci.manifest import (
    OCI_MANIFEST,
    Descriptor,
    Index,
    Manifest,
    load_object,
    parse_config,
    parse_manifest,
    write_index,
)
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.wire.http.proxies import PROXY_VARIABLES

BUILDERS = ("buildah", "podman", "docker")
"""The builders that are programs on the PATH, in the order of preference."""
BUILDKIT = "buildkit"
_ENGINES = ("podman", "docker")
BUILDER_VARIABLE = "SEXTANT_BUILDER"
_KEPT = "note: keeping the image that {} has built, as its inputs are unchanged"
_EPOCH = "1970-01-01T00:00:00Z"
_STORAGE_RACE = re.compile(r"checking if cached image exists|layer not known|image not known")
"""How buildah fails when it comes upon an image that a build beside it is still writing."""
_ENGINE_TRIGGER = re.compile(rb'"OnBuild":\s*\[\s*"|\bONBUILD ')
"""In the output of ``image inspect``. Docker shows the setting, and Podman only the image's history."""
_ATTEMPTS = 3
_NEWER_SYNTAX = re.compile(r"(COPY|ADD|RUN) only supports|invalid mount type|unknown flag: --build-context")
_OLDEST_COMPLETE = (1, 27)
"""Older buildah, such as Ubuntu 22.04's, lacks further build contexts, so Docker is preferred to it."""
_STEP = re.compile(r"(?P<prefix>(?:\[(?P<stage>\d+)/\d+\] )?STEP )(?P<number>\d+)/(?P<total>\d+): (?P<instruction>.*)")


async def find_builder(dockerfile: Dockerfile | None = None, cache: BuildCache | None = None) -> str:
    """Return the builder that ``$SEXTANT_BUILDER`` names, else the first that works here; empty if there is none.

    BuildKit is found only through a ``cache``.
    """
    program, buildkit = await _find_builders(dockerfile, cache)
    return BUILDKIT if isinstance(buildkit, BuildKit) else program


async def _find_builders(dockerfile: Dockerfile | None, cache: BuildCache | None) -> tuple[str, BuildKit | str]:
    """Return the program that could build, if any, and BuildKit if that comes first, or else why it does not."""
    chosen = os.environ.get(BUILDER_VARIABLE, "")
    if chosen and chosen not in (BUILDKIT, *BUILDERS):
        valid = ", ".join((BUILDKIT, *BUILDERS))
        raise InvalidArgumentError(f"{BUILDER_VARIABLE}={chosen} names no builder (valid values: {valid})")
    if chosen in BUILDERS:
        return chosen if find_program(chosen) else "", f"{BUILDER_VARIABLE} is {chosen}"
    program = "" if chosen else await _find_program(dockerfile)
    has_contexts = bool(dockerfile and dockerfile.used_contexts())
    if cache is None or (program in _ENGINES and not has_contexts):
        return program, f"this machine builds with {program}"
    return program, await cache.find_buildkit(not program or has_contexts)


async def _find_program(dockerfile: Dockerfile | None) -> str:
    """Return the first of ``BUILDERS`` that works. Docker comes first if buildah lacks what ``dockerfile`` uses."""
    installed = list(filter(find_program, BUILDERS))
    if {"buildah", "docker"} <= set(installed):
        version = await asyncio.to_thread(_version_of, find_program("buildah"))
        needs_docker = dockerfile and unsupported_use(dockerfile, version)
        if needs_docker or (version and version < _OLDEST_COMPLETE):  # a Podman beside it has the same code
            installed = ["docker", "buildah"]
    for name in installed:
        if name != "docker" or await _has_foreign_engine():
            return name
    return ""


async def _has_foreign_engine() -> bool:
    """Whether Docker's client reaches an engine other than Sextant's own, which is no further builder."""
    outcome = await run_program(find_program("docker"), "version")
    return outcome.code == 0 and b"Server: Sextant" not in getattr(outcome, "out", b"")


async def build_dockerfile(
    dockerfile: Dockerfile,
    context: Path,
    cache: BuildCache,
    ignored: Sequence[str] | None = None,
    *,
    with_logins: bool = False,
    secrets: BuildSecrets = NO_SECRETS,
    roots: Sequence[Path] = (),
    state: str = "",
    network: NetworkGrants = NO_GRANTS,
) -> LocalImage:
    """Build a Dockerfile for the host's platform and store the image in the cache.

    The caller holds the cache's lock. ``ignored`` are rules to use in place of the context's ignore file.
    ``with_logins`` lets ``RUN`` use this machine's logins for its package mirrors. ``roots`` are the folders of
    an untrusted project. A container may replace a context below one with a link, so buildah gets a copy of that,
    and the other builders a copy of any. ``state`` is a text that changes with the context's files. With one, the
    last image is kept if nothing but the builder has changed. ``network`` says what steps may reach of this machine.
    """
    dockerfile.require_contexts()
    if asks_for_host_network(dockerfile, cache.builder_options) and not network.has_host:
        raise host_network_refusal(str(dockerfile.path))
    program, buildkit = await _find_builders(dockerfile, cache)
    if isinstance(buildkit, str):
        _require_program(dockerfile, program, buildkit)
    context = await asyncio.to_thread(context.resolve)
    if roots and not any(map(context.is_relative_to, roots)):
        raise InvalidArgumentError(f"the build context leads to {context}, outside the project")
    with work_directory(cache.root, prefix=WORK_PREFIX) as name:
        work = Path(name)
        # Every builder looks for the ignore file beside the Dockerfile that it is given.
        if ignored is None and (ignore_file := find_ignore_file(context, dockerfile.path)):
            ignored = read_lines(ignore_file)
        if ignored is not None:
            (work / IGNORE_FILE).write_text("\n".join(ignored), encoding="utf-8", errors="surrogateescape")
        request = Request(dockerfile, context, work, secrets, roots, with_logins, network)
        if isinstance(buildkit, BuildKit) or program == "buildah":
            return await _build_on_own_bases(request, program, buildkit, cache, state)
        return await _build_with_engine(
            find_program(program), dockerfile, context, cache, work, secrets, needs_copy=bool(roots)
        )


def _require_program(dockerfile: Dockerfile, program: str, no_buildkit: str) -> None:
    """Raise unless ``program`` can build a Dockerfile. ``no_buildkit`` says why BuildKit does not."""
    chosen = os.environ.get(BUILDER_VARIABLE, "")
    if contexts := dockerfile.used_contexts():
        raise InvalidArgumentError(
            f"{dockerfile.path} uses the additional context {next(iter(contexts))}, which needs BuildKit: "
            f"{no_buildkit}; or move its files into the build context"
        )
    if chosen == BUILDKIT:
        raise UnavailableError(f"{dockerfile.path} cannot be built with {BUILDER_VARIABLE}={chosen}: {no_buildkit}")
    if not program:
        raise UnavailableError(
            f"{dockerfile.path} needs {chosen or 'buildah, Podman or a running Docker'}: "
            f"install one, as with '{install_hint('buildah')}' or 'sextant up --install'"
        )


async def _build_on_own_bases(
    request: Request, program: str, buildkit: BuildKit | str, cache: BuildCache, state: str
) -> LocalImage:
    """Build with BuildKit if it is given and does all that buildah would, else with buildah."""
    dockerfile = request.dockerfile
    bases = {name: await _base_image(name, dockerfile, cache) for name in dockerfile.images()}
    handover = Handover(request, bases, cache, state)
    may_keep = bool(state) and cache.reuses_steps and "--no-cache" not in cache.builder_options
    has_buildah = program == "buildah" and not dockerfile.used_contexts()
    if isinstance(buildkit, BuildKit):
        if may_keep and handover.may_be_buildahs and (image := await _Buildah.find_cached(request, bases, cache)):
            cache.progress(_KEPT.format("buildah"))
            return image
        build = await asyncio.to_thread(BuildKitBuild, buildkit, request, bases, cache)
        if image := await _try_buildkit(build, cache.progress, may_leave=has_buildah):
            handover.note(image, is_buildkits=True)
            return image
    if may_keep and (image := handover.unchanged_of_buildkit()):
        cache.progress(_KEPT.format("BuildKit"))
        return image
    image = await _Buildah(request, cache, bases).build()
    handover.note(image, is_buildkits=False)
    return image


async def _try_buildkit(build: BuildKitBuild, progress: Progress, *, may_leave: bool) -> LocalImage | None:
    """Return BuildKit's image, or None if it ``may_leave`` the build to buildah, and has a reason to."""
    obstacle = build.obstacle()
    if obstacle and may_leave:
        progress(f"note: building with buildah: {obstacle}")
        return None
    if obstacle:
        progress(f"warning: {obstacle}")
    try:
        return await build.run()
    except StepError as error:
        obstacle = build.obstacle_behind(error)
        if obstacle and may_leave:
            progress(f"note: building with buildah: {obstacle}")
            return None
        raise


async def _base_image(name: str, dockerfile: Dockerfile, cache: BuildCache) -> LocalImage:
    try:
        return await cache.base_image(dockerfile.substitutes.get(name, name))
    except CodedError as error:
        remedy = "where no registry can be reached, load it with 'sextant image load'"
        remedy = remedy if isinstance(error, UnavailableError) else "'sextant image load' supplies a local one"
        raise BuildError(f"{dockerfile.path} needs the image {name}: {error}; {remedy}") from error


async def has_triggers(dockerfile: Dockerfile, cache: BuildCache) -> bool:
    """Whether a Dockerfile that was just built may have read its context in an ``ONBUILD``, its own or a base's."""
    triggers = dockerfile.own_triggers()
    builder = await find_builder(dockerfile)
    has_own_store = builder in _ENGINES and not dockerfile.used_contexts()
    for name in (dockerfile.substitutes.get(name, name) for name in dockerfile.images()):
        if image := cache.node_image(name) if has_own_store else await cache.base_image(name):
            triggers += image.config().process.get("OnBuild") or ()
        else:
            found = await run_program(find_program(builder), "image", "inspect", name)
            if _ENGINE_TRIGGER.search(found.out):
                return True
    return any(re.search(r"(?i)\b(COPY|ADD) |--mount", trigger) for trigger in triggers)


async def clear_cache(cache: BuildCache) -> None:
    """Delete the cache, which the caller has locked."""
    await remove_build_cache(cache.root)


def _build_arguments(dockerfile: Dockerfile) -> list[str]:
    return [f"--build-arg={name}={value}" for name, value in dockerfile.build_args.items()]


@functools.cache
def _version_of(buildah: str) -> tuple[int, ...]:
    """Return buildah's major and minor version."""
    version = run_blocking(buildah, "--version", start_new_session=True).stdout
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:2])


class _StepNumbering:
    """Numbers buildah's steps as the user's Dockerfile has them. ``added`` lists each stage's further instructions."""

    def __init__(self, added: list[list[str]]) -> None:
        self._added = dict(enumerate(added, 1))
        self._hidden: dict[int, list[str]] = {}
        self._is_hidden = False
        self.position = (1, 0)
        """The stage that is being built, and how many steps follow the present one in it."""

    def renumber(self, line: str) -> str:
        """Return a line of buildah's output as it is to be shown, or "" for an added step."""
        if not (step := _STEP.fullmatch(line)):
            return "" if self._is_hidden and line.startswith("--> Using cache") else line
        stage, instruction = int(step["stage"] or 1), step["instruction"]
        self.position = (stage, int(step["total"]) - int(step["number"]))
        added, hidden = self._added.get(stage, []), self._hidden.setdefault(stage, [])
        self._is_hidden = hidden.count(instruction) < added.count(instruction)
        if self._is_hidden:
            hidden.append(instruction)
            return ""
        return f"{step['prefix']}{int(step['number']) - len(hidden)}/{int(step['total']) - len(added)}: {instruction}"


class _Buildah:
    def __init__(
        self, request: Request, cache: BuildCache, images: Mapping[str, LocalImage], *, may_unpack: bool = True
    ) -> None:
        self._request = request
        self._cache, self._with_logins, self._secrets = cache, request.with_logins, request.secrets
        self._images = images
        self._may_unpack = may_unpack
        self._diff_ids: dict[str, Sequence[str]] = {}
        self._bases: dict[str, JSONObject] = {}
        self._home = home = cache.root / "buildah"
        self._temporary = home / "tmp" / request.cache_namespace
        """buildah keeps the cache mounts there, so each project has its own."""
        self._temporary.mkdir(parents=True, exist_ok=True)
        self._command = buildah_command(cache.root)
        self._env = {"TMPDIR": str(self._temporary)}
        self._env["DOCKER_CONFIG"] = ""  # buildah pulls nothing, but fails if that folder has no config.json

    @classmethod
    async def find_cached(
        cls, request: Request, bases: Mapping[str, LocalImage], cache: BuildCache
    ) -> LocalImage | None:
        """Return the image of an earlier build with the same inputs, if there is one. No ``RUN`` can start."""
        has_storage = find_program("buildah") and storage_drivers(cache.root / "buildah/storage")
        if not has_storage or request.dockerfile.used_contexts():
            return None
        known = set(cache.content.digests())
        silent = cache.reporting_to(lambda _line: None)
        silent.buildah_options = [f"--runtime={find_program('false')}"]
        try:
            image = await cls(request, silent, bases, may_unpack=False).build()
        except BuildError, InvalidArgumentError:  # a step is not cached, or is not for buildah
            return None
        return image if image.top.digest in known else None

    async def _prefer_overlay(self) -> None:
        """Select buildah's overlay driver for a new storage if possible.

        Without root, older buildah defaults to the vfs driver, which copies the whole image for every step.
        """
        storage, option = self._home / "storage", "--storage-driver=overlay"
        if os.geteuid() == 0 or "STORAGE_DRIVER" in os.environ or storage_drivers(storage):
            return
        if not (await run_program(*self._command, option, "images", own_group=True)).code:
            self._command.append(option)
        else:  # this kernel or file system has no overlay mounts for users; the attempt's files would suggest it has
            await asyncio.to_thread(remove_tree, storage, ignore_errors=True)
            self._command.append("--storage-driver=vfs")

    async def _create_storage(self) -> None:
        """Let buildah choose the driver of a new storage, so that later commands can name it."""
        if not storage_drivers(self._home / "storage"):
            await run_step("creating buildah's storage", [*self._command, "images"], env=self._env)
            self._command = buildah_command(self._cache.root)

    async def build(self) -> LocalImage:
        dockerfile, work = self._request.dockerfile, self._request.work
        if lack := unsupported_use(dockerfile, await asyncio.to_thread(_version_of, self._command[0])):
            raise BuildError(f"{lack}: rewrite that line, get a newer buildah, or {USE_BUILDKIT}")
        async with self._cache.making("storage", "buildah's storage"):
            self._command = buildah_command(self._cache.root)  # a build beside this one may have created the storage
            await self._prefer_overlay()
            await self._create_storage()
        image_ids = {name: await self._import(name, work) for name in dockerfile.images()}
        dockerfile = dockerfile.with_triggers({name: _first_steps(base) for name, base in self._bases.items()})
        relay = DownloadRelay(
            spelled_downloads(self._request.dockerfile), self._cache.access.clock, self._cache.progress
        )
        async with relay.serving():
            while True:
                with work_directory(work) as attempt:
                    if image := await self._attempt(dockerfile, Path(attempt), image_ids, relay):
                        return image

    async def _attempt(
        self, dockerfile: Dockerfile, work: Path, image_ids: dict[str, str], relay: DownloadRelay
    ) -> LocalImage | None:
        """Build once. Return None if buildah has deleted the target of a mount, which the next attempt keeps."""
        context, network = self._request.context, BuildahNetwork(self._request, self._cache, work)
        ignore = DockerIgnore.load(context, ignore_file := work.parent / IGNORE_FILE)
        targets = OccupiedTargets(self._home / "storage", dockerfile)
        version = await asyncio.to_thread(_version_of, self._command[0])
        dialect = await asyncio.to_thread(
            BuildahDialect,
            dockerfile,
            context,
            ignore,
            work,
            self._bases,
            version,
            image_ids=image_ids,
            secrets=self._secrets,
            base_has=self._base_has,
            needs_copy=self._request.is_below_a_root,
            is_occupied=targets.has,
            host_step_flags=network.host_step_flags,
            relayed=relay.relayed,
        )
        for warning in sorted(dialect.warnings):
            self._cache.progress(f"warning: {warning}")
        variables, options = await asyncio.to_thread(self._machine_settings, dockerfile, context, ignore, work)
        is_joined = len(variables) > 1 and version >= (1, 28)  # older ones allow one name in an ARG
        text = dialect.dockerfile.for_buildah(image_ids, variables, is_joined=is_joined)
        (work / "Dockerfile").write_text(text, errors="surrogateescape")
        # Docker's format keeps SHELL and HEALTHCHECK.
        options += ["--layers", "--force-rm", "--format=docker", "--pull=never", *dialect.options]
        options += [] if self._cache.reuses_steps else ["--no-cache"]
        options += await ulimit_options(self._command[0])
        caches = self._temporary / "cache-files" if dialect.shows_lock_files else None
        isolation = await asyncio.to_thread(network.write_settings) if dockerfile.may_run() else None
        options += runtime_options(work, caches, isolation)
        options += [*await asyncio.to_thread(network.builder_options), *self._cache.buildah_options]
        options += [f"--ignorefile={ignore_file}"] if presence.exists(ignore_file) else []
        options += [f"--file={work}/Dockerfile", *_build_arguments(dockerfile)]
        may_delete = version < KEEPS_MOUNT_TARGETS and "--mount=" in text
        options += [] if may_delete else [f"--iidfile={work}/id"]
        options += self._secrets.options(work)
        adapted = dialect.dockerfile
        added = [adapted.added_arguments(stage, variables, is_joined=is_joined) for stage in adapted.stages]
        for stage, lines in zip(adapted.stages, added, strict=True):
            lines.extend(str(step) for step in stage.instructions if not step.line)  # the corrected variables

        def as_written(line: str) -> str:
            for name, image_id in image_ids.items():
                line = line.replace(image_id, name)
            return dialect.as_written(line)

        command = [*self._command, "build", *options, str(dialect.context)]
        with short_path(self._temporary) if self._secrets.ssh else contextlib.nullcontext(self._temporary) as tmp:
            self._env["TMPDIR"] = str(tmp)
            try:
                await self._run_until_built(f"building {dockerfile.path}", command, work, added, as_written, targets)
            except BuildError:
                network.raise_problem()
                if may_delete and await self._has_deleted(targets, adapted):
                    return None
                raise
            if may_delete and await self._has_deleted(targets, adapted):
                return None
            image_id = targets.last_image if may_delete else (work / "id").read_text().strip()
            settings = await self._docker_settings(image_id, dockerfile)
            return await self._export(image_id, work / "export", settings, dialect)

    async def _has_deleted(self, targets: OccupiedTargets, built: Dockerfile) -> bool:
        deleted = await asyncio.to_thread(targets.find_deleted, built)
        if deleted:
            self._cache.progress(f"note: building again, as this buildah has deleted {deleted[0]} after a mount")
        return bool(deleted)

    def _base_has(self, image: str, path: str) -> bool:
        return layers_have(self._home / "storage", self._diff_ids.get(image, ()), path)

    async def _run_until_built(
        self,
        title: str,
        command: list[str],
        work: Path,
        added: list[list[str]],
        as_written: Callable[[str], str],
        targets: OccupiedTargets,
    ) -> None:
        """Run ``buildah build``, and again after a failure that BuildKit would not have had."""

        def show(line: str) -> None:
            line = targets.follow(line)
            if (line := steps.renumber(as_written(line))) and not UNKNOWN_OWNER.search(line):
                self._cache.progress(line)

        attempt, file = 1, work / "Dockerfile"
        while True:
            steps = _StepNumbering(added)
            try:
                if await self._run_build(title, command, show, may_retry=attempt < _ATTEMPTS):
                    return
                attempt += 1
            except BuildError as error:
                failure, text = UNKNOWN_OWNER.search(str(error)), file.read_text(errors="surrogateescape")
                if not failure or (corrected := with_known_owner(text, failure, *steps.position)) == text:
                    raise BuildError(as_written(str(error))) from error
                file.write_text(corrected, errors="surrogateescape")
                kind = "user" if failure["kind"] == "uid" else "group"
                self._cache.progress(f"warning: --chown ignores the {kind} {failure[kind]}, which the image lacks")

    async def _docker_settings(self, image_id: str, dockerfile: Dockerfile) -> JSONObject:
        """Return the settings of the built image that its export would lose."""
        own: JSONObject = {}
        if any(
            step.keyword in ("HEALTHCHECK", "ONBUILD") for stage in dockerfile.stages for step in stage.instructions
        ):
            command = [*self._command, "inspect", "--type=image", image_id]
            inspected = await run_program(*command, env=self._env, own_group=True)
            if inspected.code:
                raise BuildError(f"buildah inspect failed: {inspected.err.decode(errors='replace').strip()}")
            own = orjson.loads(inspected.out)["Docker"]["config"]
        return lost_settings(dockerfile, self._bases.get(dockerfile.base_image(), {}), own)

    async def _run_build(self, title: str, command: list[str], show: Progress, *, may_retry: bool) -> bool:
        """Run ``buildah build``. Return False if it failed only because of a build beside it."""
        try:
            await run_step(title, command, show, env=self._env)
        except (BuildError, asyncio.CancelledError) as error:
            # When buildah is stopped just as a RUN instruction starts, it leaves that container running. Other builds
            # may have containers too, so this directory asks the last one that ends to clean up.
            tempfile.mkdtemp(dir=self._cache.root, prefix=WORK_PREFIX)
            if may_retry and _STORAGE_RACE.search(str(error)):
                return False
            if _NEWER_SYNTAX.search(str(error)):
                remedy = f"this buildah is too old for that flag: drop it, or {USE_BUILDKIT}"
                raise BuildError(f"{error}; {remedy}") from error
            raise
        return True

    def _machine_settings(
        self, dockerfile: Dockerfile, context: Path, ignore: DockerIgnore, work: Path
    ) -> tuple[dict[str, str], list[str]]:
        """Return the variables and volumes that give ``RUN``, but not the image, this machine's CAs and registries."""
        settings, bundle = machine_settings(dockerfile, context, ignore, with_logins=self._with_logins)
        variables, volumes = settings.variables, []
        if settings.files:
            settings.write(work / "settings")
            volumes.append(f"--volume={work}/settings:{MOUNT_POINT}:ro")
        if YARN_FILE in settings.files:
            volumes.append(f"--volume={work}/settings/{YARN_FILE}:/{YARN_FILE}:ro")
        if bundle:
            volumes.append(f"--volume={bundle}:{RUN_BUNDLE}:ro")
        return variables, volumes

    async def _import(self, name: str, work: Path) -> str:
        """Put a base image into buildah's storage unless it is there, and return its id."""
        image = self._images[name]
        self._cache.remember_layers(image)
        version = await asyncio.to_thread(_version_of, self._command[0])
        manifest = _as_base(image, hides_volumes=version < KEEPS_VOLUME_WRITES)
        marker = self._home / "storage" / f"imported-{_hex(manifest.config)}"  # saves asking buildah at every build
        async with self._cache.making(marker.name, name):
            if not marker.exists() or not storage_has_image(marker.parent, _hex(manifest.config)):
                if not self._may_unpack:
                    raise BuildError(f"buildah has never built on {name}")
                self._cache.progress(f"unpacking {name}")
                await self._unpack(image, manifest, work)
                marker.touch()
        self._bases[name] = image.config().process
        self._diff_ids[name] = image.config().diff_ids
        return _hex(manifest.config)

    async def _unpack(self, image: LocalImage, manifest: Manifest, work: Path) -> None:
        layout = work / f"base-{_hex(manifest.config)}"  # buildah names the image after this directory
        blobs = _create_layout(layout)
        for blob in (manifest.config, *manifest.layers):
            link_or_copy(image.content.path(blob.digest), blobs / _hex(blob))
        data = manifest.as_oci()
        top = Descriptor.of(OCI_MANIFEST, data)
        (blobs / _hex(top)).write_bytes(data)
        (layout / "index.json").write_bytes(write_index([top]))
        await run_step("buildah pull", [*self._command, "pull", f"oci:{layout.name}"], directory=work, env=self._env)

    async def _export(self, image_id: str, layout: Path, settings: JSONObject, dialect: BuildahDialect) -> LocalImage:
        """Move the image into the cache, compressing only the layers that are new.

        buildah skips a layer if the destination has a blob named by its diff id, so an empty file stands in for each
        known layer, and the manifest is written anew with the real blobs.
        """
        blobs, known, content = _create_layout(layout), dict(self._cache.layers()), self._cache.content
        for diff_id in known:
            (blobs / diff_id.removeprefix("sha256:")).touch()
        command = [*self._command, "push", "--quiet", "--format=oci", image_id, "oci:."]
        await run_step("buildah push", command, directory=layout, env=self._env)
        index = parse_manifest((layout / "index.json").read_bytes())
        assert isinstance(index, Index)
        manifest = parse_manifest((blobs / _hex(index.manifests[0])).read_bytes())
        assert isinstance(manifest, Manifest)
        config = (blobs / _hex(manifest.config)).read_bytes()
        exposed = (load_object(config, "image config").get("config") or {}).get("ExposedPorts") or {}
        if (ports := single_ports([*exposed, *sorted(dialect.ports)])) != exposed:
            settings = settings | {"ExposedPorts": ports}
        if settings or dialect.volumes or not manifest.layers:
            config = _completed(config, settings, dialect.volumes)
        content.put(config)
        layers = []
        for diff_id, layer in zip(parse_config(config, len(manifest.layers)).diff_ids, manifest.layers, strict=True):
            if diff_id not in known:
                link_or_copy(blobs / _hex(layer), content.path(layer.digest))
            layers.append(known.get(diff_id, layer))
        data = Manifest(OCI_MANIFEST, Descriptor.of(manifest.config.media_type, config), tuple(layers)).as_oci()
        content.put(data)
        image = LocalImage(content, Descriptor.of(OCI_MANIFEST, data))
        self._cache.remember_layers(image)
        return image


def _first_steps(base: JSONObject) -> list[str]:
    """Return the instructions that stand for a base image's ``Shell`` and ``OnBuild``, which buildah is not given."""
    shell = [f"SHELL {orjson.dumps(base['Shell']).decode()}"] if base.get("Shell") else []
    return [*shell, *(base.get("OnBuild") or ())]


def _completed(config: bytes, settings: JSONObject, volumes: Collection[str]) -> bytes:
    """Return an image's config with what buildah drops, or was not told."""
    document = load_object(config, "image config")
    document["rootfs"]["diff_ids"] = document["rootfs"].get("diff_ids") or []  # null for an image without layers
    process = document.setdefault("config", {})
    process |= settings
    if volumes:
        process["Volumes"] = {path: {} for path in sorted({*volumes, *(process.get("Volumes") or ())})}
    return orjson.dumps(document)


def _as_base(image: LocalImage, *, hides_volumes: bool) -> Manifest:
    """Return the image's manifest, with a date on each history entry: without one buildah's cache never matches.

    That cache compares a base's history and layers, but not its settings. So a history without real dates names those.
    """
    manifest = image.manifest(host_platform())
    config = load_object(image.content.read(manifest.config.digest), "image config")
    history = config.get("history") or [{} for _ in manifest.layers]
    if is_undated := bool(history) and history[-1].get("created", _EPOCH) <= _EPOCH:
        history[-1]["comment"] = f"of {manifest.config.digest}"
    process = config.get("config") or {}
    keys = ("OnBuild", "Volumes") if hides_volumes else ("OnBuild",)  # triggers are put into the Dockerfile
    hidden = [process.pop(key) for key in keys if process.get(key)]
    if not (hidden or is_undated) and all("created" in entry for entry in history):
        return manifest
    data = orjson.dumps(config | {"history": [{"created": _EPOCH, **entry} for entry in history]})
    image.content.put(data)
    return replace(manifest, config=Descriptor.of(manifest.config.media_type, data))


def _create_layout(directory: Path) -> Path:
    """Start an OCI layout and return the directory of its blobs."""
    blobs = directory / "blobs/sha256"
    blobs.mkdir(parents=True)
    (directory / "oci-layout").write_text('{"imageLayoutVersion":"1.0.0"}')
    return blobs


def _hex(blob: Descriptor) -> str:
    return blob.digest.removeprefix("sha256:")


async def _pull_into_podman(podman: str, image: str, progress: Progress) -> None:
    """Fetch an image from Docker Hub if Podman lacks it, and its settings do not resolve the short name."""
    full_name = str(parse_reference(image))
    if full_name.startswith(image) or not (await run_program(podman, "image", "inspect", image)).code:
        return
    progress(f"pulling {image}")
    if (await run_program(podman, "pull", image)).code:
        await run_step(f"pulling {full_name}", [podman, "pull", full_name])


async def _engine_sources(program: str, dockerfile: Dockerfile, progress: Progress) -> set[str]:
    """Return what Podman or Docker reads of the context: all of it, if there may be an ``ONBUILD``."""
    for name in (dockerfile.substitutes.get(name, name) for name in dockerfile.images()):
        inspect = (program, "image", "inspect", name)
        found = await run_program(*inspect)
        if found.code:
            progress(f"pulling {name}")
            await run_program(program, "pull", name)  # the build reports a failure
            found = await run_program(*inspect)
        if found.code or _ENGINE_TRIGGER.search(found.out):
            return {"."}
    return {"."} if dockerfile.own_triggers() else dockerfile.context_sources()


async def _build_with_engine(
    program: str,
    dockerfile: Dockerfile,
    context: Path,
    cache: BuildCache,
    work: Path,
    secrets: BuildSecrets,
    *,
    needs_copy: bool,
) -> LocalImage:
    name, archive = Path(program).name, work / "image.tar"
    for base in dockerfile.images():
        image = cache.node_image(base)
        if image and (cache.renews_bases or (await run_program(program, "image", "inspect", base)).code):
            cache.progress(f"loading {base} into {name}")
            await asyncio.to_thread(image.save, archive, str(parse_reference(base)))
            await run_step(f"{name} load", [program, "load", f"--input={archive}"])
            archive.unlink()
        elif name == "podman" and not image and base not in dockerfile.substitutes:
            await _pull_into_podman(program, base, cache.progress)
    # One tag for each kind of build: the next build moves it, and the engine keeps the layers as its cache.
    identity = repr([context, dockerfile.path, dockerfile.target, dockerfile.build_args])
    tag = f"localhost/sextant-build:{uuid.uuid5(uuid.NAMESPACE_URL, identity).hex}"
    (work / "Dockerfile").write_text(dockerfile.text, errors="surrogateescape")
    options = [f"--file={work}/Dockerfile", f"--tag={tag}", "--force-rm", *_build_arguments(dockerfile)]
    options += [f"--target={dockerfile.target}"] if dockerfile.target else []
    options += [] if cache.reuses_steps else ["--no-cache"]
    options += cache.builder_options
    options += await ulimit_options(program) if name == "podman" else []  # Docker's daemon has limits of its own
    options += ["--format=docker"] if name == "podman" else []  # which keeps SHELL and HEALTHCHECK
    options += secrets.options(work)
    # Unlike buildah, Docker passes proxies on only when told. Without a value, no password is in the command line.
    proxies = (spelling for name in (*PROXY_VARIABLES, "NO_PROXY") for spelling in (name, name.lower()))
    options[:0] = [f"--build-arg={variable}" for variable in proxies if os.environ.get(variable)]
    options += [f"--build-context={base}=docker-image://{other}" for base, other in dockerfile.substitutes.items()]
    if needs_copy:
        sources = await _engine_sources(program, dockerfile, cache.progress)
        ignore = DockerIgnore.load(context, work / IGNORE_FILE)
        await asyncio.to_thread(copy_sources, context, sources, work / "context", ignore)
        context = work / "context"
    await run_step(f"building {dockerfile.path}", [program, "build", *options, str(context)], cache.progress)
    await run_step(f"{name} save", [program, "save", f"--output={archive}", tag])
    return await asyncio.to_thread(load_image, archive, cache.content)
