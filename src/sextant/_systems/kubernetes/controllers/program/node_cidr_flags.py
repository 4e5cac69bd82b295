"""``--allocate-node-cidrs`` and the flags that it puts into effect."""

import argparse
import sys
from dataclasses import replace

from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.kinds.ip_families import Network, parse_ranges
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.extension.flags import switch

_PODS, _SERVICES, _MASK = "cluster-cidr", "service-cluster-ip-range", "node-cidr-mask-size"
_MASK_BY_VERSION = {4: "node-cidr-mask-size-ipv4", 6: "node-cidr-mask-size-ipv6"}
_DEFAULT_SIZES = {4: 24, 6: 64}
_MAX_IPV6_NODE_BITS = 16


def add_node_cidr_flags(parser: argparse.ArgumentParser) -> None:
    flag = parser.add_argument
    flag("--allocate-node-cidrs", type=switch, nargs="?", const=True, metavar="BOOL", help="give nodes pod CIDRs")
    flag("--cidr-allocator-type", default="RangeAllocator", metavar="TYPE", help="only %(default)s")
    flag(f"--{_PODS}", dest=_PODS, metavar="CIDR[,CIDR]", help="the range of all pods, for each IP family")
    flag(f"--{_SERVICES}", dest=_SERVICES, metavar="CIDR[,CIDR]", help="given to no node")
    flag(f"--{_MASK}", dest=_MASK, type=int, metavar="BITS", help="of a node's CIDR in a single-stack cluster")
    for version, name in _MASK_BY_VERSION.items():
        flag(f"--{name}", dest=name, type=int, metavar="BITS", help=f"default: {_DEFAULT_SIZES[version]}")


def with_node_cidrs(config: ControllersConfig, flags: argparse.Namespace) -> ControllersConfig:
    if flags.cidr_allocator_type != "RangeAllocator":
        raise ConfigError("--cidr-allocator-type must be 'RangeAllocator': there are no cloud providers")
    if not flags.allocate_node_cidrs:
        for name in (_PODS, _SERVICES, _MASK, *_MASK_BY_VERSION.values()):
            if getattr(flags, name):
                sys.stderr.write(f"Warning: --{name} has no effect without --allocate-node-cidrs\n")
        return config
    if not (networks := _ranges(flags, _PODS)):
        raise ConfigError(f"--allocate-node-cidrs needs --{_PODS}")
    _check_mask_flags(flags, [network.version for network in networks])
    sizes = {str(network): _mask_size(flags, network) for network in networks}
    return replace(config, node_cidr_mask_sizes=sizes, service_cidrs=tuple(map(str, _ranges(flags, _SERVICES))))


def _ranges(flags: argparse.Namespace, name: str) -> list[Network]:
    try:
        return parse_ranges(text) if (text := getattr(flags, name)) else []
    except ValueError as error:
        raise ConfigError(f"--{name}: {error}") from error


def _check_mask_flags(flags: argparse.Namespace, versions: list[int]) -> None:
    if getattr(flags, _MASK) and len(versions) > 1:
        raise ConfigError(f"usage of --{_MASK} is not allowed with dual-stack clusters")
    for version, name in _MASK_BY_VERSION.items():
        if getattr(flags, name) and getattr(flags, _MASK):
            raise ConfigError(f"usage of --{name} is not allowed if --{_MASK} is set")
        if getattr(flags, name) and version not in versions:
            raise ConfigError(f"usage of --{name} is not allowed for a single-stack IPv{versions[0]} cluster")


def _mask_size(flags: argparse.Namespace, network: Network) -> int:
    version = network.version
    size: int = getattr(flags, _MASK) or getattr(flags, _MASK_BY_VERSION[version]) or _DEFAULT_SIZES[version]
    longest: int = network.max_prefixlen
    if version == 6:
        longest = min(longest, network.prefixlen + _MAX_IPV6_NODE_BITS)
    if not network.prefixlen <= size <= longest:
        raise ConfigError(f"the node CIDR mask size for {network} must be {network.prefixlen} to {longest}, not {size}")
    return size
