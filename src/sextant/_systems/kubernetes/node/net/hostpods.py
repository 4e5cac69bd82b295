"""The ports that the pods in the node's own network need, so that LoadBalancers' ports on loopback can give way.

A pod need not declare its ports. One that has not is recognised by a container that fails with "address already in
use". Such a pod also gets an event that names whoever else holds the port.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer, last_state
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.hostports import (
    EVERY_ADDRESS,
    HOST_PORT_IN_USE,
    LOCAL_PORT_RELEASED,
    LOOPBACK,
    Claim,
    declared_host_ports,
)
from sextant._systems.kubernetes.node.logs.reader import LogOptions, tail_text
from sextant._systems.kubernetes.node.net.holders import PortHolders
from sextant._systems.kubernetes.node.pod.spec import every_container, log_directory

LOG_LINES = 100
_IN_USE = re.compile(r"address (already )?in use|EADDRINUSE|port \S+ (is|was) already in use", re.IGNORECASE)
_NOT_A_PORT = re.compile(r"(?<![\d.])\d\d:\d\d:\d\d|\w\.[a-z]{1,4}:\d+")
"""A time of day, or a line of a source file."""
_LOGGED_PORT = re.compile(r"(?:(?<!\"):|port\W{1,3}|', )(\d{2,5})\b", re.IGNORECASE)
_NUMBER = re.compile(r"(?<![\d.])\d{2,5}(?![\d.])")

logger = logging.getLogger("sextant.node.ports")


@dataclass(frozen=True, slots=True)
class _Failure:
    pod_uid: str
    container: str
    attempt: int


class HostNetworkPods:
    """Follows a node's pods. ``log_root`` has their logs; ``wake`` is called when one that uses the host changes.

    A port is given up only for a pod whose claim to it ``is_honoured``.
    """

    def __init__(
        self,
        client: RestClient,
        node_name: str,
        log_root: Path,
        events: EventRecorder,
        wake: Callable[[], None],
        is_honoured: Callable[[Claim], bool],
    ) -> None:
        self.informer = SharedInformer(client, PODS, selection=Selection(fields=f"spec.nodeName={node_name}"))
        self.holders = PortHolders(self.informer.lister.list, is_honoured)
        self._is_honoured = is_honoured
        self._log_root = log_root
        self._events = events
        self._examined: set[_Failure] = set()
        self._needed: dict[str, set[int]] = {}
        self._wake = wake
        self.informer.add_handler(
            EventHandler(
                lambda pod, _is_initial: self._changed(pod),
                lambda _old, pod: self._changed(pod),
                lambda pod: self._changed(last_state(pod)),
            )
        )

    def _changed(self, pod: JSONObject) -> None:
        if pod["spec"].get("hostNetwork") or any(declared_host_ports(meta.namespace(pod), pod["spec"])):
            self._wake()

    async def needed_ports(self, published: Collection[int]) -> dict[int, str]:
        """Name the pod that needs each TCP port of loopback. ``published`` are the ports that LoadBalancers have now.

        A port that a pod failed to bind stays that pod's until the pod is deleted.
        """
        pods = {meta.uid(pod): pod for pod in self.informer.lister.list() if pod["spec"].get("hostNetwork")}
        failures = {failure for pod in pods.values() for failure in _failures(pod)}
        self._needed = {uid: ports for uid, ports in self._needed.items() if uid in pods}
        for failure in failures - self._examined:
            await self._examine(pods[failure.pod_uid], failure, published)
        self._examined = failures
        needed = {
            port: f"the pod {meta.key_of(pods[uid])}"
            for uid, ports in self._needed.items()
            for port in ports
            if self._may_have(pods[uid], port)
        }
        declared = self.holders.pods_by_port([LOOPBACK])
        return needed | {port: name for (port, protocol), name in declared.items() if protocol == "TCP"}

    def _may_have(self, pod: JSONObject, port: int) -> bool:
        return self._is_honoured(Claim(meta.namespace(pod), "hostPort", EVERY_ADDRESS, port))

    async def _examine(self, pod: JSONObject, failure: _Failure, published: Collection[int]) -> None:
        directory = log_directory(pod, self._log_root) / failure.container
        try:
            log = await asyncio.to_thread(tail_text, directory, failure.attempt, LogOptions(tail_lines=LOG_LINES))
        except OSError as error:
            logger.info("the log of %s in the pod %s cannot be read: %s", failure.container, meta.key_of(pod), error)
            return
        container = next(spec for spec in every_container(pod) if spec["name"] == failure.container)
        ports = contested_ports(log.decode(errors="replace"), container)
        await self.holders.refresh(ports)
        for port in sorted(ports):
            if port in published and self._may_have(pod, port):
                self._needed.setdefault(failure.pod_uid, set()).add(port)
                message = f"a LoadBalancer gives up {LOOPBACK}:{port}, so it is free when the container restarts"
                self._events.normal(pod, LOCAL_PORT_RELEASED, message)
            elif holder := self.holders.listener(port, "TCP") or self.holders.listener(port, "UDP"):
                self._events.warning(pod, HOST_PORT_IN_USE, f"port {port} of the node is held by {holder}")


def contested_ports(log: str, container: JSONMapping) -> set[int]:
    """Return the ports that a container may have failed to bind; none unless its ``log`` says that one is in use.

    They are those on the lines that say so. Where these name none, as Python's do, they are the numbers in the
    container's command, variables, ports and probes.
    """
    lines = [line for line in log.splitlines() if _IN_USE.search(line)]
    numbers = [number for line in lines for number in _LOGGED_PORT.findall(_NOT_A_PORT.sub("", line))]
    if lines and not numbers:
        fields = ("command", "args", "env", "ports", "livenessProbe", "readinessProbe", "startupProbe")
        numbers = _NUMBER.findall(orjson.dumps([container.get(name) for name in fields]).decode().replace("\\", " "))
    return set(map(int, numbers))


def _failures(pod: JSONObject) -> Iterator[_Failure]:
    """Yield the latest run of each container if it has ended."""
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        state, restarts = container.get("state") or {}, container.get("restartCount", 0)
        if "terminated" in state or ("waiting" in state and "terminated" in (container.get("lastState") or {})):
            yield _Failure(meta.uid(pod), container["name"], restarts)
