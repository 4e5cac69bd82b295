"""Regenerates and pushes proxy configuration whenever the model changes.

The proxies of one workload form a group that shares a snapshot. If generation fails for a group, it keeps its last
snapshot.
"""

import asyncio
import itertools
import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import SLICE_SECONDS, TimeSlice
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.instruments import Meter, exponential_buckets
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._systems.mesh.ca.identity import Identity
from sextant._systems.mesh.ca.issuer import Issuer
from sextant._systems.mesh.debug.plan import origins_of_change
from sextant._systems.mesh.generate.config_generator import filters_behind, snapshot_for
from sextant._systems.mesh.generate.secrets import user_secrets
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.locality import depends_on_nodes
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import NodeError, Workload, proxy_name, with_pod, workload_of
from sextant._systems.mesh.server.debounce import debounce
from sextant._systems.mesh.server.warming import warm
from sextant._systems.mesh.xds.discovery_server import Caller, Discovery, Refusal, log_refusal
from sextant._systems.mesh.xds.messages import Node
from sextant._systems.mesh.xds.resources import SECRET, Collection, Snapshot

RIGHTS_SECONDS: Final = 10.0
MAINTENANCE_SECONDS: Final = 30.0
TURN_SECONDS: Final = SLICE_SECONDS
"""How long snapshots are generated before the event loop does other work."""

logger = logging.getLogger("sextant.mesh")


class PushController:
    """Connects the model to the xDS server. Proxies are rejected until ``is_synced``, so none gets partial state."""

    def __init__(self, world: World, issuer: Issuer, patches: Sequence[Patch] = ()) -> None:
        self.world = world
        self.issuer = issuer
        self.patches = tuple(patches)
        self.discovery = Discovery(self._admit, self._refused, proxy_name)
        self.is_synced = False
        self.workloads: dict[str, Workload] = {}
        self.failures: dict[str, str] = {}
        """The generation error of each group whose configuration is out of date."""
        self.observers: list[Callable[[], None]] = []
        """Callbacks that run after each push round and after each NACK."""
        self.warn: Callable[[JSONObject, str, str], None] | None = None
        """Records a warning event, given an object reference, a reason and a message."""
        self.meter = Meter()
        self._rejects = self.meter.counter("pilot_total_xds_rejects", "Responses that a proxy refused.", "type")
        self._rounds = self.meter.histogram(
            "pilot_pushcontext_init_seconds", "Time to compute a round of changes.", exponential_buckets(0.001, 4, 8)
        )
        self._groups: dict[Workload, str] = {}
        self._served: dict[str, tuple[Snapshot, object]] = {}
        self._changed_pods: set[str] = set()
        self._has_node_labels = False
        self._logged: set[tuple[str, tuple[str, ...]]] = set()
        """The rejected resources that were logged since the last maintenance: every proxy may reject the same."""
        self._numbers = itertools.count()
        self._kinds: set[str] = set()
        self._pending = asyncio.Event()
        self._admitting = asyncio.Lock()
        """Proxies that connect together share most of their configuration, which only the first is to compute."""
        self._is_busy = False
        self._clock: Clock = SystemClock()
        world.listeners.append(self._note_change)

    @property
    def is_settled(self) -> bool:
        """Whether no push is pending and every proxy has ACKed or NACKed its latest configuration."""
        return not (self._pending.is_set() or self._is_busy) and self.discovery.is_settled

    async def start(self, host: Host) -> None:
        self._clock = host.clock
        await self.discovery.start(host)
        host.spawn(self._follow(), name="configuration")
        host.spawn(self._keep_up(), name="maintenance")
        host.spawn(self._follow_rights(), name="rights")

    async def stop(self) -> None:
        await self.discovery.stop()

    def changed(self, kind: str = "") -> None:
        self._kinds.add(kind)
        self._pending.set()

    def refusals(self) -> Iterator[tuple[str, str]]:
        """Yield the objects that produced NACKed resources, each with the proxy's error message."""
        reasons = {
            (client.group, bad): why for client in self.discovery.rejecting for bad, why in client.rejected.items()
        }
        for (group, bad), reason in reasons.items():
            if group is not None:
                origins = origins_of_change(self.discovery.groups[group].replaced.get(bad), bad)
                yield from (
                    (origin, f"a proxy refused {bad.kind} {bad.name}: {reason[-1000:]}")
                    for origin in origins | filters_behind(self.world, self.workloads[group], bad)
                )

    async def identify(self, caller: Caller) -> tuple[Workload, Identity | None]:
        """Return a caller's workload, and its authenticated identity if it has one.

        Raises:
            GrpcError: the node is malformed, or does not match the identity.

        """
        self.issuer.check_not_revoked(caller.peer)
        identity = await self.issuer.authenticator.identify(
            caller.peer, caller.metadata, self.world.settings.trust_domains
        )
        try:
            workload, name = workload_of(self.world, caller.node), proxy_name(caller.node).rpartition(".")[0]
        except NodeError as error:
            raise GrpcError(Status.INVALID_ARGUMENT, str(error)) from error
        if identity is None:
            return workload, None
        is_known = self.world.peek("Pod", workload.namespace, name) is not None
        account = (
            workload.service_account if is_known or "SERVICE_ACCOUNT" in caller.node.metadata else identity.account
        )
        if (workload.namespace, account, name) != (identity.namespace, identity.account, identity.pod or name):
            raise GrpcError(
                Status.PERMISSION_DENIED,
                f"the credentials of {'/'.join(filter(None, identity))} are not those of {proxy_name(caller.node)}",
            )
        if identity.pod and not is_known:
            raise GrpcError(Status.UNAVAILABLE, f"pod {name} is not known yet")
        return replace(workload, service_account=account, is_authenticated=True), identity

    def end_revoked_streams(self) -> None:
        """End the streams that were opened with a certificate that is now revoked, so that they get no new one."""
        for client in self.discovery.clients:
            try:
                self.issuer.check_not_revoked(client.peer)
            except GrpcError as error:
                client.end(error)

    async def _admit(self, caller: Caller) -> str:
        if not self.is_synced:
            raise GrpcError(Status.UNAVAILABLE, "server is not ready to serve discovery information")
        workload, identity = await self.identify(caller)
        if identity and await self.issuer.authenticator.may_read_secrets(identity):
            workload = replace(workload, may_read_secrets=True)
        if workload not in self._groups:
            async with self._admitting:
                await self._warm(workload)
        self.issuer.check_not_revoked(caller.peer)  # the CA may have been reloaded meanwhile
        if self._has_node_labels != depends_on_nodes(self.world):  # it may change back before the next round
            self._changed_pods.add(proxy_name(caller.node))
        return self._group(self._current(workload, caller.node))

    def _current(self, workload: Workload, node: Node) -> Workload:
        """Refresh a workload from its pod's current labels.

        The authenticated identity is kept, since a new pod of the same name may use another service account.
        """
        pod = self.world.peek("Pod", workload.namespace, proxy_name(node).rpartition(".")[0])
        if pod is None or (workload.is_authenticated and pod.spec["serviceAccountName"] != workload.service_account):
            return workload
        return with_pod(self.world, workload, pod)

    def _group(self, workload: Workload) -> str:
        if workload not in self._groups:
            self._groups[workload] = str(next(self._numbers))
            self.workloads[self._groups[workload]] = workload
        self._serve(self._groups[workload])
        return self._groups[workload]

    async def _warm(self, workload: Workload) -> None:
        """Compute all but the Python patches, which must stay on the event loop's thread."""
        try:
            await warm(self.world, lambda: snapshot_for(self.world, workload, ()))
        except Exception:  # `_serve` meets it again, and reports it
            logger.debug("cannot compute the configuration of %s ahead", workload.name, exc_info=True)

    def _serve(self, group: str) -> None:
        workload = self.workloads[group]
        try:
            snapshot = snapshot_for(self.world, workload, self.patches)
            self.failures.pop(group, None)
        except Exception as error:  # users' patches run here; no failure may reach other groups
            if self.failures.get(group) != repr(error):
                logger.exception("the proxies of %s.%s keep their configuration", workload.name, workload.namespace)
            self.failures[group] = repr(error)
            if group not in self._served:
                return
            snapshot = self._served[group][0]
        own = self.issuer.secrets(workload, self._clock.now())
        before = self._served.get(group)
        if before == (snapshot, own):
            return
        self._served[group] = snapshot, own
        if before is not None and (before[0][SECRET], before[1]) == (snapshot[SECRET], own):
            secrets = self.discovery.groups[group].served[SECRET]
        else:
            secrets = Collection({**snapshot[SECRET].resources, **own})
        self.discovery.serve({**snapshot, SECRET: secrets}, group)

    def _refused(self, refusal: Refusal) -> None:
        if (refusal.type_url, refusal.names) not in self._logged:
            self._logged.add((refusal.type_url, refusal.names))
            log_refusal(refusal)
        self._rejects.inc(refusal.type_url.rpartition(".")[2])
        self._record_event(refusal)
        self.changed()

    def _record_event(self, refusal: Refusal) -> None:
        """Report a NACK on the proxy's pod. An anonymous client may claim any pod, so it causes no event."""
        proxy = proxy_name(refusal.node)
        name, _, namespace = proxy.rpartition(".")
        pod = self.world.peek("Pod", namespace, name)
        groups = [client.group for client in self.discovery.named.get(proxy, ()) if client.node is refusal.node]
        if self.warn and pod and any(group and self.workloads[group].is_authenticated for group in groups):
            what = " ".join((refusal.type_url.rpartition(".")[2], *refusal.names))
            reference = {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": pod.uid}
            self.warn(reference, "ProxyConfigRejected", f"The proxy rejected {what}: {refusal.reason[-800:]}")

    def _note_change(self, config: Config) -> None:
        """Remember the connected proxies whose workload may have changed with a pod or a node."""
        if config.kind in ("Pod", "Node") and self.discovery.named:
            pods = [config] if config.kind == "Pod" else self.world.all("Pod", f"node:{config.name}")
            self._changed_pods.update(f"{pod.name}.{pod.namespace}" for pod in pods)

    async def _follow(self) -> None:
        while True:
            await self._pending.wait()
            self._is_busy = True
            await debounce(self._pending, self._clock, lambda: "EndpointSlice" in self._kinds)
            self._kinds, began = set(), self._clock.monotonic()
            self._regroup()
            await self._serve_all()
            self._rounds.observe(self._clock.monotonic() - began)
            for observer in self.observers:
                observer()
            self._is_busy = False

    async def _serve_all(self) -> None:
        piece = TimeSlice(self._clock)
        for group in list(self.discovery.members):
            await piece.next()
            if group in self.workloads:
                await self._warm(self.workloads[group])
            if group in self.workloads:  # maintenance may have dropped it meanwhile
                self._serve(group)

    def _regroup(self) -> None:
        """Move the proxies of changed pods to the groups of their current workloads."""
        pods, self._changed_pods = self._changed_pods, set()
        if self._has_node_labels != depends_on_nodes(self.world):
            self._has_node_labels, pods = not self._has_node_labels, set(self.discovery.named)
        for client in [client for pod in pods for client in self.discovery.named.get(pod, ())]:
            if client.group is not None:
                before = self.workloads[client.group]
                if (workload := self._current(before, client.node)) != before:
                    self.discovery.move(client, self._group(workload))

    async def review_rights(self) -> None:
        """Recheck whether service accounts may read Secrets, for the proxies that refer to any."""
        for group, workload in list(self.workloads.items()):
            if workload.is_authenticated and user_secrets(self.world, replace(workload, may_read_secrets=True)):
                may = await self.issuer.authenticator.may_read_secrets(
                    Identity(workload.namespace, workload.service_account)
                )
                for client in list(self.discovery.members.get(group, ())) if may != workload.may_read_secrets else ():
                    self.discovery.move(client, self._group(replace(workload, may_read_secrets=may)))

    async def _follow_rights(self) -> None:
        async for attempt in every(
            RIGHTS_SECONDS, "review of proxies' rights", self._clock, logger, complaint="proxies keep their rights"
        ):
            with attempt:
                await self.review_rights()

    async def _keep_up(self) -> None:
        """Periodic maintenance: rotate workload certificates and drop cached state that no proxy uses."""
        async for attempt in every(
            lambda: min(MAINTENANCE_SECONDS, self.issuer.lifetime / 10), "mesh maintenance", self._clock, logger
        ):
            with attempt:
                self.issuer.expire(self._clock.now())
                self._logged.clear()
                for group in self.workloads.keys() - self.discovery.members.keys():
                    del self._groups[self.workloads.pop(group)]
                    for table in (self.discovery.groups, self._served, self.failures):
                        table.pop(group, None)
                await self._serve_all()
                self.world.collect()
