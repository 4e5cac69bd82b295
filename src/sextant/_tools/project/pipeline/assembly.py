"""Assembles the objects of a release from the project's manifests and the images that were built. No I/O."""

import copy

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.builds.instrumenting import annotate
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.local_files import mount_local_files, restrict_local_files
from sextant._tools.project.pipeline.localhost import may_listen_on_loopback, relay_own_port, relay_published_ports
from sextant._tools.project.sync.source_marks import mark_sources
from sextant._tools.project.sync.supervisor import supervise
from sextant._tools.project.workloads.completion import complete, keep_together, restart_notes


def assemble(
    release: Release, ports: dict[str, int | None], options: DevOptions, target: Target
) -> tuple[list[JSONObject], dict[str, JSONObject]]:
    """Return the objects to apply, and each source's first long-running workload.

    ``ports`` has the container port of each source that has no manifest, and gets a generated one.
    """
    objects = _with_generated_workloads(release.project.objects, ports, target.namespace)
    for source in release.project.sources:
        mount_local_files(source.name, release.project.local_files.get(source.name, {}), objects, source.kind)
    objects = _with_completed_services(release, objects, target)
    servers = _use_artifacts(release, objects, options, target)
    if target.is_local:
        mark_sources(release, objects, options, target.namespace)
    _adapt_generated_workloads(release, ports, servers, target)
    return objects, servers


def _with_generated_workloads(
    manifests: list[JSONObject], ports: dict[str, int | None], namespace: str
) -> list[JSONObject]:
    """Return copies of the manifests and a workload for each source in ``ports``, all with a namespace."""
    objects = copy.deepcopy(manifests)
    own = {(obj["kind"], obj["metadata"]["name"]) for obj in objects}
    for name, port in ports.items():
        objects += [obj for obj in workloads.generate_workload(name, port) if (obj["kind"], name) not in own]
    for obj in objects:
        obj["metadata"]["namespace"] = obj["metadata"].get("namespace") or namespace
    return objects


def _with_completed_services(release: Release, objects: list[JSONObject], target: Target) -> list[JSONObject]:
    """Fit the Compose services to their images and to the cluster, and add the warnings and notes to the release."""
    compose = release.project.contents.compose
    built = {name: artifact.process for name, artifact in release.artifacts.items()}
    node = target.local_node
    release.warnings = complete(compose, objects, built, release.pulled_configs, node)
    release.notes += restart_notes(compose, objects, node)
    if not target.is_local and any(map(workloads.publishes_at_localhost, objects)):
        # Another cluster's load balancer would open them to its network.
        objects = [obj for obj in objects if not workloads.publishes_at_localhost(obj)]
        release.warnings.append(workloads.PORTS_LEFT_OUT)
    if node:
        keep_together(compose, objects, node, has_images=bool(target.pinned_node))
    return objects


def _adapt_generated_workloads(
    release: Release, ports: dict[str, int | None], servers: dict[str, JSONObject], target: Target
) -> None:
    """Give the workloads of the sources in ``ports`` their files' owner, their node and their relays."""
    node = target.local_node
    if target.is_local:
        for name in ports.keys() & servers.keys():
            restrict_local_files(name, servers[name], release.artifacts[name].process.get("User") or "")
    if node and node.has_other_machines:
        for name, port in ports.items():
            if port is None and name in servers:  # its port is discovered in this machine's /proc
                workloads.pin(servers[name], node.name)
    for name, port in ports.items():
        if name in release.sync_tokens:
            if port and may_listen_on_loopback(release, name):
                relay_own_port(servers[name], port)
            release.notes += relay_published_ports(servers[name], release.project.contents.compose.objects)


def _use_artifacts(
    release: Release, objects: list[JSONObject], options: DevOptions, target: Target
) -> dict[str, JSONObject]:
    """Substitute the built images into the workloads, and return each source's first long-running workload."""
    servers: dict[str, JSONObject] = {}
    users = {name: workloads.users_of(name, objects) for name in release.artifacts}
    for name, artifact in release.artifacts.items():
        image = target.image_name(name, artifact.image)
        for obj, container in users[name]:
            workloads.use_image(obj, container, image, target.pinned_node)
        running = [(obj, container) for obj, container in users[name] if workloads.keeps_running(obj, container)]
        if not running:
            continue
        servers[name] = running[0][0]
        if name in release.instrumented:
            annotate(release.instrumented[name], running)
        if release.project.is_supervised(artifact.source, options):
            # A new build gets new pods even if its image is the same, as the old ones hold synced files.
            token = f"{name} {release.build_ids[name]}" if options.may_sync else name
            if obstacle := supervise(artifact, running, token):
                release.sync_obstacles[name] = obstacle
            else:
                release.sync_tokens[name] = token
        if target.is_local and (name in release.sync_tokens or artifact.sources_path):
            for obj, container in running:
                workloads.keep_files(obj, container)
    workloads.choose_sdk_containers([pair for pairs in users.values() for pair in pairs])
    return servers
