"""The steps of a deployment before its objects are applied: check the project, assemble it, and prepare the node.

``dev``'s pipeline calls them, applies the objects, and waits until the project answers.
"""

import asyncio
import typing
from collections.abc import Iterable
from http import HTTPStatus
from pathlib import Path

from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.taken_files import taken_folder_warnings
from sextant._shared.cri import folder_users
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import NODES, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import FOLDER_USERS, annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.building import Artifact, input_snapshot
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project, Release
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.containers.demands import refuse_unmet
from sextant._tools.project.copy_back.application_data import ApplicationData
from sextant._tools.project.copy_back.declarations import Declarations
from sextant._tools.project.copy_back.fetched import FetchedFiles, keep_for_fetching
from sextant._tools.project.copy_back.salvaged import SalvagedFiles
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.low_ports import (
    LowestPort,
    ask_for_low_ports,
    low_port_services,
    lowest_port,
    require_low_ports,
)
from sextant._tools.project.deploying.networks import join_networks, require_networks
from sextant._tools.project.deploying.node_support import check_node_support
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.deploying.ports import (
    LocalPorts,
    expose,
    free_idle_ports,
    read_ownership,
)
from sextant._tools.project.deploying.pulls import LoginPulls
from sextant._tools.project.deploying.remote_claims import remote_claims
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.manifests import workloads
from sextant._tools.project.pipeline.assembly import assemble
from sextant._tools.project.pipeline.external_claims import require_external
from sextant._tools.project.pipeline.image_advice import missing_image_hints, replaced_images
from sextant._tools.project.pipeline.release_builder import ReleaseBuilder
from sextant._tools.project.sources.project import Source
from sextant._tools.project.sources.watching import Snapshot
from sextant._tools.project.trust.approval import Approver
from sextant._tools.project.trust.review import review
from sextant._tools.project.trust.writable_mounts import approve_workloads, restrict_workloads
from sextant._tools.project.workloads.completion import follow_claims, for_review
from sextant._tools.project.workloads.isolation import close_to_other_projects
from sextant._tools.project.workloads.requirements import require_demands


class HandOver(typing.Protocol):
    """What either Compose has made for a project on the engine. ``place`` is the project's name and namespace."""

    async def remove_containers(self, layout: Layout, place: tuple[str, str], *, keeps_files: bool) -> None:
        """Remove the project's containers, if it has any. ``keeps_files`` is False if the project is being deleted."""

    async def owns_volume(self, layout: Layout, place: tuple[str, str], name: str) -> bool:
        """Whether a volume is the project's, so that its workloads get it without an approval."""


class ProjectPipeline:
    """The builder, the deployer and the copiers of one project in one cluster, with the steps that use them."""

    def __init__(
        self,
        options: DevOptions,
        target: Target,
        client: RestClient,
        cache: BuildCache,
        *,
        hand_over: HandOver | None = None,
    ) -> None:
        self._hand_over = hand_over
        self.options = options
        self.target = target
        self.client = client
        self.progress = cache.progress
        self.updates = UpdateRecorder(client, options, target.namespace)
        copies_back = target.is_local and not options.trust.is_strict
        self._builder = ReleaseBuilder(
            options, target, cache, self.updates, adds_ignored_data=copies_back and not target.registry
        )
        self._pulls = LoginPulls(NodeImageStore(target.layout), cache.access, cache.progress)
        self._deployer = Deployer(client, options.name, target.namespace, options.trust, self.progress)
        build_cache = target.layout.build_cache if copies_back else None
        self.data = ApplicationData(
            client, options.name, target.namespace, build_cache, self.progress, options.trust.confirm
        )
        layout = target.layout if target.is_local else None
        self.salvaged = SalvagedFiles(client, options.name, target.namespace, layout, self.progress)
        self._fetched = FetchedFiles(
            client, options.name, target.namespace, layout, self.progress, options.trust.confirm
        )
        self._told: set[str] = set()
        destination = f"{target.config.server} {target.namespace}"
        self._approver = Approver(options.trust, options.directory, destination, target.layout.root, self.progress)

    async def prepare(self, source: Source) -> Artifact:
        """Build a source ahead of the next run."""
        return await self._builder.prepare(source)

    def ignored_data(self, artifact: Artifact) -> Snapshot:
        """Return the files from containers that a source's build ignores, and that its next container gets anyway."""
        return self._builder.ignored_data(artifact)

    def present_and_built(self, artifact: Artifact) -> tuple[Snapshot, Snapshot]:
        """Return the files that a build would get now, and those that the artifact has got."""
        present = {**input_snapshot(artifact.source), **self._builder.ignored_data(artifact)}
        return present, {**artifact.snapshot, **artifact.ignored_data}

    @property
    def _is_salvaged(self) -> bool:
        """Whether all built containers run on runtimes of this machine that salvage files."""
        return bool(self.salvaged.stores) and not self.target.registry

    async def _check(self, release: Release, last: Release | None) -> None:
        """Print the new warnings, and raise unless the release is approved and the node can run it."""
        await self._require_demands(release.project)
        self._deployer.ownership.shared_claims = release.project.contents.compose.shared_claims
        for source in release.project.sources:
            Declarations(source.directory)  # a mistake shows now, and not when a container is about to end
        self._tell_news(release.project, last.project if last else None)
        if not last or last.project.objects != release.project.objects:
            await self._require_approvals(release.project)
        if self.target.is_local:  # before the build, and again with what the images add
            await check_node_support(self.client, release.project.objects, self.target.layout)

    def _tell_news(self, project: Project, earlier: Project | None) -> None:
        """Print the project's warnings and notes, except those that its ``earlier`` version had too."""
        for warning in project.warnings:
            if not earlier or warning not in earlier.warnings:
                self.progress(f"warning: {warning}")
        self._warn_once(replaced_images(project))
        for note in project.contents.compose.notes:
            if not earlier or note not in earlier.contents.compose.notes:
                self.progress(f"note: {note}")

    async def _require_approvals(self, project: Project) -> None:
        """Restrict the Compose services' writable mounts, and raise unless the project may apply all its objects."""
        compose = project.contents.compose
        translated = [obj for obj in project.objects if any(obj is own for own in compose.objects)]
        restrict_workloads(translated)
        await self._deployer.ownership.require(project.objects)
        secrets = self.target.layout.root, Path.home() / ".ssh"
        await self._review(for_review(compose, project.objects, secrets, is_strict=self.options.trust.is_strict))
        self._warn_once(await approve_workloads(self._approver, translated))

    async def _close_to_other_projects(self, release: Release, objects: list[JSONObject]) -> None:
        if not (policies := _network_policies(release, objects)):
            return
        nodes: list[JSONObject] = []
        with suppress_status(HTTPStatus.FORBIDDEN):  # a pod's own node gets through without a rule
            nodes = (await self.client.list(NODES))["items"] or []
        close_to_other_projects(policies, objects, self.options.name, nodes if len(nodes) > 1 else [])

    async def _require_demands(self, project: Project) -> None:
        """Raise unless the services can get what the Compose file demands. Whether a port is free shows only later."""
        compose = project.contents.compose
        built = {source.directory for source in project.sources}
        require_demands(compose, project.objects, is_local=self.target.is_local)
        builds = (build for build in project.contents.compose_builds if build.source.directory in built)
        refuse_unmet(one for build in builds for one in build.unmet)
        if not self.target.is_local:
            await require_external(self.client, project, self.target.namespace, None)
            return
        if not self.options.any_port and (low := low_port_services(project.objects)):
            require_low_ports(low, await self._lowest_port())
        await require_networks(self.client, [name for names in compose.external_networks.values() for name in names])
        if compose.external_claims:
            node = (load_settings(self.target.layout) or ClusterSettings()).effective_node_name
            await require_external(self.client, project, self.target.namespace, node)

    async def _lowest_port(self) -> LowestPort:
        node = self.target.local_node
        assert node is not None, "only the local cluster publishes ports"
        return await lowest_port(self.client, is_rootless=node.is_rootless)

    async def _review(self, objects: list[JSONObject]) -> None:
        concerns = await review(
            self.client, self._deployer.discovery, objects, self.options.name, self.target.namespace
        )
        await self._approver.decide(concerns)

    async def _read_pulled_images(self, release: Release) -> None:
        """Give the release the configs of the images that its Compose services pull."""
        compose = release.project.contents.compose
        release.pulled_configs = await self._pulls.configs(compose.pulled_images, compose.unpullable_images)
        self._warn_once(missing_image_hints(release, self.target))

    async def _assemble(
        self, release: Release, ports: dict[str, int | None]
    ) -> tuple[list[JSONObject], dict[str, JSONObject]]:
        """Return the objects of a built release, and each source's first long-running workload."""
        objects, servers = assemble(release, ports, self.options, self.target)
        await self._deployer.ownership.require(objects)
        self._warn_once(release.warnings)
        self._warn_once(await asyncio.to_thread(_owner_warnings, objects))
        self._warn_once(release.notes, "note")
        return objects, servers

    async def _fit_to_nodes(self, release: Release, objects: list[JSONObject]) -> None:
        """Adapt the objects to the local cluster's nodes, and pull the images that need the user's logins."""
        self._warn_once(await check_node_support(self.client, objects, self.target.layout))
        await self._close_to_other_projects(release, objects)
        await self._follow_claims(release, objects)
        built = [self.target.image_name(name, artifact.image) for name, artifact in release.artifacts.items()]
        await self._pulls.prepare(objects, built)

    async def _join_networks(self, release: Release) -> None:
        owner = Owner(self.options.name, self.target.namespace)
        await join_networks(self.client, owner, release.project.contents.compose.namespace_labels)

    async def _publish_ports(self, release: Release, objects: list[JSONObject], servers: dict[str, JSONObject]) -> None:
        """Choose the release's ports at localhost, and add their Services to ``objects``."""
        if low := low_port_services(objects):
            ask_for_low_ports(low, await self._lowest_port())
        await free_idle_ports(self.client, objects)
        ownership = await read_ownership(self.client, self.target.layout)
        services = (await self.client.list(SERVICES))["items"]
        local_ports = LocalPorts(services, self.options.name, ownership=ownership, any_port=self.options.any_port)
        release.endpoints = expose(objects, servers, local_ports, self.options.local_port)
        self._warn_once(local_ports.warnings)

    async def _request_written_files(self, release: Release, objects: list[JSONObject]) -> None:
        """Ask the nodes to keep what the containers write into their copies of source folders."""
        if folders := self._copied_folders(release):
            await asyncio.to_thread(self.salvaged.request, objects, folders)
            if self.target.is_local and not self._is_salvaged:
                keep_for_fetching(objects, folders)

    async def _follow_claims(self, release: Release, objects: list[JSONObject]) -> None:
        """Move each service whose volume is on another node to that node."""
        compose = release.project.contents.compose
        node = self.target.local_node
        if compose.objects and node and node.name:
            names = {obj["metadata"]["name"] for obj in objects if obj["kind"] == "PersistentVolumeClaim"}
            remote = await remote_claims(self.client, names, self.target.namespace, node.name)
            follow_claims(compose, objects, node, remote, has_images=bool(self.target.pinned_node))

    def _copied_folders(self, release: Release) -> dict[str, Path]:
        """Return the source folder of each image that runs a copy of one."""
        copies = (one for one in release.artifacts.values() if one.sources_path)
        return {self.target.image_name(one.source.name, one.image): one.source.directory for one in copies}

    def _mark(self, release: Release, objects: list[JSONObject]) -> None:
        """Label the objects as the project's, and confine its selectors to its own pods."""
        external = release.project.contents.compose.external_claims
        for obj in objects:
            if obj["kind"] == "PersistentVolumeClaim":
                mark = "true" if obj["metadata"]["name"] in external else "false"
                workloads.section(obj, "metadata", "annotations").setdefault(EXTERNAL_ANNOTATION, mark)
        workloads.mark_objects(objects, self.options.name)
        workloads.confine_services(objects, release.project.manifest_names, workloads.PROJECT_LABEL, self.options.name)
        workloads.confine_deployments(objects, release.project.manifest_names, self.options.name)

    async def _remove_containers(self, *, keeps_files: bool) -> None:
        """Take the project over from ``compose``."""
        if self._hand_over and self.target.is_local:
            await self._hand_over.remove_containers(
                self.target.layout, (self.options.name, self.target.namespace), keeps_files=keeps_files
            )

    async def _owns_volume(self, name: str) -> bool:
        if not self._hand_over:
            return False
        return await self._hand_over.owns_volume(self.target.layout, (self.options.name, self.target.namespace), name)

    def _warn_once(self, warnings: Iterable[str], kind: str = "warning") -> None:
        for warning in warnings:
            if warning not in self._told:
                self.progress(f"{kind}: {warning}")
                self._told.add(warning)


def _network_policies(release: Release, objects: Iterable[JSONObject]) -> list[JSONObject]:
    """Return those of ``objects`` that stand for a Compose file's networks."""
    policies = (obj for obj in objects if obj["kind"] == "NetworkPolicy")
    return [obj for obj in policies if workloads.describe(obj) not in release.project.manifest_names]


def _owner_warnings(objects: Iterable[JSONObject]) -> list[str]:
    """Return the warnings about folders that rootless containers have taken. This blocks."""
    annotations = {annotation(template, FOLDER_USERS) for template in filter(None, map(pod_template, objects))}
    services = [service for text in sorted(annotations) for service in folder_users.decode(text)]
    distinct = [service for index, service in enumerate(services) if service not in services[:index]]
    return [warning for service in distinct for warning in taken_folder_warnings(service)]
