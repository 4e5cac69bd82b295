"""Allocation of unique cluster IPs and node ports to Services.

Used values are derived from the Services in the watch cache plus the reservations of in-flight writes, so a restart
needs no repair. When several API servers share a store, a fencing token (see persistence.fencing) excludes concurrent
allocations by the others. Addresses come from the configured range and from further ServiceCIDRs, which may overlap.
Upstream counterpart: pkg/registry/core/service/{ipallocator,portallocator,storage/alloc.go}.
"""

import asyncio
import logging
import random
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address, ip_network

from sextant.apimachinery import field, meta, status
from sextant.apimachinery.field import FieldError
from sextant.apimachinery.gvk import GroupKind
from sextant.apiserver.objects.contract import Subscription, WatchEvent
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.apiserver.objects.verbs import WriteHooks
from sextant.apiserver.persistence.encoded import copy
from sextant.apiserver.persistence.fencing import Fence, Reservation
from sextant.foundation.jsonio import JSONObject

_HEADLESS = "None"
_DEFAULT_NETWORK = IPv4Network("10.96.0.0/16")
_PORT_TYPES = frozenset({"NodePort", "LoadBalancer"})
SERVICE = GroupKind("", "Service")
_log = logging.getLogger("sextant.apiserver")


@dataclass(frozen=True, slots=True)
class ServiceRanges:
    """The cluster IP range and the node port range. The last port is inclusive."""

    cluster_ips: IPv4Network = _DEFAULT_NETWORK
    first_node_port: int = 30000
    last_node_port: int = 32767
    reserved_ports: frozenset[int] = frozenset()
    """The ports that are never chosen for a Service. One that names such a port gets it, and each node decides."""


class ServiceAllocation(WriteHooks):
    """Allocates, validates and releases cluster IPs and node ports when a Service is written."""

    def __init__(
        self, ranges: ServiceRanges, registry: ResourceRegistry, rng: random.Random, fence: Fence | None = None
    ) -> None:
        self._fence = fence
        self._ranges = ranges
        self._registry = registry
        self._rng = rng
        self._subscription: Subscription | None = None
        self._loading = asyncio.Lock()
        self._service_cidrs: dict[str, list[IPv4Network]] = {}  # the ready ones, by name
        # Address or port -> uid of the Service that has it; one number serves all protocols of a Service.
        self._taken: dict[str | int, str] = {}
        # On a shared store, address or port -> uids of the stored Services that have it, whichever server wrote them.
        self._stored: dict[str | int, set[str]] = {}

    async def begin(self, new: JSONObject, old: JSONObject | None, *, dry_run: bool) -> Reservation | None:
        await self._load()
        if self._may_need_further_range(new):
            await self._catch_up("networking.k8s.io", "servicecidrs")
        if self._fence is None:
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
        spec = new.setdefault("spec", {})
        _carry_over(spec, (old or {}).get("spec") or {})
        if spec.get("type") == "ExternalName" or spec.get("clusterIPs") not in (None, [], [spec.get("clusterIP")]):
            return  # it needs no address, or validation refuses those that it names
        key = meta.uid(new)
        errors = self._address(spec, key, set(values_of(old)))
        errors += self._ports(spec, key, set(values_of(old)), is_new=old is None)
        if errors:
            self._release(values_of(new) - values_of(old), key)
            raise status.invalid(SERVICE, meta.name(new), errors)

    def end(self, new: JSONObject | None, old: JSONObject | None, *, written: bool) -> None:
        before, after = values_of(old), values_of(new)
        if not written:
            self._release(after - before, meta.uid(new) if new else "")
        elif old is not None:
            self._release(before - after, meta.uid(old))

    # ------------------------------------------------------------------------------------------------------ allocation
    def _address(self, spec: JSONObject, key: str, own: set[str | int]) -> list[FieldError]:
        wanted = spec.get("clusterIP") or next(iter(spec.get("clusterIPs") or []), "")
        if wanted != _HEADLESS:
            if wanted:
                error = self._take_address(wanted, key, own)
                if error is not None:
                    return [error]
            else:
                wanted = self._free_address(key)
        spec["clusterIP"] = wanted
        spec["clusterIPs"] = [wanted]
        spec.setdefault("ipFamilies", ["IPv4"])
        spec.setdefault("ipFamilyPolicy", "SingleStack")
        return []

    def _take_address(self, wanted: str, key: str, own: set[str | int]) -> FieldError | None:
        path = "spec.clusterIPs"
        try:
            address = ip_address(wanted)
        except ValueError:
            return field.invalid(path, [wanted], "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")
        if wanted in own:
            return None
        if not any(_is_usable(address, network) for network in self._networks()):
            text = (
                f"failed to allocate IP {wanted}: the provided IP ({wanted}) is not in the valid range. The range of "
                f"valid IPs is {', '.join(map(str, self._networks()))}"
            )
            return field.invalid(path, [wanted], text)
        if self._is_taken(wanted, key):
            return field.invalid(path, [wanted], f"failed to allocate IP {wanted}: provided IP is already allocated")
        self._taken[wanted] = key
        return None

    def _free_address(self, key: str) -> str:
        for network in self._networks():
            size = network.num_addresses - 2
            # Upstream leaves the range's first part to those who choose their address.
            reserved = min(max(16, size // 16), 256) if size > 32 else 0
            start = self._rng.randrange(reserved, size) if size > 0 else 0
            for step in range(size):
                candidate = str(network[(start + step) % size + 1])
                if candidate not in self._taken and candidate not in self._stored:
                    self._taken[candidate] = key
                    return candidate
        raise status.internal("failed to allocate a serviceIP: range is full")

    def _networks(self) -> list[IPv4Network]:
        """Return the ranges that addresses are allocated from, the configured one first."""
        further = {network for networks in self._service_cidrs.values() for network in networks}
        return [self._ranges.cluster_ips, *sorted(further - {self._ranges.cluster_ips})]

    def _may_need_further_range(self, service: JSONObject) -> bool:
        """Whether a ServiceCIDR that the cache has not seen yet could decide about the Service's address."""
        default = self._ranges.cluster_ips
        try:
            is_outside = any(ip_address(value) not in default for value in values_of(service) if isinstance(value, str))
        except ValueError:
            return False
        return is_outside or len(self._taken) >= default.num_addresses - 2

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
                if (ranges := self._registry.any_version("networking.k8s.io", "servicecidrs")) is not None:
                    await ranges.store.observe(self._observe_range)
                self._subscription = await services.store.observe(self._observe)

    async def _catch_up(self, group: str = "", plural: str = "services") -> None:
        if (registered := self._registry.any_version(group, plural)) is not None:
            await registered.store.kind.cache.fresh()

    def _observe_range(self, event: WatchEvent) -> None:
        """Track a ServiceCIDR. One without a Ready condition counts as ready, so that no controller is needed."""
        service_cidr = event.object
        conditions = (service_cidr.get("status") or {}).get("conditions") or ()
        is_ready = all(found.get("status") == "True" for found in conditions if found.get("type") == "Ready")
        self._service_cidrs.pop(meta.name(service_cidr), None)
        if event.type != "DELETED" and is_ready and not meta.deletion_timestamp(service_cidr):
            networks = [ip_network(text, strict=False) for text in service_cidr["spec"]["cidrs"]]
            self._service_cidrs[meta.name(service_cidr)] = [
                network for network in networks if isinstance(network, IPv4Network)
            ]

    def _is_taken(self, value: str | int, key: str) -> bool:
        return self._taken.get(value, key) != key or any(holder != key for holder in self._stored.get(value, ()))

    def _observe(self, event: WatchEvent) -> None:
        key = meta.uid(event.object)
        before = values_of(event.object if event.type == "DELETED" else event.old)
        after = set() if event.type == "DELETED" else values_of(event.object)
        self._release(before - after, key)
        for value in after:
            self._taken.setdefault(value, key)
        if self._fence is not None:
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


def _is_usable(address: IPv4Address | IPv6Address, network: IPv4Network) -> bool:
    return address in network and address not in {network.network_address, network.broadcast_address}


def values_of(service: JSONObject | None) -> set[str | int]:
    """Return the cluster IPs and node ports allocated to a Service."""
    spec = (service or {}).get("spec") or {}
    found: set[str | int] = {
        ip for ip in (spec.get("clusterIP"), *(spec.get("clusterIPs") or [])) if ip and ip != _HEADLESS
    }
    found |= {port["nodePort"] for port in spec.get("ports") or [] if port.get("nodePort")}
    if spec.get("healthCheckNodePort"):
        found.add(spec["healthCheckNodePort"])
    return found


def _carry_over(spec: JSONObject, before: JSONObject) -> None:
    """Keep the allocated IPs and ports that a Service update omits, by copying them from ``before`` to ``spec``."""
    if not before or spec.get("type") == "ExternalName":
        return
    if before.get("type") != "ExternalName":
        for name in ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"):
            if not spec.get(name) and before.get(name):
                spec[name] = before[name]
    if spec.get("type") not in _PORT_TYPES or before.get("type") not in _PORT_TYPES:
        return
    known = {port.get("name") or "": port.get("nodePort") for port in before.get("ports") or []}
    used = {port.get("nodePort") for port in spec.get("ports") or []}
    for port in spec.get("ports") or []:
        number = known.get(port.get("name") or "")
        if number and number not in used and not port.get("nodePort"):
            port["nodePort"] = number
    needs_health_port = spec["type"] == "LoadBalancer" and spec.get("externalTrafficPolicy") == "Local"
    if needs_health_port and before.get("healthCheckNodePort") and not spec.get("healthCheckNodePort"):
        spec["healthCheckNodePort"] = before["healthCheckNodePort"]
