"""Runs the pipeline for an ``up``, ``run`` or ``watch`` that has something to change.

A Compose project goes through ``ServicePipeline``. Any other is deployed whole, as by ``dev --once``.
"""

from collections.abc import Callable
from dataclasses import replace

from sextant._compose.cluster.placing import placed
from sextant._compose.cluster.pulling import pull_needed
from sextant._compose.cluster.reading import folder_options, read_folder, service_options
from sextant._compose.cluster.session import Session
from sextant._compose.creation import Creation
from sextant._compose.definition import Definition
from sextant._compose.errors import RefusalError
from sextant._compose.options import ServiceOptions
from sextant._compose.workloads.pending import Start
from sextant._compose.workloads.pipeline import ServicePipeline
from sextant._project.deploying.target import Target
from sextant._project.pipeline.base import HandOver
from sextant._project.workloads.requirements import require_mounts_of_existing
from sextant.client._projects import start_service
from sextant.foundation.jsonio import JSONObject
from sextant.images.building.cache import BuildCache


async def deploy(
    session: Session, names: list[str], creation: Creation, hand_over: HandOver | None, start: Start
) -> list[JSONObject]:
    """Bring the services ``names`` up to date. Return the workload of the one-off, if any, and then its Services."""
    definition = session.definition
    assert definition is not None, "a folder without one has `deploy_folder`"
    await _prepare(session, definition, names, creation)
    options = service_options(session, lambda: definition, names)
    async with placed(session, options) as (target, cache):
        await _build_contexts(session, options, target, cache, creation)
        pipeline = ServicePipeline(
            options, target, session.client, cache, creation, session.output, start=start, hand_over=hand_over
        )
        await pipeline.clean_up(await pipeline.run())
    return pipeline.withheld


async def watch(
    session: Session,
    define: Callable[[], Definition],
    names: list[str],
    creation: Creation,
    hand_over: HandOver | None,
    start: Start,
) -> None:
    """Deploy the services ``names`` whenever their files change. ``define`` reads the Compose files again."""
    assert session.settings.dev is not None, "the command line supplies it"
    await _prepare(session, define(), names, creation)
    options = replace(service_options(session, define, names), may_sync=True)
    creation = replace(creation, build=True)  # edits are synced on top of an image of the present files
    async with placed(session, options) as (target, cache):
        await _build_contexts(session, options, target, cache, creation)
        pipeline = ServicePipeline(
            options, target, session.client, cache, creation, session.output, start=start, hand_over=hand_over
        )
        await session.settings.dev.watch(pipeline)


async def deploy_folder(session: Session, creation: Creation, *, watches: bool) -> None:
    assert session.settings.dev is not None, "the command line supplies it"
    if creation.pull in ("always", "never"):
        raise RefusalError("--pull needs a Compose file")
    await read_folder(session, creation.services)
    if creation.services:
        session.output.progress("note: a project without a Compose file is deployed whole")
    options = replace(folder_options(session), may_sync=watches)
    async with placed(session, options) as (target, cache):
        for service in await session.all_services():
            if service.workload["kind"] != "Job":
                await start_service(session.client, service)
        await session.settings.dev.deploy_folder(options, target, session.client, cache)


async def _prepare(session: Session, definition: Definition, names: list[str], creation: Creation) -> None:
    """Pull images, and check the mounts of the containers that are kept. The pipeline checks those that it creates."""
    await pull_needed(session, definition, names, creation.pull)
    if creation.no_recreate:
        kept = [service for service in await session.services(names) if service.name != creation.one_off]
        require_mounts_of_existing(definition.model, definition.boundary, kept)


async def _build_contexts(
    session: Session, options: ServiceOptions, target: Target, cache: BuildCache, creation: Creation
) -> None:
    """Build the services that are not started, but whose images other builds use."""
    contexts = options.define().build_contexts(options.services)
    if not creation.no_build and not set(contexts) <= set(options.services):
        options = replace(options, services=contexts, may_sync=False)
        await ServicePipeline(options, target, session.client, cache, creation, session.output).build()
