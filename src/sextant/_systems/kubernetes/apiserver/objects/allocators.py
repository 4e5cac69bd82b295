"""Allocation of unique cluster IPs and node ports to Services.

Used values are derived from the Services in the watch cache plus the reservations of in-flight writes, so a restart
needs no repair. When several API servers share a store, a fencing token (see persistence.fencing) excludes concurrent
allocations by the others. Addresses come from the configured ranges, one for each IP family of the cluster, and from
further ServiceCIDRs of those families, which may overlap. An IPAddress object that a user made reserves its address.
Upstream counterpart: pkg/registry/core/service/{ipallocator,portallocator,storage/alloc.go}.
"""

import asyncio
import logging
import random
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address, ip_network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta, status
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.kinds.ip_families import Network, family_of
from sextant._shared.kube.kinds.strategies.addresses import parse_ip
from sextant._shared.kube.kinds.strategies.service_families import HEADLESS, cluster_ips, resolve_families
from sextant._systems.kubernetes.apiserver.objects.contract import Subscription, WatchEvent
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.objects.verbs import WriteHooks
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.persistence.fencing import Fence, Reservation

ALLOCATOR_LABELS = {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"}
_NETWORKING = "networking.k8s.io"
_DEFAULT_NETWORK = IPv4Network("10.96.0.0/16")
_PORT_TYPES = frozenset({"NodePort", "LoadBalancer"})
SERVICE = GroupKind("", "Service")
_log = logging.getLogger("sextant.apiserver")


@dataclass(frozen=True, slots=True)
class ServiceRanges:
    """The cluster IP ranges and the node port range. The last port is inclusive."""

    cluster_ips: Network = _DEFAULT_NETWORK
    first_node_port: int = 30000
    last_node_port: int = 32767
    reserved_ports: frozenset[int] = frozenset()
    """The ports that are never chosen for a Service. One that names such a port gets it, and each node decides."""
    secondary_cluster_ips: Network | None = None
    """In a dual-stack cluster, the range of the other IP family."""

    def by_family(self) -> dict[str, Network]:
        """Return the cluster IP ranges, that of the primary family first."""
        return {family_of(network): network for network in (self.cluster_ips, self.secondary_cluster_ips) if network}


class ServiceAllocation(WriteHooks):
    """Allocates, validates and releases cluster IPs and node ports when a Service is written."""

    def __init__(
        self, ranges: ServiceRanges, registry: ResourceRegistry, rng: random.Random, fence: Fence | None = None
    ) -> None:
        self._fence = fence
        self._ranges = ranges
        self._configured = ranges.by_family()
        self._registry = registry
        self._rng = rng
        self._subscription: Subscription | None = None
        self._loading = asyncio.Lock()
        self._service_cidrs: dict[str, list[Network]] = {}  # the ready ones, by name
        self._reserved: set[str] = set()  # by IPAddress objects
        # Address or port -> uid of the Service that has it; one number serves all protocols of a Service.
        self._taken: dict[str | int, str] = {}
        # Address or port -> uids of the stored Services that have it, whichever server wrote them.
        self._stored: dict[str | int, set[str]] = {}
        self._abandoned_writes = 0  # those whose outcome is known

    async def begin(self, new: JSONObject, old: JSONObject | None, *, dry_run: bool) -> Reservation | None:
        await self._load()
        if self._may_need_further_range(new):
            await self._catch_up(_NETWORKING, "servicecidrs")
        if values_of(new) - values_of(old):
            await self._catch_up(_NETWORKING, "ipaddresses")
        if self._fence is None:
            await self._catch_up_with_abandoned_writes()
            self._allocate(new, old)
            return None
        token, requested = self._fence.token, copy(new.get("spec") or {})
        await self._catch_up()
        self._allocate(new, old)
        if dry_run or values_of(new) <= values_of(old):
            return None
        return Reservation(self._fence, partial(self._recheck, new, old, requested), token)

    async def _recheck(self, new: JSONObject, old: JSONObject | None, requested: JSONObject) -> None:
        """Reallocate the IPs and ports of the Service ``new`` if another API server has meanwhile taken one.

        ``requested`` is the spec as the client sent it. If it asks for the taken value explicitly, the write is
        rejected.
        """
        await self._catch_up()
        key, added = meta.uid(new), values_of(new) - values_of(old)
        if any(self._is_taken(value, key) for value in added):
            self._release(added, key)
            new["spec"] = copy(requested)
            self._allocate(new, old)

    def _allocate(self, new: JSONObject, old: JSONObject | None) -> None:
        spec, before = new.setdefault("spec", {}), (old or {}).get("spec") or {}
        if spec.get("type") == "ExternalName":
            return
        key = meta.uid(new)
        try:
            _refuse(new, resolve_families(spec, before, list(self._configured)))
            _refuse(new, self._addresses(spec, key, cluster_ips(before)))
            _refuse(new, self._ports(spec, key, values_of(old), is_new=old is None))
        except status.StatusError:
            self._release(values_of(new) - values_of(old), key)
            raise

    def end(self, new: JSONObject | None, old: JSONObject | None, *, written: bool) -> None:
        before, after = values_of(old), values_of(new)
        if not written:
            self._release(after - before, meta.uid(new) if new else "")
        elif old is not None:
            self._release(before - after, meta.uid(old))

    # ------------------------------------------------------------------------------------------------------ allocation
    def _addresses(self, spec: JSONObject, key: str, held: list[str]) -> list[FieldError]:
        """Allocate an address for each family beyond those of ``held``. Validation refuses a change of these."""
        addresses = spec["clusterIPs"] = cluster_ips(spec)
        if HEADLESS in (*addresses, *held):
            return []
        for wanted in addresses[len(held) :]:
            if obstacle := self._obstacle(wanted, key):
                return [field.invalid("spec.clusterIPs", addresses, f"failed to allocate IP {wanted}: {obstacle}")]
            self._taken[_canonical(wanted)] = key
        for family in spec["ipFamilies"][len(addresses) :]:
            if family in self._configured:
                addresses.append(self._free_address(family, key))
        spec["clusterIP"] = addresses[0]
        return []

    def _obstacle(self, wanted: str, key: str) -> str:
        """Return why the Service with the uid ``key`` cannot have an address, or ""."""
        address, networks = ip_address(wanted), self._networks(family_of(wanted))
        if not any(_is_usable(address, network) for network in networks):
            valid = ", ".join(map(str, networks))
            return f"the provided IP ({wanted}) is not in the valid range. The range of valid IPs is {valid}"
        return "provided IP is already allocated" if self._is_taken(str(address), key) else ""

    def _free_address(self, family: str, key: str) -> str:
        for network in self._networks(family):
            size = _size(network)
            # Upstream leaves the range's first part to those who choose their address.
            reserved = min(max(16, size // 16), 256) if size > 32 else 0
            start = self._rng.randrange(reserved, size) if size > 0 else 0
            for step in range(size):
                candidate = str(network[(start + step) % size + 1])
                if not any(candidate in used for used in (self._taken, self._stored, self._reserved)):
                    self._taken[candidate] = key
                    return candidate
        raise status.internal("failed to allocate a serviceIP: range is full")

    def _networks(self, family: str) -> list[Network]:
        """Return the ranges that a family's addresses are allocated from, the configured one first."""
        first = self._configured[family]
        declared = {network for networks in self._service_cidrs.values() for network in networks}
        further = [network for network in declared - {first} if network.version == first.version]
        return [first, *sorted(further, key=lambda network: (int(network.network_address), network.prefixlen))]

    def _may_need_further_range(self, service: JSONObject) -> bool:
        """Whether a ServiceCIDR that the cache has not seen yet could decide about the Service's addresses."""
        configured = self._configured.values()
        named = [parse_ip(value) for value in values_of(service) if isinstance(value, str)]
        is_outside = any(all(address not in network for network in configured) for address in named if address)
        return is_outside or len(self._taken) + len(self._reserved) >= min(map(_size, configured))

    def _ports(self, spec: JSONObject, key: str, own: set[str | int], *, is_new: bool) -> list[FieldError]:
        """Allocate node ports. In a new Service, a port without one shares that of the same port number."""
        ports = spec.get("ports") or []
        wanted = spec.get("type") in _PORT_TYPES and (
            spec.get("type") == "NodePort" or spec.get("allocateLoadBalancerNodePorts", True)
        )
        errors: list[FieldError] = []
        shared = {port.get("port"): port["nodePort"] for port in reversed(ports) if port.get("nodePort")}
        for index, port in enumerate(ports):
            number = port.get("nodePort") or 0
            if spec.get("type") not in _PORT_TYPES:
                continue  # validation refuses a node port
            if number:
                errors += self._take_port(number, f"spec.ports[{index}].nodePort", key, own)
            elif wanted and is_new and port.get("port") in shared:
                port["nodePort"] = shared[port.get("port")]
            elif wanted:
                port["nodePort"] = shared[port.get("port")] = self._free_port(key)
        if spec.get("externalTrafficPolicy") == "Local" and spec.get("type") == "LoadBalancer":
            errors += self._health_port(spec, key, own)
        return errors

    def _health_port(self, spec: JSONObject, key: str, own: set[str | int]) -> list[FieldError]:
        if number := spec.get("healthCheckNodePort"):
            return self._take_port(number, "spec.healthCheckNodePort", key, own)
        spec["healthCheckNodePort"] = self._free_port(key)
        return []

    def _take_port(self, number: int, path: str, key: str, own: set[str | int]) -> list[FieldError]:
        if number in own:
            return []
        first, last = self._ranges.first_node_port, self._ranges.last_node_port
        if not first <= number <= last:
            text = f"provided port is not in the valid range. The range of valid ports is {first}-{last}"
            return [field.invalid(path, number, text)]
        if self._is_taken(number, key):
            return [field.invalid(path, number, "provided port is already allocated")]
        self._taken[number] = key
        return []

    def _free_port(self, key: str) -> int:
        first, size = self._ranges.first_node_port, self._ranges.last_node_port - self._ranges.first_node_port + 1
        start = self._rng.randrange(size)
        for step in range(size):
            candidate = first + (start + step) % size
            if not any(candidate in used for used in (self._taken, self._stored, self._ranges.reserved_ports)):
                self._taken[candidate] = key
                return candidate
        raise status.internal("failed to allocate a nodePort: range is full")

    # ---------------------------------------------------------------------------------------------------- what is taken
    async def _load(self) -> None:
        async with self._loading:
            if self._subscription is None:
                services = self._registry.any_version("", "services")
                assert services is not None, "Services are built in"
                if (ranges := self._registry.any_version(_NETWORKING, "servicecidrs")) is not None:
                    await ranges.store.observe(self._observe_range)
                if (addresses := self._registry.any_version(_NETWORKING, "ipaddresses")) is not None:
                    await addresses.store.observe(self._observe_address, with_old=False)
                self._subscription = await services.store.observe(self._observe)

    async def _catch_up(self, group: str = "", plural: str = "services") -> None:
        if (registered := self._registry.any_version(group, plural)) is not None:
            await registered.store.kind.cache.fresh()

    async def _catch_up_with_abandoned_writes(self) -> None:
        """A request that times out releases its values, but its Service may be stored. A fence covers that too."""
        storage = self._registry.store_of("", "services").kind.objects
        await self._catch_up()
        while (count := storage.abandoned_writes) > self._abandoned_writes:
            await storage.wait_for_writes()
            await self._catch_up()
            self._abandoned_writes = count

    def _observe_range(self, event: WatchEvent) -> None:
        """Track a ServiceCIDR. One without a Ready condition counts as ready, so that no controller is needed."""
        service_cidr = event.object
        conditions = (service_cidr.get("status") or {}).get("conditions") or ()
        is_ready = all(found.get("status") == "True" for found in conditions if found.get("type") == "Ready")
        self._service_cidrs.pop(meta.name(service_cidr), None)
        if event.type != "DELETED" and is_ready and not meta.deletion_timestamp(service_cidr):
            networks = [ip_network(text, strict=False) for text in service_cidr["spec"]["cidrs"]]
            self._service_cidrs[meta.name(service_cidr)] = networks

    def _observe_address(self, event: WatchEvent) -> None:
        if event.type == "DELETED" or is_allocators_own(event.object):
            self._reserved.discard(meta.name(event.object))
        else:
            self._reserved.add(meta.name(event.object))

    def _is_taken(self, value: str | int, key: str) -> bool:
        if value in self._reserved:
            return True
        return self._taken.get(value, key) != key or any(holder != key for holder in self._stored.get(value, ()))

    def _observe(self, event: WatchEvent) -> None:
        key = meta.uid(event.object)
        before = values_of(event.object if event.type == "DELETED" else event.old)
        after = set() if event.type == "DELETED" else values_of(event.object)
        self._release(before - after, key)
        for value in after:
            self._taken.setdefault(value, key)
        self._record(event.object, before - after, after - before)

    def _record(self, service: JSONObject, dropped: set[str | int], added: set[str | int]) -> None:
        for value in dropped:
            if holders := self._stored.pop(value, set()) - {meta.uid(service)}:
                self._stored[value] = holders
        for value in added:
            if holders := self._stored.setdefault(value, set()):
                _log.warning("Service %s shares %s with another Service: recreate it", meta.key_of(service), value)
            holders.add(meta.uid(service))

    def _release(self, values: set[str | int], key: str) -> None:
        for value in values:
            if self._taken.get(value) == key:
                del self._taken[value]


def _refuse(service: JSONObject, errors: list[FieldError]) -> None:
    if errors:
        raise status.invalid(SERVICE, meta.name(service), errors)


def _size(network: Network) -> int:
    """Count the usable addresses: all but the first, and IPv4's broadcast address."""
    return network.num_addresses - (2 if isinstance(network, IPv4Network) else 1)


def _is_usable(address: IPv4Address | IPv6Address, network: Network) -> bool:
    return 0 < int(address) - int(network.network_address) <= _size(network)


def _canonical(address: str) -> str:
    """Return the one spelling under which an address is allocated. The Service keeps the client's."""
    return str(parse_ip(address) or address) if ":" in address else address


def is_allocators_own(ip_address_object: JSONObject) -> bool:
    return ALLOCATOR_LABELS.items() <= meta.labels(ip_address_object).items()


def values_of(service: JSONObject | None) -> set[str | int]:
    """Return the cluster IPs and node ports allocated to a Service."""
    spec = (service or {}).get("spec") or {}
    found: set[str | int] = {
        _canonical(ip) for ip in (spec.get("clusterIP"), *(spec.get("clusterIPs") or [])) if ip and ip != HEADLESS
    }
    found |= {port["nodePort"] for port in spec.get("ports") or [] if port.get("nodePort")}
    if spec.get("healthCheckNodePort"):
        found.add(spec["healthCheckNodePort"])
    return found
