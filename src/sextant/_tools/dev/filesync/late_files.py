"""Sends running containers the files that their predecessors wrote after the build, during the rollout."""

import asyncio
from collections.abc import Collection
from pathlib import Path

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.dev.filesync.syncer import Syncer
from sextant._tools.dev.filesync.transfer import UnreachableError
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.logs import list_pods
from sextant._tools.project.deploying.ports import is_forwarded
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline.base import ProjectPipeline
from sextant._tools.project.sync.planning import plan_files


async def pass_on_late_files(pipeline: ProjectPipeline, release: Release) -> set[str]:
    """Sync what ended pods wrote after the build to their successors. Return the sources that need a rollout."""
    late = pipeline.data.late
    pipeline.data.late = set()
    stale = set()
    if late:
        for name, artifact in release.artifacts.items():
            files, built = await asyncio.to_thread(pipeline.present_and_built, artifact)
            if pipeline.options.may_sync:  # the watch loop syncs the others
                files = await asyncio.to_thread(pipeline.ignored_data, artifact)
            new = [file for file in late & files.keys() if artifact.sources_path and files[file] != built.get(file)]
            if not await sync_late_files(pipeline.client, pipeline.options.name, release, name, new, pipeline.progress):
                stale.add(name)
            elif new and not pipeline.options.may_sync:
                await _wait_for_restart(pipeline, release, name)
    pipeline.data.late_sources |= stale
    return stale


async def _wait_for_restart(pipeline: ProjectPipeline, release: Release, name: str) -> None:
    endpoint = next((one for one in release.endpoints if one.name == name), None)
    patience = Patience(pipeline.client.clock, pipeline.options.timeout_seconds)
    while endpoint and not await is_forwarded(endpoint.port, pipeline.client.clock):
        await patience.sleep_or_raise(DevError(f"{endpoint.url} does not reach {name} after its restart"))


async def sync_late_files(
    client: RestClient, project: str, release: Release, source: str, files: Collection[Path], progress: Progress
) -> bool:
    """Return False if that takes a rollout."""
    plan = await asyncio.to_thread(plan_files, release.artifacts[source], files, files)
    if not plan:
        return plan is not None
    pods = await list_pods(client, project, {change.namespace for change in release.applied if change.namespace})
    try:
        return await Syncer(client, progress).sync(release, source, plan, pods)
    except UnreachableError:
        return False
