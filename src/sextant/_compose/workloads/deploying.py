"""What needs ``dev``'s machinery: ``build``, ``watch``, and an ``up`` or ``run`` that has something to change.

A Compose project goes through ``ServicePipeline``. Any other is deployed whole, as by ``dev --once``.
"""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import replace
from types import SimpleNamespace

from sextant._compose.builder import Building
from sextant._compose.context import assignments
from sextant._compose.definition import Definition, load_definition
from sextant._compose.engine.project import project_containers
from sextant._compose.errors import NO_FILE, RefusalError
from sextant._compose.options import ServiceOptions
from sextant._compose.output import show
from sextant._compose.overrides import for_one_off, scaled
from sextant._compose.workloads.pipeline import Convergence, ServicePipeline
from sextant._compose.workloads.placing import placed
from sextant._compose.workloads.pulling import pull_all, pull_needed
from sextant._compose.workloads.reading import folder_options, read_folder, service_options
from sextant._compose.workloads.session import Session
from sextant._project.builds.building import BuildOptions, parse_dockerfile
from sextant._project.builds.options import DevOptions
from sextant._project.builds.release import Project, Release, read_project
from sextant._project.builds.updates import UpdateRecorder
from sextant._project.deploying.target import Target
from sextant._project.errors import DevError
from sextant._project.pipeline.base import ProjectPipeline
from sextant._project.pipeline.release_builder import ReleaseBuilder
from sextant._project.sources.project import BuildKind
from sextant._project.trust.build_grants import parse_ssh
from sextant._project.workloads.required_mounts import require_mounts_of_existing
from sextant._project.workloads.starting import wait_for
from sextant.api._projects import resource_name
from sextant.client._projects import start_service
from sextant.dev._pipeline.loop import WatchLoop, announce
from sextant.dev._pipeline.pipeline import Pipeline
from sextant.foundation.jsonio import JSONObject
from sextant.images.building.cache import BuildCache

_NEED_COMPOSE_FILE = (
    "scale",
    "no_build",
    "no_start",
    "no_recreate",
    "force_recreate",
    "always_recreate_deps",
    "renew_anon_volumes",
    "volume",
    "publish",
    "service_ports",
    "use_aliases",
)


async def deploy(session: Session, flags: SimpleNamespace, names: list[str]) -> None:
    """Carry out ``up`` for the services ``names``. With ``--watch`` this does not return."""
    if not session.definition:
        await _deploy_folder(session, flags, watches=flags.watch)
        return
    named = flags.services or names
    recreated = [*named] if flags.force_recreate or flags.renew_anon_volumes else []
    recreated += [name for name in names if name not in named] if flags.always_recreate_deps else []
    building = Building.NEVER if flags.no_build else Building.ALWAYS if flags.build else Building.MISSING
    how = Convergence(building, recreated, flags.no_recreate, flags.renew_anon_volumes, flags.timeout)
    how = replace(how, only_creates=flags.no_start, wait_seconds=flags.wait_timeout)
    definition = scaled(session.definition, flags.scale)
    await pull_needed(session, definition, names, flags.pull)
    if flags.watch:
        await _watch(session, lambda: scaled(_reload(session, flags.services), flags.scale), names, how)
    else:
        await _run_pipeline(session, definition, names, how)


async def prepare_one_off(session: Session, flags: SimpleNamespace) -> list[JSONObject]:
    """Build a service and start its dependencies. Return its workload, then the Services that a one-off may need."""
    if not session.definition:
        await _deploy_folder(session, flags, watches=False)
        await session.require([flags.service])
        return [(await session.services([flags.service]))[0].workload]
    ports = None if flags.service_ports else flags.publish
    definition = for_one_off(session.definition, flags.service, flags.volume, ports)
    names = [flags.service] if flags.no_deps else definition.with_dependencies([flags.service])
    await pull_needed(session, definition, names, flags.pull)
    building = Building.ALWAYS if flags.build else Building.MISSING
    how = Convergence(building, keeps_existing=not flags.build, withheld=flags.service)
    pipeline = await _run_pipeline(session, definition, names, how)
    for name, entry in () if flags.no_deps else definition.dependencies(flags.service).items():
        try:
            await wait_for(session.client, *session.place, {resource_name(name): entry["condition"]}, session.report)
        except DevError as error:
            if entry["required"]:
                raise
            session.output.warn(f'optional dependency "{name}": {error}')
    return pipeline.withheld


async def watch(session: Session, flags: SimpleNamespace) -> None:
    session.output.shows_builds = not flags.quiet
    await session.open(flags.services, creates=True, runs=True)
    if not (definition := session.definition):
        await _deploy_folder(session, flags, watches=True)
        return
    names = definition.with_dependencies(flags.services or definition.services)
    await pull_needed(session, definition, names, "policy")
    await _watch(session, lambda: _reload(session, flags.services), names, Convergence())


async def build(session: Session, flags: SimpleNamespace) -> None:
    session.output.is_quiet |= flags.quiet or flags.progress == "quiet"
    session.output.builds_use_stdout = True
    await session.open(flags.services, creates=True)
    if definition := session.definition:
        named = flags.services or definition.services
        names = definition.with_dependencies(named) if flags.with_dependencies else named
        names = list(dict.fromkeys([*definition.build_contexts(names), *names]))
        options: DevOptions = service_options(session, lambda: definition, [*filter(definition.builder_of, names)])
        project = await read_project(options, "default")
    else:
        options, project = folder_options(session), await read_folder(session, flags.services)
    options = replace(options, build=BuildOptions(assignments(session, flags.build_arg), ssh=parse_ssh(flags.ssh)))
    if not project.sources:
        session.output.warn("No services to build")
        return
    if flags.pull:
        await pull_all(session, _base_images(project, options, definition))
    async with placed(session, options) as (target, cache):
        cache.reuses_steps = not flags.no_cache
        cache.renews_bases = flags.pull
        if isinstance(options, ServiceOptions):
            how = Convergence(Building.ALWAYS)
            await ServicePipeline(options, target, session.client, cache, how, session.output.event).build()
        else:
            updates = UpdateRecorder(session.client, options, target.namespace)
            await ReleaseBuilder(options, target, cache, updates).build(Release(project, {}, {}), None, ())


def _base_images(project: Project, options: DevOptions, definition: Definition | None) -> list[str]:
    built = map(definition.image, filter(definition.builder_of, definition.services)) if definition else ()
    own = {name.removesuffix(":latest") for name in built}
    sources = (source for source in project.sources if source.kind in (BuildKind.DOCKERFILE, BuildKind.GENERATED))
    bases = (
        source.substitutes.get(name, name)
        for source in sources
        for name in parse_dockerfile(source, options.build).images()
    )
    return [name for name in bases if name.removesuffix(":latest") not in own]


def _reload(session: Session, services: Collection[str]) -> Definition:
    if definition := load_definition(session.choice, services):
        definition.require_complete(services)
        return definition
    raise DevError(NO_FILE)


async def _run_pipeline(
    session: Session, definition: Definition, names: list[str], how: Convergence
) -> ServicePipeline:
    await _check_kept(session, definition, names, how)
    options = service_options(session, lambda: definition, names)
    async with placed(session, options) as (target, cache):
        await _build_contexts(session, options, target, cache, how)
        event, hand_over = session.output.event, getattr(session.settings, "hand_over", None)
        pipeline = ServicePipeline(options, target, session.client, cache, how, event, hand_over=hand_over)
        await pipeline.clean_up(await pipeline.run())
    return pipeline


async def _check_kept(session: Session, definition: Definition, names: list[str], how: Convergence) -> None:
    """Check the mounts of the containers that are started as they are. The pipeline checks those that it creates."""
    if how.keeps_existing:
        kept = [service for service in await session.services(names) if service.name != how.withheld]
        require_mounts_of_existing(definition.model, definition.boundary, kept)


async def _build_contexts(
    session: Session, options: ServiceOptions, target: Target, cache: BuildCache, how: Convergence
) -> None:
    """Build the services that are not started, but whose images other builds use."""
    contexts = options.define().build_contexts(options.services)
    if how.building is not Building.NEVER and not set(contexts) <= set(options.services):
        options = replace(options, services=contexts, may_sync=False)
        await ServicePipeline(options, target, session.client, cache, how, session.output.event).build()


class _ServiceWatch(WatchLoop):
    """``dev``'s loop, which neither prints logs nor says that anything is ready."""

    def __init__(self, pipeline: ProjectPipeline) -> None:
        super().__init__(pipeline, lambda _: None)

    async def _conclude(self, release: Release, *, is_first: bool) -> None:
        if not release.failures:
            await self._pipeline.clean_up(release)
        if is_first:
            show("Watch enabled")


async def _watch(session: Session, define: Callable[[], Definition], names: list[str], how: Convergence) -> None:
    names = list(dict.fromkeys([*names, *await _running_on_engine(session, define())]))
    await _check_kept(session, define(), names, how)
    options = replace(service_options(session, define, names), may_sync=True)
    how = replace(how, building=Building.ALWAYS)  # edits are synced on top of an image of the present files
    async with placed(session, options) as (target, cache):
        await _build_contexts(session, options, target, cache, how)
        event, hand_over = session.output.event, session.settings.hand_over
        pipeline = ServicePipeline(options, target, session.client, cache, how, event, hand_over=hand_over)
        await _ServiceWatch(pipeline).run()


async def _running_on_engine(session: Session, definition: Definition) -> list[str]:
    """Return the services that have to become workloads too, since all of the project's containers make way."""
    containers = await asyncio.to_thread(project_containers, session.layout) if session.record else []
    running = {one.service for one in containers if one.place == session.place and one.is_active and not one.is_one_off}
    return [key for key in definition.services if key in running]


async def _deploy_folder(session: Session, flags: SimpleNamespace, *, watches: bool) -> None:
    given = vars(flags)
    refused = [name for name in _NEED_COMPOSE_FILE if given.get(name)]
    if refused := refused + ["pull"] * (given.get("pull") in ("always", "never")):
        raise RefusalError(f"--{refused[0].replace('_', '-')} needs a Compose file")
    named = [flags.service] if "service" in given else flags.services
    await read_folder(session, named)
    if named:
        session.output.progress("note: a project without a Compose file is deployed whole")
    options = replace(folder_options(session), may_sync=watches)
    async with placed(session, options) as (target, cache):
        for service in await session.all_services():
            if service.workload["kind"] != "Job":
                await start_service(session.client, service)
        pipeline = Pipeline(options, target, session.client, cache)
        if watches:
            await _ServiceWatch(pipeline).run()
        else:
            announce(pipeline, await pipeline.run_once(), lambda _: None)
