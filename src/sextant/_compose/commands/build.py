"""``build``. Images are the node's, so it is the same for both forms of a project."""

from dataclasses import dataclass, replace
from typing import Annotated

from sextant._compose.cluster.placing import placed
from sextant._compose.cluster.pulling import pull_all
from sextant._compose.cluster.reading import folder_options, read_folder, service_options
from sextant._compose.cluster.session import Session
from sextant._compose.commands.images import PushOptions, push
from sextant._compose.context import assignments
from sextant._compose.creation import Creation
from sextant._compose.definition import Definition
from sextant._compose.dispatch import run_in_session
from sextant._compose.flags import Flag, Services
from sextant._compose.options import ServiceOptions
from sextant._compose.settings import Command, Progress, Settings
from sextant._compose.workloads.pipeline import ServicePipeline
from sextant._project.builds.building import BuildOptions, parse_dockerfile
from sextant._project.builds.options import DevOptions
from sextant._project.builds.release import Project, Release, read_project
from sextant._project.builds.updates import UpdateRecorder
from sextant._project.pipeline.release_builder import ReleaseBuilder
from sextant._project.sources.project import BuildKind
from sextant._project.trust.build_grants import parse_ssh


@dataclass(frozen=True, kw_only=True)
class BuildFlags:
    build_arg: Annotated[tuple[str, ...], Flag("--build-arg", "Set a build argument; repeatable.", "NAME[=VALUE]")] = ()
    ssh: Annotated[
        tuple[str, ...], Flag("--ssh", "Let builds use an SSH key, or with 'default' your agent.", "ID[=PATH]")
    ] = ()
    no_cache: Annotated[bool, Flag("--no-cache", "Run every step of a Dockerfile again.")] = False
    pull: Annotated[bool, Flag("--pull", "Pull the base images again.")] = False
    push: Annotated[bool, Flag("--push", "Push the images afterwards.")] = False
    with_dependencies: Annotated[bool, Flag("--with-dependencies", "Also build the services that they depend on.")] = (
        False
    )
    quiet: Annotated[bool, Flag("-q --quiet", "Print nothing but errors.")] = False
    parallel: Annotated[bool, Flag("--parallel")] = False
    compress: Annotated[bool, Flag("--compress")] = False
    force_rm: Annotated[bool, Flag("--force-rm")] = False
    progress: Progress = None
    services: Services = ()


def build(settings: Settings, flags: BuildFlags) -> None:
    run_in_session(settings.quiet_if(flags.quiet or flags.progress == "quiet"), lambda session: _build(session, flags))
    if flags.push:
        push(settings, PushOptions(include_deps=flags.with_dependencies, quiet=flags.quiet, services=flags.services))


async def _build(session: Session, flags: BuildFlags) -> None:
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
            await ServicePipeline(options, target, session.client, cache, Creation(build=True), session.output).build()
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


BUILD = Command(BuildFlags, build)
