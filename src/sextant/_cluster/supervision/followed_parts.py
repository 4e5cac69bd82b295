"""Keeps the disabled parts of a node that joined a cluster equal to those of its control plane."""

import asyncio
import logging
import os
import signal
import threading
from functools import cache
from typing import Final

from msgspec.structs import replace

from sextant._cluster.bundled.parts import NODE_PARTS, POD_NETWORK
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, save_settings
from sextant._cluster.supervision.node_resources import has_pod_network
from sextant._cluster.wiring.join import connected
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import bundled
from sextant._shared.wire.http.messages import TransportError

CHECK_SECONDS: Final = 15.0
_ANSWER_SECONDS: Final = 5.0

logger = logging.getLogger("sextant.join")


def follow_disabled_parts(layout: Layout, settings: ClusterSettings, api: ClientConfig) -> ClusterSettings:
    """Return ``settings`` with the cluster's disabled parts. A later change ends the process, for a restart."""

    async def at_start() -> tuple[str, ...]:
        async with connected(api) as client:
            return await sync_disabled_parts(layout, client)

    async def watch() -> None:
        async with connected(api) as client:
            async for attempt in every(CHECK_SECONDS, "check of disabled parts", client.clock, logger):
                with attempt:
                    if NODE_PARTS.intersection(await sync_disabled_parts(layout, client)) != NODE_PARTS & set(disabled):
                        logger.info("the cluster's disabled parts have changed: restarting")
                        os.kill(os.getpid(), signal.SIGTERM)
                        return

    disabled = asyncio.run(at_start())
    threading.Thread(target=lambda: asyncio.run(watch()), name="disabled parts", daemon=True).start()
    return replace(settings, disabled=disabled)


async def sync_disabled_parts(layout: Layout, client: RestClient) -> tuple[str, ...]:
    """Save the cluster's disabled parts in the node's settings, and return them. Without an answer, nothing changes.

    The pod network changes only while the node has none, that is after ``sextant down`` or a reboot.
    """
    settings = load_settings(layout) or ClusterSettings()
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            record = await client.get(CONFIGMAPS, bundled.CONFIG_MAP, bundled.NAMESPACE)
        disabled = set((record.get("data") or {}).get(bundled.DISABLED_KEY, "").split())
        if (POD_NETWORK in disabled) != (POD_NETWORK in settings.disabled) and has_pod_network(layout):
            _warn_once()
            disabled ^= {POD_NETWORK}
        if disabled != set(settings.disabled):
            save_settings(layout, settings := replace(settings, disabled=tuple(sorted(disabled))))
    except (SextantError, TransportError, OSError) as error:
        logger.debug("the cluster's disabled parts were not read: %s", error)
    return settings.disabled


@cache
def _warn_once() -> None:
    logger.warning("the cluster's pod network has changed: run 'sextant down' and 'sextant up' on this machine")
