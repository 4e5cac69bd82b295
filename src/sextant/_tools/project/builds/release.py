"""A project as it is read from its folder, and a release: one built and deployed version of it."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._cluster.addons.instrumentation.distributions import Distribution
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.building import Artifact, BuildOptions, check_source, parse_dockerfile
from sextant._tools.project.builds.contents import Contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.errors import Cause, DevError, ending_with
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.chart_objects import ChartManifest
from sextant._tools.project.manifests.local_files import read_local_files, snapshot_local_files
from sextant._tools.project.manifests.rendering import render_manifests
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.project import FRONT_ENDS, BuildKind, Source, explain_no_sources, select_sources
from sextant._tools.project.sources.python_project import PythonProject
from sextant._tools.project.workloads.builds_for_manifests import prefer_compose_builds

if TYPE_CHECKING:  # a build alone does not load what deploys
    from sextant._tools.project.deploying.applying import Applied
    from sextant._tools.project.deploying.ports import Endpoint


@dataclass(frozen=True, slots=True)
class Project:
    """A snapshot of a project folder: the sources to build, the main one first, and the objects of its manifests."""

    sources: list[Source]
    contents: Contents
    objects: list[JSONObject]
    local_files: dict[str, dict[str, bytes]] = field(default_factory=dict, repr=False)
    """By source, the files that stay out of its image and are mounted into its containers."""
    chart_manifests: list[ChartManifest] = field(default_factory=list, repr=False)
    """Those of ``objects`` that come from charts."""

    @property
    def manifest_names(self) -> set[str]:
        """The objects that the user wrote, as ``service/db``, unlike those that a Compose file became."""
        translated = set(map(id, self.contents.compose.objects))
        return {workloads.describe(obj) for obj in self.objects if id(obj) not in translated}

    def is_supervised(self, source: Source, options: DevOptions) -> bool:
        """Whether a source's containers get the supervisor: to sync files, or to run the relays of ``localhost``."""
        has_relays = (
            options.may_relay
            and (source.kind is not BuildKind.DOCKERFILE or self.contents.compose_file is not None)
            and not workloads.users_of(source.name, self.objects)
        )
        return source.kind is not BuildKind.RECIPE and (options.may_sync or has_relays)

    def explain_unasked(self, source: Source) -> str:
        """Return why a program beside a Compose file's services is built, and how to avoid that; "" for any other."""
        file = self.contents.compose_file
        if file is None or self.contents.compose.sources or workloads.users_of(source.name, self.objects):
            return ""
        return (
            f"dev builds {source.name} although no service of {file.name} asks for it: as that file builds nothing, "
            "its services are taken for what this program needs. 'sextant dev --docker' runs only the services"
        )

    @property
    def warnings(self) -> list[str]:
        """What is ignored of the Compose file and the manifests."""
        keys = Counter(
            (obj["apiVersion"], obj["metadata"].get("namespace"), workloads.describe(obj)) for obj in self.objects
        )
        repeated = [name for (_, _, name), count in keys.items() if count > 1]
        advice = "is defined more than once, and the last counts: choose the manifests with -f"
        of_compose = [warning.text for warning in self.contents.compose.warnings]
        return [*of_compose, *(f"{name} {advice}" for name in repeated)]


@dataclass(slots=True)
class Release:
    """One deployed version of a ``sextant dev`` project.

    ``sync_tokens`` has an entry for each source whose containers support live file sync.
    """

    project: Project
    artifacts: dict[str, Artifact]
    build_ids: dict[str, str]
    sync_tokens: dict[str, str] = field(default_factory=dict)
    endpoints: list[Endpoint] = field(default_factory=list)
    applied: list[Applied] = field(default_factory=list)
    sync_obstacles: dict[str, str] = field(default_factory=dict)
    """By source, why its containers do not support file sync."""
    pulled_configs: dict[str, JSONObject] = field(default_factory=dict)
    """The configs of the images that Compose services pull, by name."""
    warnings: list[str] = field(default_factory=list)
    """What was found to be ignored when the objects were assembled."""
    notes: list[str] = field(default_factory=list)
    """What was added to them although the project does not ask for it."""
    failures: dict[str, str] = field(default_factory=dict)
    """Why workloads, named as ``deployment/web``, or URLs do not work. Only a first start is kept with any."""
    has_main_failed: bool = False
    """Whether the main endpoint is among those that were left out of ``endpoints`` because they do not work."""
    instrumented: dict[str, Distribution] = field(default_factory=dict)
    """By source, the auto-instrumentation that its long-running containers get."""
    causes: dict[str, Cause] = field(default_factory=dict)
    """The causes of the failures that have an evident one, also of a failure that was raised."""

    def has_failed(self, source: str) -> bool:
        """Whether a workload that runs the image of ``source``, or its endpoint, does not work."""
        return any(name in self.failures for name in self._parts(source))

    def is_explained(self, source: str) -> bool:
        """Whether ``source`` has failed, and only for causes that no change to its process would remove."""
        failed = self._parts(source) & {*self.failures, *self.causes}
        return bool(failed) and failed <= self.causes.keys()

    @staticmethod
    def url_key(name: str) -> str:
        """Return the key of an endpoint in ``failures`` and ``causes``."""
        return f"the URL of {name}"

    def _parts(self, source: str) -> set[str]:
        users = (workloads.describe(obj) for obj, _ in workloads.users_of(source, self.project.objects))
        return {*users, f"deployment/{source}", self.url_key(source)}


async def read_project(options: DevOptions, namespace: str, *, is_local: bool = True) -> Project:
    """Find a project's sources and render its objects. Raise if any of them names a path outside its boundary."""
    contents = await asyncio.to_thread(options.contents, is_local=is_local)
    with ending_with(options.alternative(contents)):
        return await _read_contents(options, namespace, contents)


async def _read_contents(options: DevOptions, namespace: str, contents: Contents) -> Project:
    root = options.directory
    boundary = options.boundary
    manifests = await render_manifests(contents.manifest_places, options.name, namespace, boundary)
    objects = [manifest.obj for manifest in manifests]
    own = {workloads.describe(obj) for obj in objects}
    objects += [obj for obj in contents.compose.objects if workloads.describe(obj) not in own]
    sources = contents.compose.sources
    if not (sources or options.for_containers):
        sources = _own_sources(root, contents, objects, boundary)
    for source in sources:
        with contextlib.suppress(InvalidArgumentError):  # the build checks again, and reports a malformed recipe
            await asyncio.to_thread(check_source, source, boundary)
    local_files = {source.name: await asyncio.to_thread(read_local_files, source, boundary) for source in sources}
    of_charts = [manifest for manifest in manifests if isinstance(manifest, ChartManifest)]
    return Project(sources, contents, objects, local_files, of_charts)


def reread_local_files(project: Project, boundary: Boundary) -> Project:
    """Return a project with the files to mount as they are now. A container's key may have joined them."""
    contents = project.contents
    if not contents.compose.sources:
        contents = replace(contents, local_files=snapshot_local_files(contents.candidates))
    # A source that has fallen back on this machine's Python keeps the files of the kind that it was found as.
    found = {one.name: one for one in contents.candidates}
    sources = (found.get(one.name, one) if one.kind is BuildKind.PYTHON else one for one in project.sources)
    local_files = {source.name: read_local_files(source, boundary) for source in sources}
    return replace(project, contents=contents, local_files=local_files)


def _own_sources(root: Path, contents: Contents, objects: list[JSONObject], boundary: Boundary) -> list[Source]:
    selected = select_sources(contents.candidates, root, _named_images(objects))
    sources = [source for source in selected if not _is_run_from_mount(source, objects, contents, boundary)]
    sources = prefer_compose_builds(sources, contents.compose_builds, objects)
    if not sources and not selected and (not objects or PythonProject.is_at(root)):
        raise DevError(explain_no_sources(root))
    return sorted(sources, key=lambda source: (source.directory != root, source.name not in FRONT_ENDS))


def _mounting_containers(source: Source, objects: list[JSONObject]) -> Iterator[JSONObject]:
    """Yield the containers into which a source's folder is mounted, as into Compose's ``image: node``."""
    for obj in objects:
        volumes = (pod_template(obj) or {}).get("spec", {}).get("volumes") or ()
        roots = {volume.get("name"): volume["hostPath"].get("path", "") for volume in volumes if volume.get("hostPath")}
        for container in workloads.containers_of(obj):
            mounts = (mount for mount in container.get("volumeMounts") or () if mount.get("name") in roots)
            if source.directory.resolve() in (Path(roots[one["name"]], one.get("subPath", "")) for one in mounts):
                yield container


def _is_run_from_mount(source: Source, objects: list[JSONObject], contents: Contents, boundary: Boundary) -> bool:
    """Whether a container runs the folder's application from a mount, so that its image would be a second copy.

    A proxy or an asset watcher may mount the folder too. So a Dockerfile yields only to a Compose service at the port
    that it exposes or, if it exposes none, to a server that runs one of its base images. A project on Sextant's own
    Python yields to a server that runs an image of Python.
    """
    if source.kind not in (BuildKind.DOCKERFILE, BuildKind.PYTHON):
        return source.kind is BuildKind.GENERATED and any(_mounting_containers(source, objects))
    servers = [one for one in _mounting_containers(source, contents.compose.objects) if one.get("ports")]
    if not servers or source.name in _named_images(objects):
        return False
    if source.kind is BuildKind.PYTHON:
        return any("python" in server.get("image", "") for server in servers)
    check_source(source, boundary)
    try:
        dockerfile = parse_dockerfile(source, BuildOptions())
    except InvalidArgumentError:  # its build reports that
        return False
    if port := dockerfile.exposed_port():
        return any(one["containerPort"] == port for server in servers for one in server["ports"])
    bases = {workloads.image_name({"image": image}) for image in dockerfile.images()}
    return any(workloads.image_name(server) in bases for server in servers)


def _named_images(objects: list[JSONObject]) -> set[str]:
    return {workloads.image_name(container) for obj in objects for container in workloads.containers_of(obj)}


def unused_options(options: DevOptions, release: Release) -> Iterator[str]:
    """Yield a warning for each option that had no effect on a release."""
    has_dockerfile = any(
        source.kind in (BuildKind.DOCKERFILE, BuildKind.GENERATED) for source in release.project.sources
    )
    if (options.build.build_args or options.build.target) and not has_dockerfile:
        yield "--build-arg and --target have no effect, as no Dockerfile is built"
    if options.profiles and not release.project.contents.compose_file:
        yield "--profile has no effect, as no Compose file is deployed"
    if options.local_port and all(endpoint.port != options.local_port for endpoint in release.endpoints):
        yield f"--port {options.local_port} has no effect: it publishes a built service's port, in the local cluster"
