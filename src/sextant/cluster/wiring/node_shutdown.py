"""Terminating pods while the node is still up, since their shutdown may need cluster DNS and the API server."""

import logging

from sextant.cluster.layout import Layout
from sextant.cluster.serve import run_loop
from sextant.foundation._reporting import report_progress
from sextant.foundation.clock import SystemClock
from sextant.node.cri import CRIClient, CRIError
from sextant.node.lifecycle.shutdown import end_pods
from sextant.wire.http.client import HttpClient

logger = logging.getLogger("sextant.down")


def end_running_pods(layout: Layout) -> None:
    """Terminate all pods through the node's runtime. If it is unreachable, ``down`` cleans up later."""

    async def end() -> int:
        transport = HttpClient(f"unix://{layout.cri_socket}")
        try:
            await end_pods(CRIClient(transport), SystemClock(), tell=report_progress)
        except CRIError as error:
            logger.info("the node does not end its pods: %s", error)
        finally:
            await transport.close()
        return 0

    run_loop(end())
