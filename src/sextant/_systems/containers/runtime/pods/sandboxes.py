"""Pod sandboxes: run, stop, remove, and finding them again after a restart."""

import contextlib
import logging
import os
import secrets
import signal
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from sextant._shared.cri.sysctls import dotted, path_of
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.extras import how_to_install, is_installed
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.linux.processes import is_stopped
from sextant._systems.containers.runtime.config import DEFAULT_SYSCTLS
from sextant._systems.containers.runtime.errors import CRIError, InvalidArgumentError, UnavailableError
from sextant._systems.containers.runtime.keep_id.ids import ROOT
from sextant._systems.containers.runtime.net.network import PodNetwork
from sextant._systems.containers.runtime.pods.hooks import HookRegistry, PodHooks
from sextant._systems.containers.runtime.pods.state import NOT_READY, READY, Sandbox, State
from sextant._systems.containers.runtime.spec.idmaps import id_maps
from sextant._systems.containers.runtime.spec.mounts import PodFiles
from sextant._systems.containers.runtime.spec.oci_spec import namespace_mode
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks
from sextant._systems.containers.runtime.tasks.monitor_link import (
    MonitorGoneError,
    MonitorLauncher,
    MonitorLink,
    running_monitors,
)

logger = logging.getLogger("sextant.runtime.sandboxes")
HANDLERS = ("", "runc")
_RESUME_SECONDS = 10.0
_SHM_OPTIONS = "mode=1777,size=65536k"
_PING_GROUPS = "net.ipv4.ping_group_range"
_IPC_SYSCTLS = ("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")


class SandboxContainers(Protocol):
    """The container operations that the sandbox service needs."""

    def watch(self, sandbox: Sandbox) -> None:
        """Start watching a sandbox that has become ready."""
        ...

    async def stop_all(self, sandbox: Sandbox) -> None: ...

    async def remove_all(self, sandbox: Sandbox) -> None: ...


class SandboxService:
    """Manages the pod sandbox lifecycle. ``containers`` must be set before the first call."""

    containers: SandboxContainers

    def __init__(
        self,
        state: State,
        network: PodNetwork,
        clock: Clock,
        handlers: Sequence[str] = HANDLERS,
        default_handler: str = "runc",
        default_sysctls: Mapping[str, str] = DEFAULT_SYSCTLS,
    ) -> None:
        self._state = state
        self._network = network
        self._clock = clock
        self.locks = KeyedLocks()
        self.hooks = HookRegistry()
        self._handlers = handlers
        self._default_handler = default_handler
        self.has_default_handler: Callable[[], bool] = lambda: True
        """Whether the default handler is still installed. If it is not, new sandboxes get runc."""
        self._default_sysctls = default_sysctls
        self._launcher = MonitorLauncher(state.sandbox_directory)

    async def close(self) -> None:
        await self._launcher.close()

    async def resume_stopped_monitors(self) -> None:
        """Periodically resume any pod monitor that a signal has stopped.

        Otherwise its containers' output and calls would block.
        """
        async for attempt in every(_RESUME_SECONDS, "resumption of stopped monitors", self._clock, logger):
            with attempt:
                known = [sandbox.monitor_pid for sandbox in self._state.sandboxes.values() if sandbox.state == READY]
                stopped = set(filter(is_stopped, known))
                for pid, directory in running_monitors(self._state.sandbox_directory) if stopped else ():
                    if pid in stopped:
                        logger.warning("sandbox=%s its monitor was stopped and is continued", directory.name)
                        with contextlib.suppress(ProcessLookupError):
                            os.kill(pid, signal.SIGCONT)

    def link(self, sandbox: Sandbox) -> MonitorLink:
        return MonitorLink(self._state.directory(sandbox))

    async def run(self, config: dict[str, Any], handler: str) -> Sandbox:
        """Create and start a sandbox from a CRI PodSandboxConfig. A failure is rolled back.

        ``handler`` is the runtime handler's name, or "" for the default.
        """
        if handler and handler not in self._handlers:
            remedy = f": {how_to_install('wasm')} and restart" if handler == "wasm" and not is_installed("wasm") else ""
            raise InvalidArgumentError(
                f"no runtime for {handler!r} is configured (valid values: {list(self._handlers)}){remedy}"
            )
        if not (config.get("metadata") or {}).get("name"):
            raise InvalidArgumentError("sandbox config must include metadata with a name")
        _check_options(config)
        runtime = handler or (self._default_handler if self.has_default_handler() else "runc")
        sandbox = Sandbox(secrets.token_hex(32), config, self._now(), handler, runtime=runtime)
        if hooks := self.hooks.find(sandbox):
            await hooks.admit(sandbox)
        async with self.locks.hold(sandbox.id):
            self._state.require_free_name(sandbox.metadata)
            self._state.save(sandbox)  # reserves the name
            try:
                await self._build(sandbox, hooks)
            except BaseException as problem:
                await self.discard(sandbox)
                if hooks:
                    hooks.failed(problem)
                raise
            self._state.save(sandbox)
        self.containers.watch(sandbox)
        self._state.publish("CONTAINER_CREATED_EVENT", sandbox, self._now())
        self._state.publish("CONTAINER_STARTED_EVENT", sandbox, self._now())
        return sandbox

    async def _build(self, sandbox: Sandbox, hooks: PodHooks | None) -> None:
        directory = self._state.directory(sandbox)
        (directory / "ns").mkdir(parents=True, mode=0o711)
        (directory / "ns").chmod(0o711)
        for name in shared_namespaces(sandbox.config):
            pin = directory / "ns" / name
            pin.touch()
            sandbox.namespaces[name] = str(pin)
        if "net" in sandbox.namespaces and self._network.problem and not hooks:
            raise UnavailableError(self._network.problem)
        sandbox.monitor_pid = await self._launcher.start(directory, _monitor_config(sandbox, self._default_sysctls))
        if hooks:
            sandbox.address = await hooks.set_up_network(sandbox)
        elif "net" in sandbox.namespaces:
            ports = sandbox.config.get("portMappings") or []
            sandbox.address = await self._network.attach(
                sandbox.id, Path(sandbox.namespaces["net"]), ports, sandbox.config
            )
        _write_files(directory, sandbox)
        if "ipc" in sandbox.namespaces:
            (directory / "shm").mkdir()
            mounts.mount("shm", str(directory / "shm"), "tmpfs", 0xE, _SHM_OPTIONS)
        sandbox.state = READY

    def set_address(self, sandbox: Sandbox, address: str) -> None:
        """Record that the hooks of a running sandbox have changed its address, and make the node agent look again."""
        sandbox.address = address
        self._state.save(sandbox)
        self._state.publish("CONTAINER_STARTED_EVENT", sandbox, self._now())

    async def stop(self, sandbox: Sandbox) -> None:
        """Kill the sandbox's containers and release its network and namespaces. Idempotent."""
        async with self.locks.hold(sandbox.id):
            if sandbox.id not in self._state.sandboxes:
                return
            was_ready = sandbox.state == READY
            sandbox.state = NOT_READY  # before the monitor ends: whoever follows it must not take that for its death
            await self.containers.stop_all(sandbox)
            if was_ready:
                self._state.save(sandbox)
            await self._detach(sandbox)
            await self._tear_down(sandbox)
            self._state.save(sandbox)
        if was_ready:
            self._state.publish("CONTAINER_STOPPED_EVENT", sandbox, self._now())

    async def remove(self, sandbox: Sandbox) -> None:
        await self.stop(sandbox)
        await self.containers.remove_all(sandbox)
        async with self.locks.hold(sandbox.id):
            if sandbox.id in self._state.sandboxes:
                self._forget(sandbox)
                self._state.publish("CONTAINER_DELETED_EVENT", sandbox, self._now())

    async def discard(self, sandbox: Sandbox) -> None:
        """Roll back a sandbox whose id was never returned to a client."""
        try:
            await self._detach(sandbox)
        except CRIError as error:
            logger.warning("sandbox=%s its network is given back at the next start: %s", sandbox.id, error)
        await self._tear_down(sandbox)
        self._forget(sandbox)

    async def _detach(self, sandbox: Sandbox) -> None:
        if sandbox.id in self._network.pods():
            await self._network.detach(sandbox.id)

    async def _tear_down(self, sandbox: Sandbox) -> None:
        directory = self._state.directory(sandbox)
        try:
            await self.link(sandbox).request("shutdown")
        except MonitorGoneError:
            logger.debug("sandbox=%s its monitor is gone", sandbox.id)
            if (directory / "ns" / "pid").is_mount():
                _kill_pause(directory)
        unmount_sandbox(directory)
        sandbox.monitor_pid = 0

    def _forget(self, sandbox: Sandbox) -> None:
        directory = self._state.directory(sandbox)
        if directory.exists():
            remove_tree(directory)
        self._state.forget(sandbox)

    def files(self, sandbox: Sandbox) -> PodFiles:
        directory = self._state.directory(sandbox)

        def existing(name: str) -> str:
            path = directory / name
            return str(path) if path.exists() else ""

        # with the host's ipc namespace the host's shared memory belongs to it
        shm = existing("shm") or "/dev/shm"  # noqa: S108
        return PodFiles(existing("hostname"), existing("hosts"), existing("resolv.conf"), shm)

    def hostname(self, sandbox: Sandbox) -> str:
        return str(sandbox.config.get("hostname") or "") if "uts" in sandbox.namespaces else socket.gethostname()

    def _now(self) -> int:
        return int(self._clock.now() * 1e9)


def _kill_pause(directory: Path) -> None:
    for pid, served in running_monitors(directory.parent):
        if served == directory:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def unmount_sandbox(directory: Path) -> None:
    """Unmount a sandbox's pinned namespaces and shared memory, even if the sandbox has no record."""
    for mounted in [*(directory / "ns").glob("*"), directory / "shm"]:
        mounts.unmount(mounted)


def shared_namespaces(config: dict[str, Any]) -> list[str]:
    """List the namespaces that the sandbox makes for its containers to share."""
    names = ["user"] if id_maps(config) else []
    if namespace_mode(config, "network") == "POD":
        names += ["net", "uts"]  # the host's network goes with the host's name
    if namespace_mode(config, "ipc") == "POD":
        names.append("ipc")
    if namespace_mode(config, "pid") == "POD":
        names.append("pid")
    return names


def _check_options(config: dict[str, Any]) -> None:
    if id_maps(config) and any(namespace_mode(config, name) == "NODE" for name in ("network", "ipc", "pid")):
        raise InvalidArgumentError("a pod with a user namespace cannot share the host's network, IPC or processes")
    for name in _sysctls(config):
        if name.startswith("net.") and namespace_mode(config, "network") != "POD":
            raise InvalidArgumentError(f"sysctl {name!r} is not allowed with the host's network namespace")
        if name.startswith(_IPC_SYSCTLS) and namespace_mode(config, "ipc") != "POD":
            raise InvalidArgumentError(f"sysctl {name!r} is not allowed with the host's IPC namespace")
        namespaced = ("net.", *_IPC_SYSCTLS, *(["user."] if id_maps(config) else []))
        if not name.startswith(namespaced) or {"", ".", ".."} & set(path_of(name).split("/")):
            raise InvalidArgumentError(f"sysctl {name!r} is not namespaced")


def _sysctls(config: dict[str, Any]) -> dict[str, str]:
    return {dotted(key): str(value) for key, value in ((config.get("linux") or {}).get("sysctls") or {}).items()}


def _monitor_config(sandbox: Sandbox, default_sysctls: Mapping[str, str]) -> dict[str, Any]:
    ranges = zip(("uid_map", "gid_map"), id_maps(sandbox.config) or (), strict=False)
    return {
        "sandbox": sandbox.id,
        "idMaps": {name: f"0 {ids.host} {ids.length}" for name, ids in ranges},
        "hostname": str(sandbox.config.get("hostname") or ""),
        "namespaces": sandbox.namespaces,
        "sysctls": _sysctls(sandbox.config),
        "defaultSysctls": _for_own_ids(default_sysctls) if "net" in sandbox.namespaces else {},
    }


def _for_own_ids(defaults: Mapping[str, str]) -> dict[str, str]:
    """Limit the groups that may ``ping`` to those of a rootless node, as the kernel refuses a range with others."""
    if defaults.get(_PING_GROUPS) == DEFAULT_SYSCTLS[_PING_GROUPS] and is_in_user_namespace():
        return {**defaults, _PING_GROUPS: f"0 {ROOT.gids.last}"}
    return dict(defaults)


def _write_files(directory: Path, sandbox: Sandbox) -> None:
    if "uts" in sandbox.namespaces:
        hostname = str(sandbox.config.get("hostname") or "")
        _write(directory / "hostname", hostname + "\n")
        lines = ["127.0.0.1\tlocalhost", "::1\tlocalhost ip6-localhost ip6-loopback"]
        if sandbox.address:
            lines.append(f"{sandbox.address}\t{hostname}")
        _write(directory / "hosts", "\n".join(lines) + "\n")
    else:
        _write(directory / "hostname", socket.gethostname() + "\n")
        if presence.exists(hosts := Path("/etc/hosts")):
            _write(directory / "hosts", hosts.read_text(errors="replace"))
    dns = sandbox.config.get("dnsConfig") or {}
    lines = []
    if dns.get("searches"):
        lines.append("search " + " ".join(dns["searches"]))
    lines += [f"nameserver {server}" for server in dns.get("servers") or []]
    if dns.get("options"):
        lines.append("options " + " ".join(dns["options"]))
    host = Path("/etc/resolv.conf")
    if lines:
        _write(directory / "resolv.conf", "\n".join(lines) + "\n")
    elif presence.exists(host):
        _write(directory / "resolv.conf", host.read_text())


def _write(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o644)
