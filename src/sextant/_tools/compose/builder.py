"""Builds as Compose does: an image that the node has under the service's name is used until a build is asked for."""

import asyncio
import enum
import re
from collections.abc import Callable, Collection
from dataclasses import replace

from sextant._cluster.images import NodeImageStore
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.kube.kinds.projects import resource_name
from sextant._systems.containers.docker import buildkit
from sextant._tools.compose.options import ServiceOptions
from sextant._tools.project.builds.building import Artifact, parse_dockerfile
from sextant._tools.project.builds.release import Release
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline.release_builder import ReleaseBuilder
from sextant._tools.project.sources.project import Source

type Event = Callable[[str, str, str], None]
"""Gets the kind, name and status of a step, as in ``Image shop-web Built``."""


class Building(enum.Enum):
    """Which images are built."""

    NEVER = enum.auto()
    MISSING = enum.auto()
    ALWAYS = enum.auto()


class ServiceBuilder(ReleaseBuilder):
    """Builds the images of a Compose project's services, and names them on the node."""

    def __init__(
        self,
        options: ServiceOptions,
        target: Target,
        cache: BuildCache,
        policy: Building,
        event: Event,
        updates: UpdateRecorder,
    ) -> None:
        super().__init__(options, target, cache, updates)
        self._options = options
        self._policy = policy
        self._event = event
        self._definition = options.define()
        self._node = NodeImageStore(target.layout)
        self._services: dict[str, list[str]] = {}
        """By source, the services that run its image."""

    async def build(self, release: Release, last: Release | None, stale: Collection[str]) -> None:
        """Build in rounds, since a Dockerfile may start from the image of another service."""
        self._definition = self._options.define()
        deferred = release.project.contents.compose.deferred
        pending = list(release.project.sources)
        self._services = {source.name: [] for source in pending}
        for key in self._options.services:
            if (one := deferred.get(resource_name(key))) and one.source:
                self._services[one.source].append(key)
        if not last:
            pending = [source for source in pending if not await self._reuse(source, release)]
        for source in pending:
            _refuse_names_of_buildkit([*self._images(source), *self._tags(source)])
        while pending:
            due = [source for source in pending if not self._starts_from(source, pending)] or pending
            part = replace(release, project=replace(release.project, sources=due))  # it shares the dictionaries
            await super().build(part, last, stale)
            pending = [source for source in pending if source not in due]

    def _images(self, source: Source) -> list[str]:
        return list(dict.fromkeys(map(self._definition.image, self._services[source.name])))

    def _tags(self, source: Source) -> list[str]:
        services = (self._definition.services[key] for key in self._services[source.name])
        return [tag for service in services for tag in service.get("build", {}).get("tags", ())]

    def _starts_from(self, source: Source, others: list[Source]) -> bool:
        names = {name.removesuffix(":latest") for other in others if other != source for name in self._images(other)}
        bases = parse_dockerfile(source, self.options.build).images() if names else ()
        return any(source.substitutes.get(base, base).removesuffix(":latest") in names for base in bases)

    async def _reuse(self, source: Source, release: Release) -> bool:
        """Give the release the image of the source's last build, and return whether that may be and is there."""
        keys = self._services[source.name]
        definition = self._definition
        is_asked = any(definition.services[key].get("pull_policy") == "build" for key in keys)
        if self._policy is Building.ALWAYS or (is_asked and self._policy is Building.MISSING):
            return False
        async with self._cache.locked(is_shared=True):
            image = await asyncio.to_thread(self._cache.node_image, definition.node_image(keys[0]))
            if image is None and self._policy is Building.NEVER:  # it may have been pulled
                image = await asyncio.to_thread(self._cache.node_image, definition.image(keys[0]))
                if image is None:
                    raise DevError(f"No such image: {definition.image(keys[0])}")
            if image is None:
                return False
            if not await self._node.has(name := self.target.image_name(source.name, image)):
                await self._node.load(image, name)
            release.artifacts[source.name] = Artifact(source, image, image.config().process, {}, lambda _: None)
        release.build_ids[source.name] = ""
        return True

    async def _build(self, sources: list[Source], *, is_alone: bool) -> list[Artifact]:
        images = [name for source in sources for name in self._images(source)]
        for name in images:
            self._event("Image", name, "Building")
        artifacts = await super()._build(sources, is_alone=is_alone)
        for name in images:
            self._event("Image", name, "Built")
        return artifacts

    async def _deliver(self, image: LocalImage, sources: list[Source]) -> None:
        """Give the node the image under Compose's names too, in one call."""
        keys = [key for source in sources for key in self._services[source.name]]
        names = [*map(self._definition.node_image, keys), *map(self._definition.image, keys)]
        names += [tag for source in sources for tag in self._tags(source)]
        if self.target.registry:
            await super()._deliver(image, sources)
        else:
            names[:0] = [self.target.image_name(source.name, image) for source in sources]
        await self._node.load(image, *(str(parse_reference(name)) for name in names))


def _refuse_names_of_buildkit(names: list[str]) -> None:
    """Keep a project from passing its image off as this or a later release of BuildKit, which the engine would run."""
    for name in names:
        if re.match(rf"docker\.io/{buildkit.REPOSITORY}:v\d", str(parse_reference(name))):
            raise DevError(
                f"a built image cannot be called {name}, as the cluster takes its builder from that: choose another tag"
            )
