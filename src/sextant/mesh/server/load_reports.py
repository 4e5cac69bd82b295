"""The service call graph, built from Envoy's load reports (LRS)."""

from collections import Counter
from collections.abc import AsyncIterator
from typing import Final

from sextant.mesh.server.control import PushController
from sextant.mesh.xds.discovery import Caller
from sextant.mesh.xds.documents import document_of, message
from sextant.mesh.xds.messages import Node
from sextant.mesh.xds.types import message_class
from sextant.wire.grpc.calls import AsyncCall

STREAM_LOAD_STATS: Final = "/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats"
MAX_EDGES: Final = 10_000
_MESSAGES: Final = "envoy.service.load_stats.v3.LoadStats"


class Traffic:
    """Requests (for TCP, connections) and errors since the control plane started, by calling workload and called service."""

    def __init__(self, control: PushController) -> None:
        self.requests = Counter[tuple[str, str]]()
        self.errors = Counter[tuple[str, str]]()
        self._control = control

    async def stream(self, call: AsyncCall) -> AsyncIterator[bytes]:
        source = ""
        while (data := await call.receive()) is not None:
            report = message_class(f"{_MESSAGES}Request").FromString(data)
            if not source:
                node = Node(report.node.id, metadata=document_of(report.node.metadata))
                workload, _ = await self._control.identify(Caller(node, call.peer, tuple(call.metadata)))
                source = f"{workload.name}.{workload.namespace}"
                interval = max(5, len(self._control.discovery.clients) // 100)
                yield message(
                    f"{_MESSAGES}Response", {"send_all_clusters": True, "load_reporting_interval": f"{interval}s"}
                ).SerializeToString()
            for cluster in report.cluster_stats:
                edge = (
                    source[:320],
                    cluster.cluster_name.rpartition("|")[2].removesuffix(f".svc.{self._control.world.domain}")[:255],
                )
                if cluster.cluster_name.startswith("outbound|") and (
                    edge in self.requests or len(self.requests) < MAX_EDGES
                ):
                    for upstream_locality_stat in cluster.upstream_locality_stats:
                        self.requests[edge] += upstream_locality_stat.total_issued_requests
                        self.errors[edge] += upstream_locality_stat.total_error_requests
