"""The pipeline of ``compose up``. Unlike in that of ``dev``, nothing is probed, rolled back, instrumented or pruned."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace

from sextant._compose.builder import Building, ServiceBuilder
from sextant._compose.cluster.anonymous import mark_disposable
from sextant._compose.cluster.removal import Remover, anonymous_claims
from sextant._compose.creation import Creation
from sextant._compose.definition import CONFIG_HASH
from sextant._compose.labels import ANONYMOUS_VOLUMES, served_workload
from sextant._compose.options import ServiceOptions
from sextant._compose.output import Output
from sextant._compose.workloads.pending import PendingStart, Start
from sextant._project.builds.release import Release, read_project
from sextant._project.containers.demands import refuse_unmet
from sextant._project.deploying.applying import revision_of
from sextant._project.deploying.target import Target
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant._project.pipeline.base import HandOver, ProjectPipeline
from sextant._project.sources.project import BuildKind
from sextant._project.workloads.volumes import claims_of
from sextant.api._projects import (
    HOLDING_FIELDS,
    RESTARTS_WITH_ANNOTATION,
    SERVICE_ANNOTATION,
    ProjectService,
    services_of,
)
from sextant.api._workloads.templates import pod_template
from sextant.api.docker_annotations import listed_names
from sextant.apimachinery import meta
from sextant.client._projects import list_services, stop_service
from sextant.client.resources import DEPLOYMENTS, PERSISTENTVOLUMECLAIMS
from sextant.client.rest import RestClient
from sextant.cluster.images import NodeImageStore
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject
from sextant.images.building.cache import BuildCache

Apply = Callable[[list[JSONObject]], Awaitable[None]]
_IMAGE_ID = "sextant.dev/image-id"
"""On a pod template, so that a newer image of the same name replaces its pods."""


class ServicePipeline(ProjectPipeline):
    """Builds and starts some services of a Compose project, and leaves the others as they are.

    ``start`` gets the workloads once all else is in place, and applies them in order.
    """

    def __init__(
        self,
        options: ServiceOptions,
        target: Target,
        client: RestClient,
        cache: BuildCache,
        creation: Creation,
        output: Output,
        *,
        start: Start | None = None,
        hand_over: HandOver | None = None,
    ) -> None:
        super().__init__(options, target, client, cache, hand_over=hand_over)
        building = Building.ALWAYS if creation.build else Building.NEVER if creation.no_build else Building.MISSING
        self._builder = ServiceBuilder(options, target, cache, building, output.event, self.updates)
        self._define, self._creation, self._output, self._start = options.define, creation, output, start
        self._remover = Remover(client, options.name, target.namespace)
        self._revisions: dict[str, str] = {}
        self.withheld: list[JSONObject] = []
        """The workload of the one-off's service, then its Services."""

    async def build(self) -> None:
        release = Release(await read_project(self.options, self.target.namespace), {}, {})
        refuse_unmet(one for one in release.project.contents.compose.unmet if one.key.startswith("build"))
        warnings = release.project.contents.compose.warnings
        self._warn_once(warning for warning in warnings if warning.is_about("build") or warning.variable)
        await self._builder.build(release, None, ())

    async def _run(self, release: Release, last: Release | None, stale: Collection[str]) -> Release:
        await self._check(release, last)
        if any(source.kind in (BuildKind.PYTHON, BuildKind.GENERATED) for source in release.project.sources):
            await self.data.copy_ended()
            await self.data.copy_running()
        await self._builder.build(release, last, stale)
        objects = await self._assemble(release, {})
        for obj in objects:
            if pod_template(obj):
                await self._annotate(obj)
        self._mark(release, objects)
        await mark_disposable(self.client, objects)
        await self._converge(release, self._withhold(objects))
        self._creation = replace(
            self._creation, force_recreate=False, always_recreate_deps=False, renew_anon_volumes=False
        )
        return release

    async def _clean_up(self, release: Release | None) -> list[str]:
        if release and any(release.build_ids.values()):
            current = [self.target.image_name(name, artifact.image) for name, artifact in release.artifacts.items()]
            await self.target.remove_unused_images(list(release.artifacts), keep=current)
        return []

    async def _annotate(self, workload: JSONObject) -> None:
        definition, key, template = self._define(), _key(workload), workload["spec"]["template"]
        check = definition.services[key].get("healthcheck", {})
        if "start_interval" in check and "start_period" not in check:
            raise DevError(f"service {key}: healthcheck.start_interval requires healthcheck.start_period to be set")
        request = {"image": {"image": definition.node_image(key)}}
        status = await NodeImageStore(self.target.layout).call("ImageStatus", request)
        image_id = (status.get("image") or {}).get("id", "")
        if workload["kind"] == DEPLOYMENTS.kind:  # also after somebody has scaled it
            workload["spec"].setdefault("replicas", 1)
        annotations = workloads.section(workload, "metadata", "annotations")
        annotations[ANONYMOUS_VOLUMES] = ",".join(sorted(anonymous_claims(definition, [key], claims_of(template))))
        if not self.options.may_sync:
            annotations[CONFIG_HASH] = definition.config_hash(key, image_id)
        workloads.section(template, "metadata", "annotations")[_IMAGE_ID] = image_id
        if (container := template["spec"]["containers"][0])["imagePullPolicy"] == "Always":
            container["imagePullPolicy"] = "IfNotPresent"  # the command has pulled it, and a restart does not

    def _withhold(self, objects: list[JSONObject]) -> list[JSONObject]:
        """Move the objects of the one-off's service to ``withheld``, and return the rest."""
        own = [obj for obj in objects if pod_template(obj) and _key(obj) == self._creation.one_off]
        names = set(map(meta.name, own))
        self.withheld = [*own, *(obj for obj in objects if obj["kind"] == "Service" and served_workload(obj) in names)]
        return [obj for obj in objects if obj not in self.withheld]

    async def _converge(self, release: Release, objects: list[JSONObject]) -> None:
        project, namespace = self.options.name, self.target.namespace
        live = {meta.name(one.workload): one for one in await list_services(self.client, project, namespace)}
        revisions = {meta.name(obj): revision_of(obj) for obj in objects if pod_template(obj)}
        kept = set(live) if self._creation.no_recreate else set()
        # While files are watched, an edit of one service does not start another that has ended.
        settled = {name for name in live if name in revisions and self._revisions.get(name) == revisions[name]}
        named = {meta.name(obj): obj for obj in objects if pod_template(obj)}
        replaced = {name for name in (named.keys() & live.keys()) - kept if self._replaces(named[name], live[name])}
        if ending := {live[name].name for name in replaced}:
            pods = [replica.pod for name in replaced for replica in live[name].replicas]
            await self._fetched.set_aside(lambda pod: meta.uid(pod) in map(meta.uid, pods))
            await self.data.hand_over(lambda writer: writer.name in ending)
        for name in sorted(named.keys() & live.keys()):
            if not replaced.isdisjoint(listed_names(named[name], RESTARTS_WITH_ANNOTATION)):
                await stop_service(self.client, live[name], self._creation.timeout)
                self._report(live[name], "Stopped")
                settled.discard(name)
        addresses = [meta.name(obj) for obj in objects if obj["kind"] == "Service"]
        await self._remover.remove_addresses(revisions.keys() - kept, keep=addresses)

        async def apply(due: list[JSONObject]) -> None:
            for obj in (obj for obj in due if pod_template(obj) and meta.name(obj) in kept):
                await self._scale(live[meta.name(obj)], obj["spec"].get("replicas", 1))
            due = [obj for obj in due if _workload_of(obj) not in kept]
            for obj in due:
                if pod_template(obj) and await self._make_way(obj, live.get(meta.name(obj))):
                    await self._renew_volumes(obj, objects, release)
            await self._deployer.apply(due, release.applied)

        if self._creation.no_start:
            await apply([obj for obj in objects if not pod_template(obj)])
            await self._create(named, apply, replaced)
            return
        await apply([obj for obj in objects if pod_template(obj) and meta.name(obj) in settled])
        starting = {_key(obj): obj for name, obj in named.items() if name not in settled}
        applying = asyncio.Lock()

        async def apply_service(key: str) -> None:
            async with applying:
                await apply([starting[key]])

        staying = {name: live[name] for name in live if name not in replaced}
        services = [_as_it_will_be(key, obj, staying.get(meta.name(obj))) for key, obj in starting.items()]
        assert self._start is not None, "only a build or --no-start does without it"
        try:
            await apply([obj for obj in objects if not pod_template(obj)])
            await self._start(PendingStart(services, ending, apply_service))
        except SextantError:
            await self._create(named, apply)
            raise
        self._revisions = revisions

    async def _create(self, named: dict[str, JSONObject], apply: Apply, replaced: Collection[str] = ()) -> None:
        """Apply the workloads that have never been started or are ``replaced``, so that they wait for ``start``."""
        place = self.options.name, self.target.namespace
        started = {
            meta.name(one.workload) for one in await list_services(self.client, *place) if not one.is_only_created
        }
        new = {name: obj for name, obj in named.items() if name in replaced or name not in started}
        await apply(list(map(_held, new.values())))
        for service in await list_services(self.client, *place):
            if meta.name(service.workload) in new:
                self._report(service, "Created")

    def _replaces(self, workload: JSONObject, live: ProjectService) -> bool:
        return self._creation.forces(live.name) or revision_of(live.workload) != revision_of(workload)

    async def _scale(self, live: ProjectService, replicas: int) -> None:
        """Change only the number of a service's containers. A one-off leaves even that as it is."""
        workload = live.workload
        if self._creation.one_off or workload["spec"].get("replicas", replicas) == replicas:
            return
        if replicas > 1 and meta.annotations(workload).get(ANONYMOUS_VOLUMES):
            raise DevError(f"{live.name} cannot be scaled with --no-recreate: each replica needs its own volumes")
        patch = {"metadata": {"annotations": {CONFIG_HASH: None}}, "spec": {"replicas": replicas}}
        await self.client.patch(DEPLOYMENTS, meta.name(workload), patch, self.target.namespace)

    async def _make_way(self, workload: JSONObject, live: ProjectService | None) -> bool:
        """End the containers that ``workload`` replaces. Return whether none is left."""
        if live is None:
            return True
        is_removed = self._creation.forces(live.name) or live.workload["kind"] != workload["kind"]
        if is_removed or self._replaces(workload, live):
            is_removed |= self._creation.no_start
            self._report(live, "Recreate")
            if is_removed:
                await self._remover.remove_containers(live, self._creation.timeout)
            elif self._creation.timeout is not None:
                await stop_service(self.client, live, self._creation.timeout)
        return is_removed

    async def _renew_volumes(self, workload: JSONObject, objects: list[JSONObject], release: Release) -> None:
        if not (self._creation.renew_anon_volumes and self._creation.forces(_key(workload))):
            return
        names = meta.annotations(workload)[ANONYMOUS_VOLUMES].split(",")
        for claim in (obj for obj in objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind and meta.name(obj) in names):
            if not await self._remover.remove_claim(claim):
                raise DevError(f"the volume {meta.name(claim)} cannot be renewed, as another container uses it")
            await self._deployer.apply([claim], release.applied)

    def _report(self, service: ProjectService, status: str) -> None:
        self._output.report(service.current_replicas, status)


def _held(workload: JSONObject) -> JSONObject:
    """Return a workload that makes no pods until it is started."""
    return workload | {"spec": workload["spec"] | {HOLDING_FIELDS[workload["kind"]]: True}}


def _as_it_will_be(key: str, workload: JSONObject, staying: ProjectService | None) -> ProjectService:
    """Describe a service with the containers that stay, or else with those that it is about to get."""
    return replace(staying or services_of([_held(workload)], [])[0], name=key)


def _key(workload: JSONObject) -> str:
    return meta.annotations(workload)[SERVICE_ANNOTATION]


def _workload_of(obj: JSONObject) -> str:
    """Return the name of the workload that an object is, or leads to; "" if it is shared."""
    if obj["kind"] == "Service":
        return served_workload(obj)
    return meta.name(obj) if pod_template(obj) else ""
