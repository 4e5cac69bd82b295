"""``verify_senders``: a resource's namespace, pod and workload come from its connection, whatever it claims.

Only resources are decoded, except for metrics that mention ``k8s`` below their resource.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, ip_address, ip_network
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.relayed import relayed_sender
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.processors.k8s_attributes.config import SenderVerification, is_service_account
from sextant._systems.collector.processors.k8s_attributes.owners import Object
from sextant._systems.collector.processors.k8s_attributes.pods import PodCache

WAIT_SECONDS: Final = 5.0
"""How long a request waits for the API to report its sender: a pod may send before its status has its address."""
_POLL_SECONDS: Final = 0.05
_PATIENCE_SECONDS: Final = 60.0
"""For this long, an address that was awaited in vain is not awaited again."""
_MAX_STRANGERS: Final = 4096
_ALWAYS_SET: Final = ("k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid")
_IDENTITY: Final = re.compile(
    r"k8s_+(?:(?:namespace|node|pod|deployment|replicaset|statefulset|daemonset|job|cronjob)_+(?:name|uid)"
    r"|pod_+(?:ip|hostname|start_+time))"
)
_NOT_IN_LABELS: Final = re.compile(r"[^a-zA-Z0-9]")


@dataclass(frozen=True, slots=True)
class Sender:
    """The peer of a connection that is not trusted. ``pod`` is None if no pod has its address."""

    address: str
    pod: Object | None


class SenderVerifier:
    """Finds the pod behind a connection, and replaces what it claims about itself."""

    def __init__(self, config: SenderVerification, pods: PodCache, clock: Clock) -> None:
        self._pods = pods
        self._clock = clock
        self._accounts = frozenset(filter(is_service_account, config.trusted))
        self._networks = [ip_network(entry, strict=False) for entry in config.trusted if entry not in self._accounts]
        self._relayed = IPv4Network(config.relayed_pod_network) if config.relayed_pod_network else None
        self._reserved_jobs = frozenset(config.reserved_jobs)
        self._strangers: dict[str, float] = {}
        self._untrusted_address = lru_cache(maxsize=4096)(self._classify)

    def _classify(self, peer: str) -> str:
        """Return the address of the sender behind ``peer``; "" if it is trusted, or the data had no connection."""
        try:
            address = ip_address(peer)
        except ValueError:
            return ""
        if self._relayed is not None and isinstance(address, IPv4Address):
            address = relayed_sender(address, self._relayed)
        return "" if any(address in network for network in self._networks) else str(address)

    def sender(self, peer: str) -> Sender | None:
        """Return the sender at a connection's address, or None if what it claims is believed."""
        if not (address := self._untrusted_address(peer)):
            return None
        pod = self._pods.at_address(address)
        if pod is not None and self._accounts and self._pods.holds_address(pod):
            account = f"{pod['metadata'].get('namespace')}/{pod['spec'].get('serviceAccountName') or 'default'}"
            if account in self._accounts:
                return None
        return Sender(address, pod)

    async def wait_for_pod(self, peer: str) -> None:
        """Wait briefly for news of a sender's address, unless a running pod is known to have it."""
        if not (address := self._untrusted_address(peer)):
            return
        former = self._pods.at_address(address)
        if former is not None and self._pods.holds_address(former):
            return
        deadline = self._clock.monotonic() + WAIT_SECONDS
        if self._clock.monotonic() < self._strangers.get(address, float("-inf")):
            return
        while self._pods.at_address(address) is former:
            if self._clock.monotonic() >= deadline:
                if len(self._strangers) >= _MAX_STRANGERS:
                    self._strangers.clear()
                self._strangers[address] = deadline + _PATIENCE_SECONDS
                return
            await self._clock.sleep(_POLL_SECONDS)

    def replace_identity(self, attributes: Map, sender: Sender) -> None:
        """Give a resource its sender's namespace and pod, and correct or remove the rest of the identity it claims."""
        truth = {} if sender.pod is None else self._identity(sender.pod)
        missing, false = set(_ALWAYS_SET), set()
        for pair in attributes:
            key = pair.key
            if _is_identity(key):
                missing.discard(key)
                if not pair.value.string_value or pair.value.string_value != truth.get(key):
                    false.add(key)
        if false:
            attributes.keep_if(lambda pair: pair.key not in false)
        for key in sorted((missing | false) & truth.keys()):
            attributes.put(key, truth[key])

    def leave_reserved_jobs(self, attributes: Map, sender: Sender) -> None:
        """Make sure that Prometheus derives a ``job`` label from a resource, and none of the reserved ones.

        The label is ``service.namespace/service.name``. Without a service name, a data point could set it.
        """
        names = [pair.value.string_value for pair in attributes if pair.key == "service.name"]
        if len(names) != 1 or not names[0]:
            names = [next(filter(None, names), "unknown_service")]
            attributes.keep_if(lambda pair: pair.key != "service.name")
            attributes.put("service.name", names[0])
        if names[0] in self._reserved_jobs:
            attributes.keep_if(lambda pair: pair.key != "service.namespace")
            attributes.put("service.namespace", sender.pod["metadata"]["namespace"] if sender.pod else "unknown")

    def _identity(self, pod: Object) -> Mapping[str, str]:
        metadata = pod["metadata"]
        identity = self._pods.owners(pod) | {
            "k8s.namespace.name": metadata.get("namespace", ""),
            "k8s.pod.name": metadata["name"],
            "k8s.pod.uid": metadata["uid"],
            "k8s.pod.ip": (pod.get("status") or {}).get("podIP") or "",
            "k8s.pod.hostname": pod["spec"].get("hostname") or metadata["name"],
            "k8s.pod.start_time": metadata.get("creationTimestamp") or "",
            "k8s.node.name": pod["spec"].get("nodeName") or "",
        }
        return {key: value for key, value in identity.items() if value}


def export_point_identities(metrics: Any) -> None:
    """Prefix data point attributes that would override the resource's identity as labels with ``exported.``.

    Prometheus does the same to the labels of a scraped target. ``metrics`` is a decoded ``MetricsData``.
    """
    for resource in metrics.resource_metrics:
        for metric in (metric for scope in resource.scope_metrics for metric in scope.metrics):
            for point in getattr(metric, kind).data_points if (kind := metric.WhichOneof("data")) else ():
                for pair in point.attributes:
                    if _is_identity(pair.key):
                        pair.key = f"exported.{pair.key}"


def _is_identity(key: str) -> bool:
    """Whether an attribute names a namespace, node, pod or workload, in any spelling that gives the same label."""
    return key.startswith("k8s") and _IDENTITY.fullmatch(_NOT_IN_LABELS.sub("_", key)) is not None
