"""Isolates the steps of a build with buildah, whose own networks need root and change the machine's firewall.

buildah is told to use the host's network. ``step_hook`` then gives each step a network namespace, which
``slirp_hook`` connects.
"""

import os
import sys
from functools import cached_property
from pathlib import Path

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.network import HOST_GATEWAY, HOST_NETWORK, NO_NETWORK, servers_of_build
from sextant._shared.images.building.request import Request
from sextant._shared.images.building.slirp_network import machine_address, remedy_for, slirp_settings
from sextant._shared.images.building.steps import BuildError

_HOST_STEP_MARK = "/dev/.host-network"
"""The target of a mount that tells the hook of a ``RUN --network=host``."""
_LINKED_GATEWAY = "169.254.127.1"
"""The machine's address on a link to a step, over which the machine's firewall applies. Only root can make one."""
_OTHER_NETWORKS = "give the build no network or the host's: build.network in Compose, --network on a command line"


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
        servers = servers_of_build(self._request.dockerfile, self._request.network)
        gateway = self._gateway if any(map(_names_gateway, self._cache.builder_options)) else ""
        opened = [gateway] if gateway not in ("", _LINKED_GATEWAY) else []
        script = Path(__file__).with_name("slirp_hook.py")
        hook = {
            "path": sys.executable,
            "args": [sys.executable, "-I", "-S", str(script), str(self._settings)],
            "env": [f"TMPDIR={self._settings.parent}"],  # by which the leftovers of a killed build are found
        }
        settings = slirp_settings(servers, self._cache.closed_ranges, opened) | {
            "linked_gateway": gateway if gateway == _LINKED_GATEWAY else "",
            "hook": hook,
            "host_mark": _HOST_STEP_MARK if self._request.network.has_host else None,
            "resolv_conf": str(self._settings.with_name("resolv.conf")),
            "problem": str(self._problem),
        }
        self._settings.write_bytes(orjson.dumps(settings))
        return self._settings

    def builder_options(self) -> list[str]:
        """Return the build's own options, with an address in place of ``host-gateway``."""
        return [HOST_NETWORK, *map(self._with_gateway, self._cache.builder_options)]

    def _with_gateway(self, option: str) -> str:
        return option.removesuffix(HOST_GATEWAY) + self._gateway if _names_gateway(option) else option

    @cached_property
    def _gateway(self) -> str:
        if not self._is_isolated:
            return "127.0.0.1"
        is_root = os.geteuid() == 0 and not is_in_user_namespace()
        return _LINKED_GATEWAY if is_root else machine_address(self._cache.closed_ranges)

    def raise_problem(self) -> None:
        """Raise if a step has failed because its network could not be made."""
        if presence.exists(self._problem):
            cause = self._problem.read_text()
            raise no_isolation(cause, remedy_for(cause))


def _names_gateway(option: str) -> bool:
    return option.startswith("--add-host=") and option.endswith(f":{HOST_GATEWAY}")


def no_isolation(cause: str, remedy: str) -> BuildError:
    return BuildError(f"buildah cannot give RUN a network of its own, as {cause}: {remedy}, or {_OTHER_NETWORKS}")
