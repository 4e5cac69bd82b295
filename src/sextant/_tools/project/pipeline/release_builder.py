"""Builds the images of a release and delivers them to the target cluster."""

import asyncio
import contextlib
import os
import re
import uuid
from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import takewhile
from pathlib import Path

from sextant._cluster.supervision import preflight
from sextant._shared.images.building.builder import extend_image
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.images.building.dockerfile_builders import find_builder
from sextant._shared.images.building.recipe import Recipe
from sextant._shared.images.building.request import StepError
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.local import LocalImage
from sextant._tools.project.builds.building import (
    Artifact,
    BuildOptions,
    build_artifact,
    input_snapshot,
    parse_dockerfile,
    seek_approvals,
)
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.python_fallback import PythonFallback
from sextant._tools.project.builds.release import Release
from sextant._tools.project.builds.toolbox import find_busybox
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.copy_back import database_digests
from sextant._tools.project.copy_back.ignored import ignored_layer, ignored_snapshot
from sextant._tools.project.deploying.excerpts import excerpt
from sextant._tools.project.deploying.target import Target, explain_full_disk
from sextant._tools.project.errors import DevError, ending_with
from sextant._tools.project.sources.env_samples import uncopied_sample
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.watching import Snapshot
from sextant._tools.project.sync.supervisor import add_supervisor
from sextant._tools.project.trust.sandbox import BuildSandbox

_PARALLEL_BUILDS = min((os.cpu_count() or 1) + 1, 6)
"""One more than there are processors, since a build also waits for downloads."""
_KEPT_LINES = 400
_REPEATED_LINES = 8
_STEP = re.compile(r"(\[\d+/\d+\] )?STEP \d+")
_BOILERPLATE = re.compile(
    r"\[(INFO|ERROR)\][ -]*$|\[INFO\] (Total time|Finished at)|\[notice\]|npm notice|Error: building at STEP"
    r"|\[ERROR\] (To see the full|Re-run Maven|For more information|\[Help|After correcting)"
    r"|> (Run with|Get more help)|\* Try:|npm (error|ERR!) *($|A complete log)"
)
"""What build tools print after any failure."""


class ReleaseBuilder:
    """Builds the sources of one project, and reuses the images of those that did not change."""

    def __init__(
        self,
        options: DevOptions,
        target: Target,
        cache: BuildCache,
        updates: UpdateRecorder | None = None,
        *,
        adds_ignored_data: bool = False,
    ) -> None:
        self._adds_ignored_data = adds_ignored_data
        self.options, self.target, self.progress = options, target, cache.progress
        self._cache = cache
        self._updates = updates
        self._may_install = options.may_install
        """Whether a builder may yet be installed. That is tried once in a run."""
        self._busybox: asyncio.Task[Path | None] | None = None
        self._supervised: set[str] = set()
        self._prepared: dict[str, Artifact] = {}
        self._slots, self._delivery = asyncio.Semaphore(_PARALLEL_BUILDS), asyncio.Lock()
        self._turns: defaultdict[object, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._fallback = PythonFallback(options.build, cache)
        root = target.layout.root
        pip_cache = cache.root / "pip" / uuid.uuid5(uuid.NAMESPACE_URL, str(options.directory)).hex
        self._sandbox = BuildSandbox(
            options.boundary,
            root,
            self.progress,
            is_required=options.trust.is_strict,
            pip_cache=pip_cache,
            trust=options.trust,
        )

    async def build(self, release: Release, last: Release | None, stale: Collection[str]) -> None:
        """Fill in the artifacts of ``release``, with those of ``last`` for the sources not named in ``stale``.

        Independent images are built at the same time, and the first failure ends the others. A Python source whose
        image cannot be had changes its kind in ``release.project``, if this machine's Python may run it.
        """
        await self._install_builder(release.project.sources)
        with explain_full_disk(self.target.layout):
            release.project = await self._fallback.apply(release.project)
        sources = release.project.sources
        artifacts = {}
        self._supervised = {one.name for one in sources if release.project.is_supervised(one, self.options)}
        groups: dict[object, list[Source]] = {}
        for source in sources:
            previous = last.artifacts.get(source.name) if last and source.name not in stale else None
            if last and previous and previous.source == source:
                artifacts[source.name], release.build_ids[source.name] = previous, last.build_ids[source.name]
            else:
                inputs = await asyncio.to_thread(_build_inputs, source, self.options.build)
                groups.setdefault(inputs, []).append(source)
                release.build_ids[source.name] = uuid.uuid4().hex[:8]
        artifacts |= await self._build_all(release, list(groups.values()))
        release.artifacts |= {source.name: artifacts[source.name] for source in sources}

    async def _install_builder(self, sources: Iterable[Source]) -> None:
        """Install a builder, after asking, if a source needs one and there is none."""
        needs_builder = any(one.kind in (BuildKind.DOCKERFILE, BuildKind.GENERATED) for one in sources)
        if needs_builder and self._may_install:
            if not await find_builder() and not await find_builder(cache=self._cache):
                preflight.require_consent_to_install(preflight.BUILD_PROGRAMS, yes=self.options.trust.approves_all)
                await asyncio.to_thread(preflight.install_programs, preflight.BUILD_PROGRAMS)
            self._may_install = False

    async def _build_all(self, release: Release, groups: list[list[Source]]) -> dict[str, Artifact]:
        """Build one image for each group, all at the same time. Return the artifacts by their sources' names."""
        if self.options.trust.confirm and len(groups) > 1:  # another build's output would bury a question
            for group in groups:
                await seek_approvals(group[0], self.options.build, self._sandbox, self._cache)

        async def build_group(group: list[Source]) -> list[Artifact]:
            with ending_with(release.project.explain_unasked(group[0])):
                return await self._build(group, is_alone=len(groups) == 1)

        try:
            async with asyncio.TaskGroup() as tasks:
                builds = [tasks.create_task(build_group(group)) for group in groups]
        except ExceptionGroup as failures:
            first = failures.exceptions[0]
            raise first from first.__cause__
        return {artifact.source.name: artifact for build in builds for artifact in build.result()}

    async def prepare(self, source: Source) -> Artifact:
        """Build a source without delivering it. The next release takes this image, unless the files have changed."""
        async with self._recorded([source]):
            artifact = self._prepared[source.name] = await self._build_image([source], is_alone=True)
        return artifact

    def ignored_data(self, artifact: Artifact) -> Snapshot:
        """Return the ``ignored_data`` that a new build of an artifact's source would get."""
        return ignored_snapshot(artifact.source.directory) if self._adds_ignored_data and artifact.sources_path else {}

    def _is_current(self, artifact: Artifact) -> bool:
        """Whether a prepared image is still in the cache, and its files are unchanged."""
        image = artifact.image
        if not image.content.has(image.top.digest):
            return False
        has_same_inputs = artifact.snapshot == input_snapshot(artifact.source)
        return has_same_inputs and artifact.ignored_data == self.ignored_data(artifact)

    def _with_ignored_data(self, artifact: Artifact) -> Artifact:
        if not (files := self.ignored_data(artifact)):
            return artifact
        directory = artifact.source.directory
        owner = int(artifact.process["User"].partition(":")[0])
        layer = ignored_layer(directory, files, artifact.sources_path, owner)
        image = extend_image(artifact.image, {"ignored data": layer}, Recipe())
        databases = artifact.databases | database_digests(directory, files)
        return replace(artifact, image=image, databases=databases, ignored_data=files)

    def _recorded(self, sources: list[Source]) -> contextlib.AbstractAsyncContextManager[None]:
        return self._updates.building(sources) if self._updates else contextlib.nullcontext()

    async def _build(self, sources: list[Source], *, is_alone: bool) -> list[Artifact]:
        """Build the one image of ``sources``, and deliver it under the name of each.

        The cache stays locked in between, or a prune would delete the image.
        """
        with explain_full_disk(self.target.layout):
            async with self._cache.locked(is_shared=True):
                built = self._prepared.pop(sources[0].name, None)
                if not built or built.source != sources[0] or not await asyncio.to_thread(self._is_current, built):
                    async with self._recorded(sources):
                        built = await self._build_image(sources, is_alone=is_alone)
                async with self._delivery:  # in turns, so that shared layers are sent once
                    await self._deliver(built.image, sources)
        return [replace(built, source=source) for source in sources]

    async def _deliver(self, image: LocalImage, sources: list[Source]) -> None:
        for source in sources:
            await self.target.deliver(image, self.target.image_name(source.name, image), self._cache.access)

    async def _build_image(self, sources: list[Source], *, is_alone: bool) -> Artifact:
        """Build the first of ``sources``. Builds of one Dockerfile take turns, so that their common steps run once.

        Beside other builds, each line of its output begins with its name. A failure repeats the last ones.
        """
        first = sources[0]
        prefix = "" if is_alone else f"{first.name} | "
        last_lines: deque[str] = deque(maxlen=_KEPT_LINES)

        def report(line: str) -> None:
            last_lines.append(line)
            self.progress(prefix + line)

        cache = self._cache.reporting_to(report)
        try:
            with explain_full_disk(self.target.layout):
                async with self._turns[_build_files(first)], self._slots, cache.locked(is_shared=True):
                    self.progress(f"building {', '.join(source.name for source in sources)} from {first.kind.value}")
                    artifact = await build_artifact(first, self.options.build, cache, self._sandbox)
                    artifact = await asyncio.to_thread(self._with_ignored_data, artifact)
                    return await self._with_supervisor(artifact)
        except BuildError as error:
            sample = uncopied_sample(first.directory) if re.search(r"\.env\b", str(error)) else ""
            message = "\n".join(filter(None, [str(error), sample]))
            output = error.output if isinstance(error, StepError) else last_lines
            if not (lines := _last_words(output, str(error))):
                raise BuildError(message) from error
            quoted = [(prefix or "  ") + line for line in lines]
            if _is_verdict(lines[-1], message):  # as pip's: it names the step, and ends with the step's own error
                raise DevError(
                    "\n".join(["a build step has failed after these lines:", *quoted[:-1], message])
                ) from error
            raise DevError("\n".join([message, "the step's last lines:", *quoted])) from error

    async def _with_supervisor(self, artifact: Artifact) -> Artifact:
        if artifact.source.name not in self._supervised:
            return artifact
        if self._busybox is None:  # one search for all builds
            search = find_busybox(
                self._cache, may_install=self.options.may_install, yes=self.options.trust.approves_all
            )
            self._busybox = asyncio.create_task(search)
        return await add_supervisor(artifact, await asyncio.shield(self._busybox))


def _last_words(output: Sequence[str], message: str) -> list[str]:
    """Return the last lines of the step that has failed, without boilerplate; none if ``message`` has them all."""
    step = list(takewhile(lambda line: not _STEP.match(line), reversed(output)))[::-1]
    lines = [line for line in step if not _BOILERPLATE.match(line) and not line.startswith(("note: ", "unpacking "))]
    return [] if all(_is_verdict(line, message) for line in lines) else excerpt(lines, _REPEATED_LINES)


def _is_verdict(line: str, message: str) -> bool:
    """Whether a ``BuildError``'s message gives ``line`` as its cause.

    A command that it quotes may have the same words.
    """
    return f"failed: {line}" in message


def _build_files(source: Source) -> object:
    """Return a key that is equal for sources with the same Dockerfile and context."""
    return source.kind, source.directory, source.dockerfile or find_dockerfile(source.directory), source.dockerfile_text


def _build_inputs(source: Source, options: BuildOptions) -> object:
    """Return a key that is equal for sources with the same image."""
    arguments = source.build_args
    if arguments and source.kind is BuildKind.DOCKERFILE:
        with contextlib.suppress(InvalidArgumentError, OSError):  # its build reports that
            arguments = parse_dockerfile(source, options).effective_build_args()
    return (
        _build_files(source),
        source.target,
        frozenset(arguments.items()),
        source.secrets,
        source.builder_options,
        source.pulls_bases,
        frozenset(source.substitutes.items()),
        frozenset(source.contexts.items()),
    )
