"""One ``sextant dev`` deployment: detect sources, build and load images, apply manifests and wait for the rollout.

A failed deployment is rolled back if the project had a good version, and otherwise stays for inspection.
"""

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from sextant._cluster.addons.instrumentation.distributions import JAVA
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.kube.client.apply.pruning import HOLDS_DATA
from sextant._shared.kube.client.projects import list_services, start_service
from sextant._shared.kube.client.resources import DEPLOYMENTS, SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import RESTART, annotation
from sextant._shared.kube.kinds.pod_ports import FIRST_EPHEMERAL_PORT, TOOL_PORTS
from sextant._shared.kube.kinds.projects import REVISION_ANNOTATION, State
from sextant._shared.kube.kinds.workloads.rollout import condition, find_problem, has_missed_image
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.dev.debugging.session import DebugSession
from sextant._tools.dev.filesync.late_files import pass_on_late_files
from sextant._tools.dev.pipeline.advice import ignored_data, migration_commands, uncopied_sources
from sextant._tools.dev.pipeline.backing_services import wait_for_backing_services
from sextant._tools.dev.pipeline.failures import diagnosis_lines, explain_failed_start
from sextant._tools.dev.pipeline.health_checks import wait_for_health
from sextant._tools.diagnosis.sockets import Sockets, application_sockets
from sextant._tools.project.builds.instrumenting import Instrumenter
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project, reread_local_files, unused_options
from sextant._tools.project.copy_back.left_files import file_nodes
from sextant._tools.project.copy_back.writers import Writer
from sextant._tools.project.deploying.applying import Applied, is_pruned, revision_of
from sextant._tools.project.deploying.charts.generated import GeneratedValues
from sextant._tools.project.deploying.charts.hooks import Hooks
from sextant._tools.project.deploying.listening import with_upstream
from sextant._tools.project.deploying.networks import leave_other_networks
from sextant._tools.project.deploying.ports import (
    Endpoint,
    Protocol,
    is_forwarded,
    reachable_ports,
)
from sextant._tools.project.deploying.removal import Reason
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.deploying.upstreams import explain_missing_upstream
from sextant._tools.project.errors import Cause, DevError, ending_with
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.ordering import StartQueue
from sextant._tools.project.pipeline.base import HandOver, ProjectPipeline
from sextant._tools.project.pipeline.external_claims import anonymous_in_use, possibly_external, share_client_volumes
from sextant._tools.project.pipeline.localhost import may_listen_on_loopback
from sextant._tools.project.records import Record, delete_record, read_record, write_record
from sextant._tools.project.sources.project import BuildKind
from sextant._tools.project.workloads.completion import conceal_variables

_POLL_SECONDS = 0.1
_PORT_DISCOVERY_SECONDS = 10.0
_SLOW_PORT_DISCOVERY_SECONDS = 90.0
_UPSTREAM_SECONDS = 90.0
_FORWARDING_SECONDS = 30.0
_UNPROBED_SECONDS = 3.0
"""How long a first start is watched for crashes if a built server has no readiness probe."""
_SILENT_SECONDS = 10.0
"""The same if one accepts connections but has not answered, as gunicorn does while its workers fail to load."""


@dataclass(slots=True)
class _Attempt:
    """The deployment of one release. ``record`` is the project's, if it has one."""

    release: Release
    record: Record | None
    hooks: Hooks
    is_new_run: bool
    has_good_version: bool = False
    """Whether there is a version to roll back to; known once the first objects are applied."""
    has_applied: bool = False

    @property
    def is_retry(self) -> bool:
        return self.record is not None and not self.record.has_worked and not self.has_applied

    def note_first_objects(self) -> None:
        """Decide whether there is a good version: one that worked and is still there, or workloads of no project."""
        applied = self.release.applied
        was_there = any(is_pruned(change.resource) and (change.before or change.replaced) for change in applied)
        is_adopted = any(change.is_adopted and pod_template(change.obj) for change in applied)
        self.has_good_version = is_adopted or (was_there and not self.is_retry) or bool(self.hooks.upgraded)
        self.has_applied = True


def _seconds_to_watch(release: Release) -> float:
    """Return how long to watch for a crash of the built servers that nothing has shown to work."""
    if any(one.protocol is Protocol.UNKNOWN and one.name in release.artifacts for one in release.endpoints):
        return _SILENT_SECONDS
    objects = [change.obj for change in release.applied if not change.before]
    users = (user for name in release.artifacts for user in workloads.users_of(name, objects))
    is_unprobed = any(workloads.keeps_running(*user) and "readinessProbe" not in user[1] for user in users)
    return _UNPROBED_SECONDS if is_unprobed else 0.0


class Pipeline(ProjectPipeline):
    """Deploys a project as ``dev`` does: it succeeds once the project answers."""

    def __init__(
        self,
        options: DevOptions,
        target: Target,
        client: RestClient,
        cache: BuildCache,
        debugging: DebugSession | None = None,
        *,
        hand_over: HandOver | None = None,
    ) -> None:
        super().__init__(options, target, client, cache, hand_over=hand_over)
        self._debugging = debugging
        self._instrumenter = Instrumenter(target, client, cache, is_enabled=options.may_instrument)
        self._generated = GeneratedValues(client, self._deployer.discovery, options.name, target.namespace)

    async def run(self, last: Release | None = None, stale: Collection[str] = ()) -> Release:
        """Build and deploy the project, and return the new release.

        Images of the previous release ``last``, if any, are reused, except for the source folders named in ``stale``.

        Raises:
            FailedStartError: the first start has failed in part or whole.
            DevError: the build has failed, or the deployment, which was then rolled back.

        """
        project = await read_project(self.options, self.target.namespace, is_local=self.target.is_local)
        if self.target.is_local:
            await share_client_volumes(self.client, project, self.target.namespace, self._approver, self._owns_volume)
        if not last:
            await self.salvaged.request_existing()
            await self.salvaged.collect()
        try:
            with ending_with(self.options.alternative(project.contents)):
                return await self._run(Release(project, {}, {}), last, stale)
        finally:
            await self.data.resume()

    async def clean_up(self, release: Release | None) -> list[str]:
        """Delete the objects and images of releases before ``release``, or of all if it is None.

        Return the names of the volumes that are kept. A release works without this, so then a failure is a warning.
        """
        try:
            kept = await self._prune(release)
            await self.data.copy_ended(waits=not self.options.may_sync)  # the watch loop looks again
            await self.salvaged.collect()
            if release and self.target.is_local:
                labels = release.project.contents.compose.namespace_labels
                await leave_other_networks(self.client, self.options.name, self.target.namespace, labels)
        except (SextantError, OSError, TransportError) as error:
            if release is None:
                raise
            self.progress(f"warning: what earlier versions left stays until the next deployment: {one_sentence(error)}")
            return []
        return kept

    async def _build_with_data(self, release: Release, last: Release | None, stale: Collection[str]) -> None:
        """Build the images, with all that the containers which they may replace have written into their sources."""
        await self.data.copy_ended()
        is_copied = await self.data.copy_running()
        mounted_before = release.project.local_files
        await self._reread_local_files(release)

        def may_end(writer: Writer) -> bool:
            name = writer.source
            if name not in release.artifacts:
                return True
            if last:
                return last.project != release.project or last.build_ids.get(name) != release.build_ids[name]
            if not is_copied:  # its image is then the same, but a changed setting replaces it too
                return True
            if release.project.local_files.get(name) != mounted_before.get(name):
                return True
            has_image = writer.container["image"] == self.target.image_name(name, release.artifacts[name].image)
            return self.options.may_sync or not (has_image and writer.is_running and writer.token == name)

        await self._builder.build(release, last, stale)
        await self._take_over(release, await self.data.hand_over(may_end), last)

    async def _take_over(self, release: Release, sources: set[str], last: Release | None = None) -> None:
        """Give the release what the halted containers of ``sources`` have left in the folder: built in or mounted."""
        if not sources:
            return
        mounted_before = (last or release).project.local_files
        await self._reread_local_files(release)
        outdated = []
        for name in sorted(sources & release.artifacts.keys()):
            artifact = release.artifacts[name]
            mounted = release.project.local_files[name]
            files, built = await asyncio.to_thread(self.present_and_built, artifact)
            if files != built or mounted.keys() != mounted_before.get(name, {}).keys():
                outdated.append(name)
            self._warn_once(ignored_data(artifact.source, self.data.copied.keys() - files.keys(), mounted))
        if outdated:
            await self._builder.build(release, release, outdated)

    async def run_once(self) -> Release:
        """Like ``run`` and ``clean_up``, for a command that no watch loop follows."""
        release = await self.run()
        await self.clean_up(release)
        if stale := await pass_on_late_files(self, release):
            release = await self.run(release, stale)
            await self.clean_up(release)
        return release

    async def _reread_local_files(self, release: Release) -> None:
        if self.data.copied:
            release.project = await asyncio.to_thread(reread_local_files, release.project, self.options.boundary)

    async def _run(self, release: Release, last: Release | None, stale: Collection[str]) -> Release:
        """Check, build and deploy a release that has just been read."""
        await self._check(release, last)
        await self._build_with_data(release, last, stale)
        await self._instrumenter.prepare(release)
        record = await read_record(self.client, self.options.name, self.target.namespace)
        self._warn_once(await self._generated.keep(release.project.chart_manifests), "note")
        hooks = Hooks(self.client, self._deployer.discovery, release.project.chart_manifests)
        attempt = _Attempt(release, record, hooks, is_new_run=last is None)
        await hooks.find_installed(self.target.namespace, has_worked=not attempt.is_retry)
        try:
            await self._instrumenter.deploy(release, lambda: self._deploy(attempt), is_new_run=attempt.is_new_run)
        except Exception, asyncio.CancelledError:
            if attempt.has_good_version:
                is_whole = await self._deployer.roll_back(release.applied)
                if any(change.before and pod_template(change.obj) for change in release.applied):
                    self.progress("rolled back to the previous version" if is_whole else "rolled back in part")
            raise
        if self._debugging:
            self._debugging.announce()
        if release.failures:
            error = await explain_failed_start(
                self.client, release, self.target.namespace, is_local=self.target.is_local
            )
            self._warn_once(await hooks.delete_by_policy(release.applied, release.failures))
            raise error
        await self._remember(attempt, has_worked=True)
        self._warn_once(await hooks.delete_by_policy(release.applied, ()))
        if self.target.is_local and not last:
            self._warn_once(uncopied_sources(release, is_salvaged=self._is_salvaged), "note")
            self._warn_once(migration_commands(release.project, self.target.namespace), "note")
        if not last:
            for warning in unused_options(self.options, release):
                self.progress(f"warning: {warning}")
        return release

    async def _prune(self, release: Release | None) -> list[str]:
        """Delete the objects and images that ``release`` no longer has. Return the names of those that are kept."""
        _, kept = await self._deployer.prune(release.applied if release else (), everywhere=self.target.is_local)
        claims = [name for name in kept if name.startswith("persistentvolumeclaim/")]
        if release and release.project.contents.compose_file:  # a changed name would else look like lost data
            self._warn_once(f"{name} is not used by this version, and keeps its data" for name in claims)
        if release:
            self._warn_once(
                f"{name} is not used by this version, but stays, as {reason.cause}"
                for name, reason in kept.items()
                if name not in claims
            )
            applied = (obj for change in release.applied for obj in (change.obj, change.before) if obj)
            images = [container["image"] for obj in applied for container in workloads.containers_of(obj)]
            await self.target.remove_unused_images(list(release.artifacts), keep=images)
        return list(kept)

    async def delete(self, *, volumes: bool = False) -> dict[str, Reason]:
        """Delete the project, with ``volumes`` its claims too, except external ones. Return what is kept, and why.

        Its record stays while it has volumes or uncopied files, and without ``volumes`` while it has its own
        namespace, so that the next run finds them.
        """
        await self._remove_containers(keeps_files=False)
        await self.salvaged.request_existing()
        await self._fetched.set_aside(lambda _: True)
        await self.data.hand_over(lambda _: True)
        await self._deployer.adopt_claims()
        record = await read_record(self.client, self.options.name, self.target.namespace)
        folder = Path(record.folder) if record and record.folder and self.target.is_local else self.options.directory
        external = set[str]()
        if volumes:
            own = await self._deployer.own_objects(everywhere=False)
            claims = [metadata for resource, metadata in own if resource.kind == "PersistentVolumeClaim"]
            anonymous = anonymous_in_use(await list_services(self.client, self.options.name, self.target.namespace))
            external = await possibly_external(
                replace(self.options, directory=folder), claims, anonymous, self.progress
            )
        deleted, kept = await self._deployer.prune(
            (), everywhere=True, volumes=volumes, external=external, is_asked=True
        )
        is_copied = await self.data.copy_ended(is_removal=True)
        await self.salvaged.collect_last()
        if is_copied and not (deleted or kept):
            self.progress(f"{self.options.name} has nothing in the namespace {self.target.namespace}")
        if record and is_copied and not kept and (volumes or not record.instead_of):
            await delete_record(self.client, record)
        if volumes and not kept:
            await self._generated.forget()
        return kept if volumes else kept | dict.fromkeys(await self._generated.stored_in(), Reason(HOLDS_DATA))

    async def remove_holders(self, *, volumes: bool) -> dict[str, str]:
        """After ``delete``, remove empty namespaces and the like. Return why other cluster-wide objects stay."""
        return await self._deployer.remove_holders(volumes=volumes)

    async def _remember(self, attempt: _Attempt, *, has_worked: bool) -> None:
        record = attempt.record or Record(self.options.name, self.target.namespace)
        if (changed := replace(record, has_worked=has_worked)) != attempt.record:
            await write_record(self.client, changed)
            attempt.record = changed
            await self.updates.flush()

    async def _remember_file_nodes(self, attempt: _Attempt, objects: list[JSONObject]) -> None:
        record = attempt.record  # without one, the project has no folder to take files
        if record and (added := file_nodes(objects) - record.file_nodes):
            attempt.record = replace(record, file_nodes=record.file_nodes | added)
            await write_record(self.client, attempt.record)

    async def _deploy(self, attempt: _Attempt) -> None:
        """Apply a release and wait for its rollout.

        A generated workload with an unknown port is started first, to detect the port that it listens on.
        """
        release = attempt.release
        generated = [name for name in release.artifacts if not workloads.users_of(name, release.project.objects)]
        ports = await self._known_ports(release, generated)
        rollout = await self._roll_out(attempt, ports)
        if self.target.is_local and (discovered := await self._discover_ports(attempt, ports, rollout)):
            await self._take_over(release, await self.data.hand_over(lambda writer: writer.source in discovered))
            rollout = await self._roll_out(attempt, {**ports, **discovered})
        clock = self.client.clock
        seconds = self.options.timeout_seconds
        if node := self.target.local_node:
            visible = node.name if node.has_other_machines else ""
            self._warn_once(
                await wait_for_backing_services(release, rollout, clock, self.progress, seconds=seconds, node=visible)
            )
        checks_all = attempt.is_new_run or not attempt.has_good_version
        await wait_for_health(self.client, release, rollout, self.progress, seconds=seconds, checks_all=checks_all)
        await self._check_endpoints(attempt, rollout)

    async def _check_endpoints(self, attempt: _Attempt, rollout: Rollout) -> None:
        """Wait until each service's first port answers; a further one may be a debugger's, which seldom listens."""
        release = attempt.release
        clock = self.client.clock
        failed = {name.partition("/")[2] for name in release.failures}
        deadline = clock.monotonic() + (_FORWARDING_SECONDS / 3 if failed else _FORWARDING_SECONDS)
        release.endpoints = [one for one in release.endpoints if f"deployment/{one.name}" not in rollout.given_up]
        first_ports = {endpoint.name: endpoint for endpoint in reversed(release.endpoints)}.values()
        for endpoint in first_ports:
            while endpoint.name not in failed and not await is_forwarded(endpoint.port, clock):
                if await rollout.has_completed(endpoint.name):
                    self.progress(f"{endpoint.name} has exited with code 0")
                    failed.add(endpoint.name)  # it gets no URL
                elif clock.monotonic() > deadline:
                    message = (
                        f"{'' if release.failures else 'the pods are ready, but '}{endpoint.url} does not reach "
                        f"the port {endpoint.target_port} of {endpoint.name}{await rollout.observe(endpoint.name)}"
                    )
                    if attempt.has_good_version:
                        raise DevError(message)
                    release.failures[release.url_key(endpoint.name)] = message
                    failed.add(endpoint.name)
                await clock.sleep(_POLL_SECONDS)
        seconds = min(self.options.timeout_seconds, _UPSTREAM_SECONDS) if not failed else 0
        working = (one for one in first_ports if one.name not in failed)
        asked = await asyncio.gather(*(with_upstream(one, clock, self.progress, seconds) for one in working))
        answers = {endpoint.port: endpoint for endpoint in asked}
        release.endpoints = [answers.get(one.port, one) for one in release.endpoints]
        if not self.options.local_port:  # a database is not the main service, even if it is listed first
            backing = {one.name for one in asked if one.protocol is Protocol.OTHER} - release.artifacts.keys()
            release.endpoints.sort(key=lambda endpoint: endpoint.name in backing)
        is_watched = self.target.is_local and attempt.is_new_run and not release.failures
        await rollout.watch(_seconds_to_watch(release) if is_watched else 0, self.options.timeout_seconds)
        for endpoint in (one for one in asked if one.gateway_status):
            await self._fail_proxy(attempt, rollout, endpoint)
            failed.add(endpoint.name)
        failed |= {name.partition("/")[2] for name in release.failures}
        release.has_main_failed = any(endpoint.name in failed for endpoint in release.endpoints[:1])
        release.endpoints = [endpoint for endpoint in release.endpoints if endpoint.name not in failed]

    async def _fail_proxy(self, attempt: _Attempt, rollout: Rollout, endpoint: Endpoint) -> None:
        """Record that a proxy has no upstream. With a good version raise that, diagnosed before the rollback."""
        release = attempt.release
        name = release.url_key(endpoint.name)
        message = await explain_missing_upstream(self.client, rollout, endpoint, release.applied)
        release.causes[name] = Cause.DEPENDENCY
        if attempt.has_good_version:
            raise DevError("\n".join([*await diagnosis_lines(self.client, [], self.target.namespace), message]).strip())
        release.failures[name] = message

    async def _known_ports(self, release: Release, generated: list[str]) -> dict[str, int | None]:
        """Return the container port of each workload in ``generated``, those that have no manifest.

        It comes from ``--port``, the image, or the Service of an earlier run, and is None if unknown.
        """
        selection = Selection(labels=f"{workloads.PROJECT_LABEL}={self.options.name}")
        services = (await self.client.list(SERVICES, self.target.namespace, selection=selection))["items"]
        earlier = {obj["metadata"]["name"]: [port["port"] for port in obj["spec"].get("ports", ())] for obj in services}
        ports = {name: next(iter(release.artifacts[name].ports or earlier.get(name, [])), None) for name in generated}
        if self.options.container_port:
            if (main := next(iter(release.artifacts), "")) not in generated:
                raise DevError("the manifests name the container's port: give --port the local port alone")
            ports[main] = self.options.container_port
        return ports

    async def _discover_ports(
        self, attempt: _Attempt, ports: dict[str, int | None], rollout: Rollout
    ) -> dict[str, int]:
        release = attempt.release
        is_first = not attempt.has_good_version
        working = [name for name in ports if f"deployment/{name}" not in release.failures]
        unknown = [name for name in working if ports[name] is None]
        is_new = {change.name for change in release.applied if change.resource == DEPLOYMENTS and not change.before}
        began = self.client.clock.monotonic()
        discovered = {}
        for name in unknown:
            deployment = await self.client.get(DEPLOYMENTS, name, self.target.namespace)
            # Runtimes such as the JVM start slowly, and nearly all that is built without a Dockerfile is a server.
            is_slow = release.artifacts[name].source.kind is BuildKind.GENERATED
            is_slow |= release.instrumented.get(name) is JAVA  # the agent adds seconds
            seconds = _SLOW_PORT_DISCOVERY_SECONDS if is_slow else _PORT_DISCOVERY_SECONDS
            sockets = await self._wait_for_sockets(deployment, rollout, began + seconds * (name in is_new or is_first))
            relayed = [port for _, port in sockets if port < FIRST_EPHEMERAL_PORT and port not in TOOL_PORTS]
            if reachable := reachable_ports(sockets) or relayed * may_listen_on_loopback(release, name):
                how = "" if reachable_ports(sockets) else " of its loopback, to which a relay leads"
                self.progress(f"{name} listens on port {reachable[0]}{how}")
                discovered[name] = reachable[0]
            elif sockets:
                self.progress(
                    f"warning: {name} listens on {sockets[0][0]} alone and gets no Service: listen on 0.0.0.0"
                )
            else:
                self.progress(f"{name} listens on no port and gets no Service; EXPOSE or --port names one")
        if unknown:
            await rollout.wait(self.options.timeout_seconds)  # it may have crashed meanwhile
        return discovered

    async def _wait_for_sockets(self, deployment: JSONObject, rollout: Rollout, deadline: float) -> Sockets:
        """Return what a Deployment's pod listens on, once others can reach it, it has crashed, or time is up."""
        clock = self.client.clock
        while True:
            pods = await rollout.pods_of(deployment)
            sockets = await application_sockets(pods[0]) if pods else []
            if sockets:  # those on loopback may be a debugger's, with the server's yet to come
                deadline = min(deadline, clock.monotonic() + _PORT_DISCOVERY_SECONDS)
            if reachable_ports(sockets) or find_problem(deployment, pods).exits or clock.monotonic() >= deadline:
                return sockets
            await clock.sleep(5 * _POLL_SECONDS)

    async def _start_ended(self, applied: list[Applied]) -> None:
        """Start the unchanged Compose services whose containers have ended, as each ``compose up`` does."""
        unchanged = {
            change.name
            for change in applied
            if change.resource == DEPLOYMENTS
            and change.before
            and revision_of(change.before) == revision_of(change.obj)
        }
        if not unchanged:
            return
        for service in await list_services(self.client, self.options.name, self.target.namespace):
            has_ended = any(replica.state is State.EXITED for replica in service.current_replicas)
            if (
                has_ended
                and service.workload["metadata"]["name"] in unchanged
                and annotation(service.template, RESTART)
            ):
                await start_service(self.client, service)

    async def _prepare_objects(self, release: Release, ports: dict[str, int | None]) -> list[JSONObject]:
        """Make the cluster ready for a built release, and return the objects to apply."""
        if self.target.is_local:
            await self._read_pulled_images(release)
        objects, servers = await self._assemble(release, ports)
        if self.target.is_local:
            await self._fit_to_nodes(release, objects)
            await self._remove_containers(keeps_files=True)  # after all that may fail, and before it needs their ports
            await self._join_networks(release)
            await self._publish_ports(release, objects, servers)
        if self._debugging:
            await self._debugging.instrument(release, objects)
        conceal_variables(release.project.contents.compose, objects)
        await self._deployer.ownership.require(objects)  # with those that were just added
        await self._request_written_files(release, objects)
        self._mark(release, objects)
        return objects

    async def _roll_out(self, attempt: _Attempt, ports: dict[str, int | None]) -> Rollout:
        release = attempt.release
        objects = await self._prepare_objects(release, ports)
        others, charts = attempt.hooks.arrange(objects)
        arranged = {workloads.describe(obj) for sequence in (others, *charts) for obj in sequence}
        names = [name for obj in objects if pod_template(obj) and (name := workloads.describe(obj)) in arranged]
        self.progress(f"deploying {', '.join(names) or 'the manifests'}")
        queue = StartQueue(others, charts)
        repeated = [] if attempt.has_applied else attempt.hooks.repeated
        self._warn_once(queue.warnings(release.project.manifest_names))
        is_retry = attempt.is_retry
        is_new_run = attempt.is_new_run and not attempt.has_applied
        await self._remember_file_nodes(attempt, objects)
        staying = set(map(revision_of, objects)) - set(map(revision_of, repeated))

        def is_ending(pod: JSONObject) -> bool:
            is_retried = (is_retry and not condition(pod, "Ready", "True")) or (is_new_run and has_missed_image(pod))
            return is_retried or annotation(pod, REVISION_ANNOTATION) not in staying

        await self._fetched.remember(objects, self._copied_folders(release), self.options.directory)
        await self._fetched.set_aside(is_ending)

        async def apply(due: list[JSONObject]) -> list[Applied]:
            first = len(release.applied)
            await self._deployer.apply(
                due, release.applied, is_retry=is_retry, is_new_run=is_new_run, repeated=repeated
            )
            if is_new_run:
                await self._start_ended(release.applied[first:])
            for name in (workloads.describe(change.obj) for change in release.applied[first:] if change.is_adopted):
                self.progress(f"note: {name} existed, and now belongs to {self.options.name}")
            borrowed = (workloads.describe(change.obj) for change in release.applied[first:] if change.is_borrowed)
            self._warn_once((f"{name} is not the project's, and is used as it is" for name in borrowed), "note")
            return release.applied[first:]

        try:
            applied = await apply(queue.independent)
        finally:
            if release.applied and not attempt.has_applied:
                attempt.note_first_objects()
                if not attempt.has_good_version:
                    await self._remember(attempt, has_worked=False)
        failures = None if attempt.has_good_version else release.failures
        rollout = Rollout(self.client, self.options.name, applied, self.progress, failures, release.causes)
        await rollout.wait(self.options.timeout_seconds, queue, apply)
        return rollout
