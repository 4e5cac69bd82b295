"""Writes ``buildkitd.toml`` from the node's own configuration."""

import json
import logging
import os
import re
import zlib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.size_limit import _build_limit
from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.images.remote.hosts import RESOLVE, RegistryHost, hosts_of
from sextant._shared.images.remote.resolver import is_loopback
from sextant._systems.containers.docker.buildkit.programs import state_directory
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.networks.build_steps import StepNetworks
from sextant._systems.containers.runtime.containerd.protocol import CRI_NAMESPACE, STEP_RUNTIME
from sextant._systems.containers.runtime.plugins.graph import Plugins
from sextant._systems.containers.runtime.spec import apparmor

logger = logging.getLogger("sextant.docker.buildkit")

_HOST_GATEWAY_LABEL = "org.mobyproject.buildkit.worker.moby.host-gateway-ip"
_SPARE_NAMESPACES = 2
"""How many network namespaces BuildKit keeps ready, so that a step does not wait for the plug-in."""


class Paths:
    """Where ``buildkitd`` has its files. See docs/format/docker.md."""

    def __init__(self, daemon: Daemon) -> None:
        self.top = state_directory(daemon)
        self.root = self.top / "root"
        self.run = self.top / "run"
        """Exists from before the start of ``buildkitd`` until all that it has left behind is gone."""
        self.settings = self.run / "buildkitd.toml"
        self.plugins = self.run / "cni"
        self.network = self.run / "cni.json"
        self.wrappers = self.run / "bin"
        config = daemon.context.config
        self.temporary = config.state_dir.resolve() / f"buildkit-{zlib.crc32(os.fsencode(config.root)):08x}"
        """BuildKit's ``TMPDIR``, which is outside the data directory for two reasons.

        The sockets of SSH mounts need a short path. And BuildKit refuses every mount with a ``source`` if the path has
        a symbolic link.
        """
        self.relay_socket = daemon.socket.with_name("buildkit.sock")
        self.daemon_socket = daemon.socket.with_name("buildkitd.sock")
        self.trace_socket = daemon.socket.with_name("bk-trace.sock")


def render(daemon: Daemon, network: StepNetworks) -> str:
    """Return the text of ``buildkitd.toml``."""
    paths = Paths(daemon)
    document: JSONObject = {
        "root": str(paths.root),
        "insecure-entitlements": ["network.host"],
        "log": {"level": "warn"},
        "grpc": {"address": [f"unix://{paths.daemon_socket}"]},
        "otel": {"socketPath": str(paths.trace_socket)},
        "cdi": {"disabled": True},
        "worker": {"oci": {"enabled": False}, "containerd": _worker(daemon, paths, network.gateway)},
        "registry": _registries(daemon),
    }
    if network.needs_name_server():
        document["dns"] = {"nameservers": [network.gateway]}
    return "".join(f"{key} = {_toml(value)}\n" for key, value in document.items())


def _worker(daemon: Daemon, paths: Paths, gateway: str) -> JSONObject:
    config = daemon.context.config
    snapshotters = Plugins("snapshotter", daemon.context.plugins)
    limit = _build_limit(daemon.directory)
    worker: JSONObject = {
        "enabled": True,
        "address": str(config.socket_path),
        "namespace": CRI_NAMESPACE,
        "snapshotter": next(name for name, one in snapshotters.items() if one is daemon.metadata.snapshotter),
        "runtime": {"name": STEP_RUNTIME},
        "labels": {_HOST_GATEWAY_LABEL: gateway},
        "defaultCgroupParent": config.default_cgroup_parent,
        "networkMode": "cni",
        "cniConfigPath": str(paths.network),
        "cniBinaryPath": str(paths.plugins),
        "cniPoolSize": _SPARE_NAMESPACES,
        "gc": bool(limit),
        "gcpolicy": [{"all": True, "maxUsedSpace": limit}],
    }
    if daemon.context.findings.clamps.has_apparmor:
        worker["apparmor-profile"] = apparmor.profile_name({"apparmorProfile": "runtime/default"}, is_supported=True)
    return worker


def _registries(daemon: Daemon) -> dict[str, JSONObject]:
    """Translate the node's ``certs.d``. BuildKit asks a registry's mirrors in order, and then the registry itself."""
    config = daemon.context.config
    directories = (config.data_dir / "certs.d", *config.registry_directories)
    tables: dict[str, JSONObject] = {}
    for name in sorted({DEFAULT_HOST, *config.insecure_registries, *_configured_registries(directories)}):
        is_insecure = is_loopback(name) or name in config.insecure_registries
        for host in hosts_of(name, directories, plain_http=is_insecure):
            if host.serves(name):
                tables.setdefault(name, {}).update(_connection(host))
            elif RESOLVE in host.capabilities and host.path.startswith("/v2"):
                mirrors = tables.setdefault(name, {}).setdefault("mirrors", [])
                mirrors.append(host.host + host.path.removeprefix("/v2"))
                tables.setdefault(host.host, {}).update(_connection(host))
            else:
                _warn_of_mirror(name, host.origin + host.path)
    return tables


@cache
def _warn_of_mirror(registry: str, url: str) -> None:
    logger.warning("BuildKit does not use %s for %s: its mirrors must resolve tags, and be below /v2", url, registry)


def _configured_registries(directories: tuple[Path, ...]) -> Iterator[str]:
    for directory in directories:
        for folder in directory.glob("*/"):
            if folder.name != "_default":
                yield re.sub(r"_(\d+)_$", r":\1", folder.name)


def _connection(host: RegistryHost) -> JSONObject:
    is_plain = host.scheme == "http"
    return {
        "http": is_plain and (host.skip_verify or not host.may_use_tls),
        "insecure": host.skip_verify,
        "ca": list(map(str, host.ca_files)),
        "keypair": [{"cert": str(certificate), "key": str(key)} for certificate, key in host.client_pairs],
    }


def _toml(value: object) -> str:
    """Return a value in TOML's inline form, in which text, numbers and truth values are written as in JSON."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_toml(key)} = {_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False)
