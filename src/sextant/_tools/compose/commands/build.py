"""``build``. Images are the node's, so it also works while ``dev`` runs the project."""

from dataclasses import dataclass, replace
from typing import Annotated

from sextant._tools.compose.builder import Building, ServiceBuilder
from sextant._tools.compose.cluster.placing import placed
from sextant._tools.compose.cluster.pulling import pull_all
from sextant._tools.compose.cluster.reading import service_options
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.commands.images import PushOptions, push
from sextant._tools.compose.context import assignments
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.dispatch import run_in_session
from sextant._tools.compose.flags import Flag, Services
from sextant._tools.compose.settings import Command, Progress, Settings
from sextant._tools.project.builds.building import BuildOptions, parse_dockerfile
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project, Release, read_project
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.containers.demands import refuse_unmet
from sextant._tools.project.sources.project import BuildKind
from sextant._tools.project.trust.build_grants import parse_ssh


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
    definition = await session.open(flags.services)
    options = service_options(session, lambda: definition, _built_services(definition, flags))
    options = replace(options, build=BuildOptions(assignments(session, flags.build_arg), ssh=parse_ssh(flags.ssh)))
    project = await read_project(options, "default")
    if not project.sources:
        session.output.warn("No services to build")
        return
    if flags.pull:
        await pull_all(session, _base_images(project, options, definition))
    async with placed(session, options) as (target, cache):
        cache.reuses_steps = not flags.no_cache
        cache.renews_bases = flags.pull
        release = Release(await read_project(options, target.namespace), {}, {})
        _check_build_keys(session, release.project)
        updates = UpdateRecorder(session.client, options, target.namespace)
        builder = ServiceBuilder(options, target, cache, Building.ALWAYS, session.output.event, updates)
        await builder.build(release, None, ())


def _built_services(definition: Definition, flags: BuildFlags) -> list[str]:
    """Return the chosen services that have a build, after those whose images these builds use."""
    named = flags.services or definition.services
    chosen = definition.with_dependencies(named) if flags.with_dependencies else named
    needed = dict.fromkeys([*definition.build_contexts(chosen), *chosen])
    return list(filter(definition.builder_of, needed))


def _check_build_keys(session: Session, project: Project) -> None:
    """Refuse the keys of ``build`` that cannot be honoured, and warn of those that are ignored."""
    compose = project.contents.compose
    refuse_unmet(one for one in compose.unmet if one.key.startswith("build"))
    for warning in compose.warnings:
        if warning.is_about("build") or warning.variable:
            session.output.warn(warning.text)


def _base_images(project: Project, options: DevOptions, definition: Definition) -> list[str]:
    built = map(definition.image, filter(definition.builder_of, definition.services))
    own = {name.removesuffix(":latest") for name in built}
    sources = (source for source in project.sources if source.kind in (BuildKind.DOCKERFILE, BuildKind.GENERATED))
    bases = (
        source.substitutes.get(name, name)
        for source in sources
        for name in parse_dockerfile(source, options.build).images()
    )
    return [name for name in bases if name.removesuffix(":latest") not in own]


BUILD = Command(BuildFlags, build)
