"""Isolates the steps of a build with buildah, whose own networks need root and change the machine's firewall.

buildah is told to use the host's network. ``_step_hook`` then gives each step a network namespace, which
``_slirp_hook`` connects.
"""

import re
import socket
import sys
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import orjson

from sextant.foundation import _presence
from sextant.foundation._platform.packages import install_hint
from sextant.foundation.programs import find_program
from sextant.images.building._network import HOST_GATEWAY, HOST_NETWORK, NO_NETWORK, loopback_servers
from sextant.images.building._request import Request
from sextant.images.building.cache import BuildCache
from sextant.images.building.steps import BuildError

_HOST_STEP_MARK = "/dev/.host-network"
"""The target of a mount that tells the hook of a ``RUN --network=host``."""
_OTHER_NETWORKS = "give the build no network or the host's: build.network in Compose, --network on a command line"
_ENGINE_BRIDGES = "sextant-dk"


class BuildahNetwork:
    """The network of one run of ``buildah build``, whose files are in ``work``."""

    def __init__(self, request: Request, cache: BuildCache, work: Path) -> None:
        self._request = request
        self._cache = cache
        self._settings = work / "network.json"
        self._problem = work / "network-problem"
        self._is_isolated = {HOST_NETWORK, NO_NETWORK}.isdisjoint(cache.builder_options)

    @property
    def host_step_flags(self) -> list[str] | None:
        """The flags that stand for a step's ``--network=host``; None if the build is not granted that."""
        if not self._is_isolated:
            return []
        return [f"--mount=type=tmpfs,target={_HOST_STEP_MARK}"] if self._request.network.has_host else None

    def write_settings(self) -> Path | None:
        """Write what the hooks need, and return that file; None if the steps need no network of their own."""
        if not self._is_isolated:
            return None
        bridges = _engine_subnets()
        script = Path(__file__).with_name("_slirp_hook.py")
        hook = {
            "path": sys.executable,
            "args": [sys.executable, "-I", "-S", str(script), str(self._settings)],
            "env": [f"TMPDIR={self._settings.parent}"],  # by which the leftovers of a killed build are found
        }
        settings = {
            "hook": hook,
            "host_mark": _HOST_STEP_MARK if self._request.network.has_host else None,
            "slirp": find_program("slirp4netns"),
            "ip": find_program("ip") or "ip",
            "closed": [*self._cache.closed_ranges, *map(str, bridges)],
            "open": [str(address) for address in _local_addresses() if any(address in one for one in bridges)],
            "servers": list(map(tuple, loopback_servers(self._request.dockerfile, self._request.network))),
            "resolv_conf": str(self._settings.with_name("resolv.conf")),
            "problem": str(self._problem),
        }
        self._settings.write_bytes(orjson.dumps(settings))
        return self._settings

    def builder_options(self) -> list[str]:
        """Return the build's own options, with an address in place of ``host-gateway``."""
        return [HOST_NETWORK, *map(self._with_gateway, self._cache.builder_options)]

    def _with_gateway(self, option: str) -> str:
        if not (option.startswith("--add-host=") and option.endswith(f":{HOST_GATEWAY}")):
            return option
        address = _machine_address(self._cache.closed_ranges) if self._is_isolated else "127.0.0.1"
        return option.removesuffix(HOST_GATEWAY) + address

    def raise_problem(self) -> None:
        """Raise if a step has failed because its network could not be made."""
        if _presence.exists(self._problem):
            cause = self._problem.read_text()
            remedy = f"run '{install_hint('slirp4netns')}'" if "not installed" in cause else "correct that"
            raise no_isolation(cause, remedy)


def no_isolation(cause: str, remedy: str) -> BuildError:
    return BuildError(f"buildah cannot give RUN a network of its own, as {cause}: {remedy}, or {_OTHER_NETWORKS}")


def _machine_address(closed_ranges: Sequence[str]) -> str:
    """Return an address at which steps reach this machine: if possible the engine's, which has the published ports."""
    closed = list(map(IPv4Network, closed_ranges))
    usable = [address for address in _local_addresses() if not any(address in one for one in closed)]
    bridges = _engine_subnets()
    gateways = [address for address in usable if any(address in one for one in bridges)]
    if not usable:
        raise BuildError(f"{HOST_GATEWAY} has no address, as this machine has none but its loopback's")
    return str(min(gateways or usable))


def _local_addresses() -> set[IPv4Address]:
    """Return this machine's addresses, without those of loopback."""
    table = Path("/proc/thread-self/net/fib_trie").read_text()
    addresses = map(IPv4Address, re.findall(r"(\S+)\n(?: +/\d+ .*\n)*? +/32 host LOCAL", table))
    return {address for address in addresses if not address.is_loopback}


def _engine_subnets() -> list[IPv4Network]:
    """Return the subnets of the Docker networks that the cluster has on this machine."""
    subnets = []
    for line in Path("/proc/thread-self/net/route").read_text().splitlines():
        interface, destination, *_, mask = line.split()[:8]
        if interface.startswith(_ENGINE_BRIDGES):
            address, netmask = (IPv4Address(socket.ntohl(int(word, 16))) for word in (destination, mask))
            subnets.append(IPv4Network(f"{address}/{netmask}"))
    return subnets
