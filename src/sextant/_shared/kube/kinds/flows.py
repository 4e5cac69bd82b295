"""What the nodes have seen of their pods' network traffic, as the API server reports it. No I/O.

A flow is all calls from one pod to one address and port that had one outcome. Times are Unix times by the node's
clock. A pod without flows has called nobody only if ``FlowReport.complete`` has it.
"""

import enum
import re
from collections.abc import Iterator
from ipaddress import ip_address
from typing import Final

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL
from sextant._shared.kube.kinds.projects import PROJECT_LABEL

PATH: Final = "/apis/flows.sextant.dev/v1/flows"
RETENTION_SECONDS: Final = 3600
"""How long a record outlasts its last call."""
DNS_PORT: Final = 53
_NAME_LABEL: Final = "app.kubernetes.io/name"
DNS_SEARCH_ANNOTATION: Final = "sextant.dev/dns-search"
"""On a pod: the search domains of its resolv.conf that its spec does not show, separated by spaces."""
SIMULATED: Final = "it is simulated"
"""The reason for which a simulated node is not recorded."""


class Outcome(enum.StrEnum):
    CONNECTED = "connected"
    """The TCP handshake was answered, or a UDP reply came."""
    SENT = "sent"
    """UDP without a reply, which many protocols never send."""
    REFUSED = "refused"
    UNANSWERED = "unanswered"
    DROPPED = "dropped"
    """By a NetworkPolicy, on any node."""

    @property
    def is_failure(self) -> bool:
        return self not in (Outcome.CONNECTED, Outcome.SENT)


class Peer(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """One end of a flow. A destination that was called at a Service's address has ``service`` and no ``pod``.

    ``kind`` and ``workload`` name the pod's controller, such as a Deployment; else the Service of its Compose service,
    its Docker ``Container``, or the Pod itself. They are empty for a Service that has no pods, or several workloads'.
    """

    namespace: str
    kind: str = ""
    workload: str = ""
    pod: str = ""
    uid: str = ""
    service: str = ""

    @property
    def name(self) -> str:
        return self.workload or self.service

    @property
    def workload_key(self) -> tuple[str, str, str]:
        return self.namespace, self.kind, self.workload


class Flow(msgspec.Struct, frozen=True, rename="camel"):
    """The calls of ``source`` to an address and port, as its program gave them. ``protocol`` is TCP or UDP."""

    source: Peer
    address: str
    port: int
    protocol: str
    outcome: Outcome
    count: int
    """Connections, or UDP datagrams. For calls without an answer, it includes TCP's retransmissions."""
    last: float
    name: str = ""
    """The name by which the pod has looked up the address, without a search domain."""
    destination: Peer | None = None
    """None for loopback, for an address outside the cluster, and for a peer that the user may not read."""
    open: int = 0
    """The TCP connections that are established now, however old."""
    dropped_at: str = ""
    """``Egress`` if the source's policies dropped the calls, ``Ingress`` if the destination's did."""
    is_current: bool = False
    """Whether this is a failure that neither a later success nor a successor of the pod has ended."""

    @property
    def is_loopback(self) -> bool:
        return ip_address(self.address).is_loopback

    @property
    def is_routine(self) -> bool:
        """Whether this is a successful call to a name server, or within the pod."""
        return not self.outcome.is_failure and (self.port == DNS_PORT or self.is_loopback)

    @property
    def target(self) -> str:
        """``HOST:PORT``, with the name that was looked up if there is one."""
        host = self.name or (f"[{self.address}]" if ":" in self.address else self.address)
        return f"{host}:{self.port}"


class FailedLookup(msgspec.Struct, frozen=True, rename="camel"):
    """A name that had no address under any search domain. Unusual bytes in it are escaped as in a zone file."""

    source: Peer
    name: str
    count: int
    last: float
    is_current: bool = True


class Unrecorded(msgspec.Struct, frozen=True):
    """A pod whose flows are unknown, or without ``pod``, a whole node."""

    node: str
    reason: str
    pod: Peer | None = None
    is_off: bool = False
    """Whether the node is not meant to record: it is configured so, or simulated."""


class FlowReport(msgspec.Struct, frozen=True):
    flows: tuple[Flow, ...] = ()
    lookups: tuple[FailedLookup, ...] = ()
    recorded: tuple[Peer, ...] = ()
    """The pods that were observed, including those that have ended."""
    overflowed: tuple[Peer, ...] = ()
    """Those of them that had more destinations, sockets or names than a node keeps for one pod."""
    unrecorded: tuple[Unrecorded, ...] = ()
    time: float = 0.0
    late: tuple[Peer, ...] = ()
    """The recorded pods that are older than their node's process, which lacks their earlier lookups."""

    def complete(self) -> set[str]:
        """Return the UIDs of the pods of which the report has all flows and failed lookups."""
        return {pod.uid for pod in self.recorded} - {pod.uid for pod in (*self.overflowed, *self.late)}

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for each node or pod of which flows are missing."""
        for gap in self.unrecorded:
            subject = f"pod {gap.pod.namespace}/{gap.pod.pod}" if gap.pod else f"node {gap.node}"
            yield f"{subject} is not recorded: {gap.reason}"
        for pod in self.overflowed:
            yield f"pod {pod.namespace}/{pod.pod} has more destinations, sockets or names than are kept"
        if self.late:
            yield f"a node's process was restarted, so the earlier lookups of its pods are missing ({len(self.late)})"


class PodRecord(msgspec.Struct, frozen=True):
    """A node's record of one sandbox. Its flows have no destination yet, and none is marked as dropped or current."""

    pod: Peer
    addresses: tuple[str, ...]
    started: float
    ended: float | None = None
    flows: tuple[Flow, ...] = ()
    lookups: tuple[FailedLookup, ...] = ()
    overflowed: bool = False
    problem: str = ""
    """Why the pod is not recorded."""
    is_late: bool = False
    """Whether it ran before the node's process did, within the retention."""


class Drop(msgspec.Struct, frozen=True):
    """Packets that a node's policies have dropped. ``address`` and ``port`` are a pod's, never a Service's."""

    source: str
    address: str
    port: int
    protocol: str
    direction: str
    last: float


class NodeRecord(msgspec.Struct, frozen=True):
    """A node's answer to the API server. ``problem`` says why the node records nothing."""

    pods: tuple[PodRecord, ...] = ()
    drops: tuple[Drop, ...] = ()
    problem: str = ""
    is_off: bool = False


def peer_of(pod: JSONObject) -> Peer:
    """Name a pod's workload from the pod alone, since a node may not read its owners."""
    labels = meta.labels(pod)
    owner = meta.controller_of(pod) or {"kind": "Pod", "name": meta.name(pod)}
    kind, name = owner["kind"], owner["name"]
    if CONTAINER_LABEL in labels and _NAME_LABEL in labels:
        kind = "Service" if PROJECT_LABEL in labels else "Container"
        name = labels[_NAME_LABEL]
    elif kind == "ReplicaSet" and name.endswith(f"-{labels.get('pod-template-hash')}"):
        kind, name = "Deployment", name.rpartition("-")[0]
    elif kind == "Job" and (scheduled := re.fullmatch(r"(.+)-[2-5]\d{7}", name)):  # the minutes since 1970
        kind, name = "CronJob", scheduled[1]
    return Peer(meta.namespace(pod), kind, name, meta.name(pod), meta.uid(pod))
