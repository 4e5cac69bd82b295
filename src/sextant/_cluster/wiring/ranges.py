"""Choosing a new cluster's pod and Service ranges, which it then keeps."""

from collections.abc import Sequence
from ipaddress import IPv4Network

from msgspec.structs import replace

from sextant._cluster.invocation import forget_advice
from sextant._cluster.layout import Layout
from sextant._cluster.settings import CLUSTER_CIDR, SERVICE_CIDR, ClusterSettings
from sextant._shared.foundation.reporting import CommandError, report_progress
from sextant._systems.kubernetes.node.dns.resolvconf import read_resolv_conf
from sextant._systems.kubernetes.node.net.routes import Route, overlapping, read_routes

_POOLS = ("10.208.0.0/12", "172.24.0.0/13", "198.18.0.0/15", "192.168.0.0/16", "100.80.0.0/12")
"""Where ranges are looked for if the defaults are taken: private (RFC 1918), shared (6598) and benchmarking (2544)."""
_SHARED_SPACE = "100.64.0.0/10"  # Tailscale claims all of it, with routes to single hosts only


def with_ranges(
    layout: Layout, settings: ClusterSettings, cluster_cidr: str | None, service_cidr: str | None
) -> ClusterSettings:
    """Return ``settings`` with the ranges of the flags; a new cluster gets free ones for those that were not given.

    Raises:
        ClickException: the flags would change an existing cluster's ranges, or the two ranges overlap.

    """
    if layout.cluster_file.exists() or any(layout.store.iterdir()):
        _require_unchanged(layout, "--cluster-cidr", settings.cluster_cidr, cluster_cidr)
        _require_unchanged(layout, "--service-cidr", settings.service_cidr, service_cidr)
        return settings
    if settings.store and not settings.ha:  # an external store may hold a cluster
        from sextant._cluster.wiring.stored_ranges import Ranges, ranges_for

        stored = ranges_for(layout, settings.store, Ranges(cluster_cidr, service_cidr))
        cluster_cidr = stored.cluster_cidr or settings.cluster_cidr
        service_cidr = stored.service_cidr or settings.service_cidr
    taken = read_routes() + [Route(IPv4Network(server)) for server in read_resolv_conf().reachable_by_pods]
    taken += [Route(IPv4Network(_SHARED_SPACE))] if overlapping(taken, _SHARED_SPACE) else []
    taken += [Route(IPv4Network(cidr)) for cidr in (cluster_cidr, service_cidr) if cidr]
    cluster_cidr = cluster_cidr or _free_range("pods", CLUSTER_CIDR, taken)
    service_cidr = service_cidr or _free_range("Services", SERVICE_CIDR, [*taken, Route(IPv4Network(cluster_cidr))])
    if IPv4Network(cluster_cidr).overlaps(IPv4Network(service_cidr)):
        raise CommandError(f"--cluster-cidr {cluster_cidr} and --service-cidr {service_cidr} overlap")
    lower_half = next(IPv4Network(cluster_cidr).subnets())
    return replace(settings, cluster_cidr=cluster_cidr, service_cidr=service_cidr, pod_cidr=str(lower_half))


def _free_range(purpose: str, default: str, taken: Sequence[Route]) -> str:
    """Return ``default`` if no route overlaps it, or if no other range of its size is free either."""
    if (route := overlapping(taken, default)) is None:
        return default
    prefix = IPv4Network(default).prefixlen
    pools = (pool for pool in map(IPv4Network, _POOLS) if pool.prefixlen <= prefix)
    for candidate in (str(subnet) for pool in pools for subnet in pool.subnets(new_prefix=prefix)):
        if overlapping(taken, candidate) is None:
            report_progress(f"{purpose} get addresses of {candidate}, since {default} overlaps {route}")
            return candidate
    return default


def _require_unchanged(layout: Layout, flag: str, own: str, given: str | None) -> None:
    if given not in (None, own):
        raise CommandError(
            f"{flag} {given}: this cluster has {own}, and its objects hold such addresses; for other ranges, start a "
            f"new cluster with another --data-dir, or delete this one with {forget_advice(layout)}"
        )
