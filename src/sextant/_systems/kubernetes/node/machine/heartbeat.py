"""Node status updates: polls the runtime every ten seconds, and writes on change or every five minutes.

Upstream counterpart: kubelet's ``syncNodeStatus`` and runtime state.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.machine.registration import Health, NodeRegistration, node_status, signature

STATUS_SECONDS = 300.0
CHECK_SECONDS = 10.0

logger = logging.getLogger("sextant.node.nodestatus")


class NodeHeartbeat:
    """Updates the Node's status. ``network_problem`` says why Services are broken: "" if they work, None if unknown."""

    def __init__(
        self,
        cri: CRIClient,
        registration: NodeRegistration,
        clock: Clock,
        network_problem: Callable[[], str | None],
        devices: Callable[[], dict[str, tuple[int, int]]] = dict,
        *,
        resources: NodeCapacity | None = None,
        pressures: Callable[[], frozenset[str]] = frozenset,
        stuck_pods: Callable[[], str] = str,
        network_untested: Callable[[], str] = str,
        route_overlap: Callable[[], str] = str,
        has_dns: bool = True,
    ) -> None:
        self._has_dns = has_dns
        self._route_overlap = route_overlap
        self._network_untested = network_untested
        self._resources = resources
        self._pressures = pressures
        self._stuck_pods = stuck_pods
        self._cri = cri
        self._registration = registration
        self._clock = clock
        self._network_problem = network_problem
        self._version: JSONObject = {}
        self._written = ""
        self._devices = devices
        self._woken = asyncio.Event()
        self._written_at = 0.0

    async def register(self, version: JSONObject) -> None:
        """Create or take over the Node and write its first status.

        ``version`` is the runtime's CRI Version response.
        """
        self._version = version
        health = await self.look()
        await self._registration.register(_labels(version, health))
        await self._write(await self._status(health))

    def wake(self) -> None:
        self._woken.set()

    async def run(self) -> None:
        async for attempt in every(
            CHECK_SECONDS,
            "node status",
            self._clock,
            logger,
            first_after=0,
            wake=self._woken,
            complaint="the node's status was not written",
        ):
            self._woken.clear()
            with attempt:
                await self.refresh()

    async def refresh(self) -> None:
        """Write the status if it changed or the report interval has passed."""
        status = await self._status(await self.look())
        is_old = self._clock.monotonic() - self._written_at >= STATUS_SECONDS
        if is_old or signature(status) != self._written or await self._is_given_up():
            await self._write(status)

    async def _is_given_up(self) -> bool:
        """Whether the control plane marked the Node's state Unknown, as it does after missed heartbeats."""
        await self._registration.refresh()
        conditions = (self._registration.node.get("status") or {}).get("conditions") or ()
        return any((condition["type"], condition["status"]) == ("Ready", "Unknown") for condition in conditions)

    async def look(self) -> Health:
        """Query the runtime's health."""
        try:
            reply = await self._cri.status()
        except CRIError as error:
            return Health(f"container runtime is down: {error}", self._network_problem())
        conditions = (reply.get("status") or {}).get("conditions") or []
        bad = [
            condition
            for condition in conditions
            if not condition.get("status") and condition["type"] in ("RuntimeReady", "NetworkReady")
        ]
        problem = "; ".join(
            f"{condition.get('reason') or condition['type']}: {condition.get('message', '')}" for condition in bad
        )
        info = orjson.loads((reply.get("info") or {}).get("sextant") or b"{}")
        return Health(
            problem,
            self._network_problem(),
            info.get("tier") or "",
            tuple(info.get("clamped") or ()),
            tuple(reply.get("runtimeHandlers") or ()),
            bool((reply.get("features") or {}).get("supplementalGroupsPolicy")),
        )

    async def _status(self, health: Health) -> JSONObject:
        images: list[JSONObject] = []
        if not health.problem:
            try:
                self._version = await self._cri.version()
                images = await self._cri.images()
            except CRIError as error:
                logger.info("images were not listed: %s", error)
        health = replace(
            health,
            pressures=self._pressures(),
            stuck_pods=self._stuck_pods(),
            network_untested=self._network_untested(),
            route_overlap=self._route_overlap(),
            has_dns=self._has_dns,
        )
        facts = self._registration.facts
        status = await asyncio.to_thread(node_status, facts, self._version, images, health, self._resources)
        for name, counts in self._devices().items():
            status["capacity"][name], status["allocatable"][name] = map(str, counts)
        return status

    async def _write(self, status: JSONObject) -> None:
        await self._registration.write_status(status)
        self._written, self._written_at = signature(status), self._clock.monotonic()


def _labels(version: JSONObject, health: Health) -> dict[str, str]:
    labels = {"sextant.dev/runtime": str(version.get("runtimeName") or "unknown")}
    if health.tier:
        labels["sextant.dev/isolation"] = health.tier
    return labels
