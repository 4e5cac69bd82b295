"""Pull-time enforcement: each node mirrors the cluster's image policies to a file that its runtime reads.

The copy stays in effect while the API server is unavailable.
"""

import asyncio
import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import msgspec
import orjson

from sextant._cluster.addons.imagepolicy.definition import POLICIES
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient, Selection

PAUSE_SECONDS = 5.0
_WATCH_SECONDS = 300

logger = logging.getLogger("sextant.imagepolicy")


@dataclass(frozen=True, slots=True)
class MirrorConfig:
    file: Annotated[str, msgspec.Meta(description="The file to write the policies to.")] = ""


class PolicyMirror:
    def __init__(self, client: RestClient, file: Path) -> None:
        self._client = client
        self._file = file

    async def start(self, host: Host) -> None:
        host.spawn(self._run(), name="image-policy")

    async def stop(self) -> None:
        await self._client.close()

    async def _run(self) -> None:
        # A round waits for a change, so the next one follows at once.
        async for attempt in every(
            0,
            "copy of image policies",
            self._client.clock,
            logger,
            first_after=0,
            retry_after=PAUSE_SECONDS,
            complaint="the last image policies stay in force",
            level=logging.INFO,
        ):
            with attempt:
                if not await self._copy_and_wait():
                    await self._client.clock.sleep(PAUSE_SECONDS)

    async def _copy_and_wait(self) -> bool:
        """Write the ClusterImagePolicies to the file, then wait for a change. Return whether they changed."""
        try:
            # discovery is open to a node before it has been given the right to list
            await self._client.call("GET", f"/apis/{POLICIES.api_version}")
        except StatusError as problem:
            if not is_not_found(problem):
                raise
            await asyncio.to_thread(self._write, [])
            return False
        listed = await self._client.list(POLICIES)
        await asyncio.to_thread(self._write, listed["items"])
        since = Selection(resource_version=listed["metadata"]["resourceVersion"])
        watch = await self._client.watch(POLICIES, selection=since, bookmarks=False, timeout_seconds=_WATCH_SECONDS)
        try:
            async with timeout(self._client.clock, _WATCH_SECONDS + 30):
                return bool(await anext(watch.batches(), None))
        finally:
            await watch.close()

    def _write(self, policies: list[JSONObject]) -> None:
        if policies:
            write_atomic(self._file, orjson.dumps({"apiVersion": "v1", "kind": "List", "items": policies}))
        else:
            self._file.unlink(missing_ok=True)


def create(config: MirrorConfig, requires: Deps) -> PolicyMirror:
    """Keep the cluster's ClusterImagePolicies in a file; 'sextant run node' does so for the built-in runtime."""
    if not config.file:
        raise ConfigError("image-policy needs --file, the place for its copy")
    return PolicyMirror(client_for(requires["apiserver"], "system:image-policy", ("system:nodes",)), Path(config.file))


FACTORY = Factory("system", "image-policy", MirrorConfig, create, ("apiserver",))
