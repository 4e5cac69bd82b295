"""Sends running containers the files that their predecessors wrote after the build, during the rollout."""

import asyncio
from collections.abc import Collection
from pathlib import Path

from sextant._project.builds.release import Release
from sextant._project.deploying.logs import list_pods
from sextant._project.sync.planning import plan_files
from sextant.client.rest import RestClient
from sextant.dev.filesync.syncer import Syncer
from sextant.dev.filesync.transfer import UnreachableError
from sextant.images.building.steps import Progress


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
