"""Joins ``compose`` to ``dev``, for the workloads that are watched and for the folders without a Compose file."""

from typing import TYPE_CHECKING

from sextant.cli.output import show

if TYPE_CHECKING:
    from sextant._project.builds.options import DevOptions
    from sextant._project.deploying.target import Target
    from sextant._project.pipeline.base import ProjectPipeline
    from sextant.client.rest import RestClient
    from sextant.images.building.cache import BuildCache


class DevLoop:
    """The ``Dev`` of ``sextant._compose.settings``. It imports ``dev`` only when it is used."""

    async def watch(self, pipeline: "ProjectPipeline") -> None:
        from sextant.dev._pipeline.loop import QuietWatchLoop

        await QuietWatchLoop(pipeline, lambda: show("Watch enabled")).run()

    async def deploy_folder(
        self, options: "DevOptions", target: "Target", client: "RestClient", cache: "BuildCache"
    ) -> None:
        from sextant.dev._pipeline.loop import announce
        from sextant.dev._pipeline.pipeline import Pipeline

        pipeline = Pipeline(options, target, client, cache)
        if options.may_sync:
            await self.watch(pipeline)
        else:
            announce(pipeline, await pipeline.run_once(), lambda _: None)
