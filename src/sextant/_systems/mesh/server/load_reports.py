"""The service call graph, built from Envoy's load reports (LRS)."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from itertools import islice
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from sextant._shared.wire.grpc.calls import AsyncCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.xds.discovery_server import LARGE_REQUEST_BYTES, Caller
from sextant._systems.mesh.xds.documents import document_of, message
from sextant._systems.mesh.xds.messages import Node
from sextant._systems.mesh.xds.types import message_class

STREAM_LOAD_STATS: Final = "/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats"
MAX_EDGES: Final = 10_000
_MESSAGES: Final = "envoy.service.load_stats.v3.LoadStats"


class _Report(NamedTuple):
    """One Envoy load report (LRS), summed by destination host. Only a stream's first report includes the node."""

    node: Node
    requests: Counter[str]
    errors: Counter[str]


class Traffic:
    """Cumulative request and error counts by source workload and destination service.

    For TCP, connections are counted.
    """

    def __init__(self, control: PushController) -> None:
        self.requests = Counter[tuple[str, str]]()
        self.errors = Counter[tuple[str, str]]()
        self._control = control
        self._decoding = asyncio.Lock()

    async def stream(self, call: AsyncCall) -> AsyncIterator[bytes]:
        source = ""
        while (data := await call.receive()) is not None:
            if len(data) <= LARGE_REQUEST_BYTES:
                report = _decode(data, is_first=not source)
            else:
                async with self._decoding:
                    report = await asyncio.to_thread(_decode, data, is_first=not source)
            if not source:
                workload, _ = await self._control.identify(Caller(report.node, call.peer, tuple(call.metadata)))
                source = f"{workload.name}.{workload.namespace}"
                interval = max(5, len(self._control.discovery.clients) // 100)
                yield message(
                    f"{_MESSAGES}Response", {"send_all_clusters": True, "load_reporting_interval": f"{interval}s"}
                ).SerializeToString()
            for host, requests in islice(report.requests.items(), MAX_EDGES):
                edge = (source[:320], host.removesuffix(f".svc.{self._control.world.domain}")[:255])
                if edge in self.requests or len(self.requests) < MAX_EDGES:
                    self.requests[edge] += requests
                    self.errors[edge] += report.errors[host]


def _decode(data: bytes, *, is_first: bool) -> _Report:
    try:
        request = message_class(f"{_MESSAGES}Request").FromString(data)
    except DecodeError as error:
        raise GrpcError(Status.INVALID_ARGUMENT, f"this is no load report: {error}") from error
    node = Node(request.node.id, metadata=document_of(request.node.metadata)) if is_first else Node()
    report = _Report(node, Counter(), Counter())
    for cluster in request.cluster_stats:
        if cluster.cluster_name.startswith("outbound|"):
            host = cluster.cluster_name.rpartition("|")[2]
            for locality in cluster.upstream_locality_stats:
                report.requests[host] += locality.total_issued_requests
                report.errors[host] += locality.total_error_requests
    return report
