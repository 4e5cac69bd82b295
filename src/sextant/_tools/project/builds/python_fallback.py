"""Runs a Python project on Sextant's own Python where the image that it would get cannot be built."""

import asyncio
import platform
from dataclasses import replace

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.programs import find_program, run_program
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile_builders import BUILDKIT, find_builder
from sextant._shared.images.errors import CodedError
from sextant._tools.project.builds.building import BuildOptions, parse_dockerfile
from sextant._tools.project.builds.release import Project
from sextant._tools.project.sources.languages import python
from sextant._tools.project.sources.languages.folder import Folder
from sextant._tools.project.sources.project import BuildKind, Source


class PythonFallback:
    """Chooses the sources of one project that fall back. Each image is tried once in a run, so no edit waits for it."""

    def __init__(self, options: BuildOptions, cache: BuildCache) -> None:
        self._options = options
        self._cache = cache
        self._obstacles: dict[str, str] = {}
        self._told: set[str] = set()

    async def apply(self, project: Project) -> Project:
        """Return the project with the sources that fall back, and warn of each."""
        sources = [await self._choose(source) for source in project.sources]
        return project if sources == project.sources else replace(project, sources=sources)

    async def _choose(self, source: Source) -> Source:
        if source.kind is not BuildKind.GENERATED:
            return source
        if not await asyncio.to_thread(python.may_run_on_own, Folder(source.directory)):
            return source
        (image,) = (await asyncio.to_thread(parse_dockerfile, source, self._options)).images()
        if image not in self._obstacles:
            self._obstacles[image] = await self._find_obstacle(image)
        if not self._obstacles[image]:
            return source
        warning = (
            f"warning: {source.name} runs on this machine's Python {platform.python_version()} and not on the image "
            f"{image}, which {self._obstacles[image]}"
        )
        if warning not in self._told:
            self._told.add(warning)
            self._cache.progress(warning)
        return replace(source, kind=BuildKind.PYTHON)

    async def _find_obstacle(self, image: str) -> str:
        """Return a clause that says why nothing can be built on ``image``, or "" once the builder can have it."""
        if not (builder := await find_builder(cache=self._cache)):
            return "needs buildah, Podman or a running Docker"
        async with self._cache.locked(is_shared=True):
            if builder not in (BUILDKIT, "buildah"):
                return "" if self._cache.node_image(image) else await self._pull_into(builder, image)
            try:
                await self._cache.base_image(image)
            except CodedError as error:
                return f"cannot be pulled: {one_sentence(error)}"
        return ""

    async def _pull_into(self, engine: str, image: str) -> str:
        program = find_program(engine)
        if not (await run_program(program, "image", "inspect", image)).code:
            return ""
        self._cache.progress(f"pulling {image}")
        pulled = await run_program(program, "pull", f"docker.io/library/{image}")
        complaint = pulled.err.decode(errors="replace").strip().rpartition("\n")[2]
        return f"{engine} cannot pull: {complaint}" if pulled.code else ""
