"""Terminating pods while the node is still up, since their shutdown may need cluster DNS and the API server."""

import logging

from sextant._cluster.layout import Layout
from sextant._cluster.serve import run_loop
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.reporting import report_progress
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.shutdown import end_pods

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
