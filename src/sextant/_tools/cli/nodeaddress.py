"""The options that name an address of this machine, or a range of addresses."""

import os
import socket
import sys
from ipaddress import IPv4Address, IPv4Network

import click

from sextant._shared.foundation.linux.conntrack import local_addresses

_PREFIX_LENGTHS = {"cluster_cidr": (8, 23), "service_cidr": (12, 27)}
_UNUSABLE = tuple(map(IPv4Network, ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")))


def checked_address(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Validate a node IP: a routable IPv4 address, "" for the default, or None to keep the previous one.

    Whether the host has the address is checked when the node starts.
    """
    del context
    if not text:
        return text
    try:
        address = IPv4Address(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} is not an IPv4 address", param=option) from None
    if address.is_loopback or address.is_unspecified or address.is_multicast:
        raise click.BadParameter(f"{text} is no address that pods can reach this machine by", param=option)
    return str(address)


def checked_published_address(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Validate ``--publish``: an address of this machine, 0.0.0.0, "" for none, or None to keep the previous one."""
    del context
    if not text:
        return text
    try:
        address = IPv4Address(text.strip())
    except ValueError:
        raise click.BadParameter(f"{text!r} is not an IPv4 address; 0.0.0.0 stands for all", param=option) from None
    if address.is_loopback:
        raise click.BadParameter(f"{address} is on loopback, which is always served; '' serves no more", param=option)
    if sys.platform != "linux" or os.geteuid() != 0:
        raise click.BadParameter(
            "it needs root on Linux: a rootless node has a network of its own, and cannot set the machine's packet "
            "rules. Run a reverse proxy in front of the ports on 127.0.0.1 instead",
            param=option,
        )
    own = sorted(local for local in map(IPv4Address, local_addresses()) if not local.is_loopback)
    if not address.is_unspecified and address not in own:
        valid = ", ".join([*map(str, own), "0.0.0.0 for all"])
        raise click.BadParameter(f"{address} is not an address of this machine (valid values: {valid})", param=option)
    return str(address)


publish_option = click.option(
    "--publish",
    metavar="ADDRESS",
    callback=checked_published_address,
    help="As root, also serve LoadBalancers and Ingresses at this address of the machine, on their own ports; "
    "0.0.0.0 is every address, '' none.  [default: the last one, else none]",
)


def checked_range(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Validate ``--cluster-cidr`` or ``--service-cidr``: one IPv4 range of unicast addresses, of a usable size."""
    del context
    if text is None:
        return None
    try:
        network = IPv4Network(text.strip())
    except ValueError as error:
        raise click.BadParameter(f"{text!r} is not one IPv4 range in CIDR notation: {error}", param=option) from None
    shortest, longest = _PREFIX_LENGTHS[option.name or ""]
    if not shortest <= network.prefixlen <= longest:
        raise click.BadParameter(f"{text}: the prefix length must be from {shortest} to {longest}", param=option)
    if reserved := next(filter(network.overlaps, _UNUSABLE), None):
        raise click.BadParameter(f"{text} overlaps the reserved range {reserved}", param=option)
    return str(network)


def checked_mtu(context: click.Context, option: click.Parameter, mtu: int | None) -> int | None:
    """Validate an MTU: 0, or from the size that every IPv4 host must accept to the largest packet."""
    del context
    if mtu and not 576 <= mtu <= 65535:
        raise click.BadParameter(f"{mtu} is neither 0 nor from 576 to 65535", param=option)
    return mtu


def source_address(host: str, port: int) -> str:
    """Return the address from which this machine would connect to ``host``."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((host, port))  # chooses a route, and sends nothing
        except OSError as error:
            raise click.ClickException(f"there is no way to {host}: {error.strerror}") from error
        return str(probe.getsockname()[0])
