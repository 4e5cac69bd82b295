"""NetworkPolicy enforcement: keeps the nftables rules in sync with the API.

Promises: a container starts only after the policies are listed and enforced for its pod; rules persist across agent
restarts. Other nodes' pods are watched only once a policy exists.

The rules see a packet that goes straight from pod to pod by ``br_netfilter``, or else by ``bridge_routing``. If neither
works, containers wait. The rules are written all the same, so they take effect as soon as the module is loaded.
"""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.nftables import TableWatch
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import ProgramError, output_of
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError, InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.resources import NAMESPACES, NETWORKPOLICIES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.flows import Drop
from sextant._systems.kubernetes.node.flows.drops import PolicyDrops
from sextant._systems.kubernetes.node.net.bridge_routing import BridgeRouting
from sextant._systems.kubernetes.node.net.policyrules import REMOVAL, TABLE, Cluster, member_of, ruleset

SETTLE_SECONDS = 0.1
LIST_SECONDS = 30.0

logger = logging.getLogger("sextant.node.policies")


class PolicyEnforcer:
    """The NetworkPolicy controller of one node, inactive until started.

    ``gateway`` and ``dns`` are the addresses of the node's model server and of its DNS server, if it has them.
    """

    def __init__(
        self,
        client: RestClient,
        node_name: str,
        bridge: str,
        gateway: str = "",
        *,
        records_drops: bool = False,
        dns: str = "",
    ) -> None:
        self._records_drops = records_drops
        self._drops = PolicyDrops(TABLE.partition(" ")[2])
        self._gateway = gateway
        self._dns = dns
        self._seal = TableSeal(TABLE)
        self._failure = ""
        self._node_name = node_name
        self._bridge = bridge
        self._routing = BridgeRouting(bridge)
        self._informers = InformerFactory(client)
        self._policies = self._informers.informer(NETWORKPOLICIES)
        self._changed = asyncio.Event()
        self._applying = asyncio.Lock()
        self._handler = EventHandler(self._note, self._note, self._note)
        self._starting: dict[str, JSONObject] = {}  # pods whose address the API may not have yet, by uid
        self._written = ""
        self._is_started = False

    @property
    def _awaits_list(self) -> bool:
        return self._is_started and not self._policies.has_synced

    @property
    def problem(self) -> str:
        """Why the policies are not enforced, so that pods are held back; "" if they are."""
        if not self._awaits_list:
            return self._failure
        reflector = self._policies.reflector
        problem = f"network policies are not listed yet: {reflector.last_error or 'no answer yet'}"
        if reflector.refused.is_set():
            problem += "; let nodes list and watch them, or use 'sextant up --disable network-policy'"
        return problem

    async def start(self, host: Host) -> None:
        self._is_started = True
        self._policies.add_handler(self._handler)
        host.spawn(self._informers.run(), name="policy informers")
        host.spawn(guard("policies", self._follow, host.clock, Backoff(0.5, 30.0), logger), name="policies")
        host.spawn(guard("routing", self._keep_routing, host.clock, Backoff(0.5, 30.0), logger), name="bridge routing")
        try:
            await self._informers.wait_synced(LIST_SECONDS)
        except CacheSyncTimeoutError as error:
            logger.warning("containers on the pod network wait for the network policies: %s", error)

    async def withdraw(self) -> None:
        """Remove the rules that an earlier agent left, instead of starting."""
        try:
            await output_of("nft", "-f", "-", stdin=REMOVAL.encode())
            await self._routing.turn_off()
        except (ProgramError, OSError) as error:
            logger.warning("the rules of network policies were not removed: %s", error)

    async def isolate(self, pod: JSONObject) -> None:
        """Wait until the policy rules include the pod's IP.

        Raises:
            OSError: the policies are not listed yet, or its namespace has one and the rules cannot be set.

        """
        if self._awaits_list and member_of(pod):
            raise OSError(self.problem)
        policies = [policy for policy in self._policies.lister.list() if meta.namespace(policy) == meta.namespace(pod)]
        if not policies or not member_of(pod):
            return
        self._starting[meta.uid(pod)] = pod
        try:
            await self._apply()
        except (ProgramError, CacheSyncTimeoutError) as error:
            raise OSError(f"network policies cannot be enforced: {error}") from error

    def forget(self, uid: str) -> None:
        if self._starting.pop(uid, None):
            self._changed.set()

    def drops(self) -> list[Drop]:
        self._drops.collect(self._written, self._informers.client.clock.now())
        return self._drops.all()

    def _note(self, *_: Any) -> None:
        self._changed.set()

    async def _follow(self) -> None:
        await self._policies.wait_synced()
        watch = TableWatch(TABLE, self._informers.client.clock, lambda: self._written != REMOVAL, self._seal)
        while True:
            self._changed.clear()
            await self._apply()
            if await watch.lost_before(self._changed):
                self._written = ""
            await self._informers.client.clock.sleep(SETTLE_SECONDS)

    async def _keep_routing(self) -> None:
        while True:
            await self._routing.wait_until_outdated(self._informers.client.clock)
            await self._apply()

    async def _apply(self) -> None:
        async with self._applying:
            try:
                await self._write()
            except (ProgramError, CacheSyncTimeoutError, OSError) as error:
                self._failure = f"network policies cannot be enforced: {one_sentence(error)}"
                raise
            self._failure = ""

    async def _write(self) -> None:
        policies = self._policies.lister.list()
        try:
            await self._load(await self._ruleset(policies, records_drops=self._records_drops))
        except ProgramError as error:
            if not (self._records_drops and policies):
                raise
            await self._load(await self._ruleset(policies))
            self._records_drops = False
            logger.warning("calls that a network policy drops are recorded only as unanswered: %s", error)
        if self._written == REMOVAL or _filter_bridged():
            await self._routing.turn_off()
            return
        cluster = await self._cluster()
        pods = (pod for one in policies for pod in cluster.selected(one.get("spec") or {}, meta.namespace(one)))
        try:
            await self._routing.turn_on({pod.address for pod in pods if pod.node == self._node_name})
        except ProgramError as error:
            logger.warning("the packets between pods cannot be routed: %s", error)
            remedy = "as root, run 'modprobe br_netfilter'"
            raise OSError(f"network policies need br_netfilter, or nftables' bridge family: {remedy}") from error

    async def _load(self, text: str) -> None:
        if text != self._written:
            self._drops.collect(self._written, self._informers.client.clock.now())
            with self._seal.writing():
                await output_of("nft", "-f", "-", stdin=text.encode())
            self._written = text

    async def _ruleset(self, policies: Sequence[JSONObject], *, records_drops: bool = False) -> str:
        if not policies:
            return REMOVAL
        cluster = await self._cluster()
        return ruleset(policies, cluster, self._node_name, self._bridge, self._gateway, records_drops, self._dns)

    async def _cluster(self) -> Cluster:
        for kind in (PODS, NAMESPACES):
            if self._informers.find(kind) is None:
                self._informers.informer(kind).add_handler(self._handler)
        await self._informers.wait_synced(LIST_SECONDS)
        pods = {meta.uid(pod): pod for pod in self._informers.informer(PODS).lister.list()}
        for uid, pod in list(self._starting.items()):
            if pods.get(uid, {}).get("status", {}).get("podIP") == pod["status"]["podIP"]:
                del self._starting[uid]
        namespaces = {
            meta.name(namespace): meta.labels(namespace)
            for namespace in self._informers.informer(NAMESPACES).lister.list()
        }
        return Cluster([member for pod in (pods | self._starting).values() if (member := member_of(pod))], namespaces)


def _filter_bridged() -> bool:
    """Send bridged packets through netfilter. Return False if the kernel cannot."""
    for name in ("iptables", "ip6tables"):
        switch = Path(f"/proc/sys/net/bridge/bridge-nf-call-{name}")
        if not switch.exists():
            return False
        if switch.read_text().strip() != "1":
            switch.write_text("1")
    return True
