"""Running the node in the rootless namespaces, and forwarding ports across the boundary.

The API server listens on the host's loopback and the node on the namespace's. The node's outer process, and that of
its listeners, stay outside and relay connections between them.
"""

import asyncio
import ctypes
import faulthandler
import fcntl
import os
import secrets
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.rootless.host_gateway import HostGateway
from sextant._cluster.rootless.proxies import proxy_forwarders
from sextant._cluster.rootless.socket_broker import machine_brokers, prepare_broker
from sextant._cluster.rootless.support import KEEPER, id_maps
from sextant._cluster.sdnotify import DUMP_SIGNAL, Notifier
from sextant._cluster.settings import LOOPBACK, ClusterSettings, lock_holder
from sextant._cluster.systems import NODE_LISTENERS, ROOTLESS_INFERENCE_ADDRESS, SEPARATE_LISTENERS_VARIABLE, chosen
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._cluster.wiring.listeners import node_listeners
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.foundation.programs import search_path
from sextant._shared.foundation.reporting import CommandError, report_progress
from sextant._shared.foundation.syscalls import pidfd_open, pidfd_send_signal
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.wire.machine_loopback import BROKER_VARIABLE
from sextant._shared.wire.relayed import relay_source
from sextant._systems.kubernetes.node.dns.forward import SocketOpener, free_socket
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

_ENTER = Path(__file__).with_name("enter.py")
_PORTS_FOR_PODS = (("telemetry", 4317), ("telemetry", 4318), ("mesh", 15012), ("inference", 8008), ("inference", 8033))
_REGISTRY_PORTS = (("registry", 5000), ("mesh", 15014))  # the mesh serves the image of its proxies
_MAKING_SECONDS = 30.0
# Containers get their own time to end; what is left then is killed.
_STOPPING_SECONDS = 120.0


def ensure_keeper(layout: Layout) -> int:
    """Return the pid of the process that holds the namespaces, starting it if necessary."""
    with layout.keeper_lock.with_suffix(".starting").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)  # the node and its listeners start together
        pid = lock_holder(layout.keeper_lock)
        return _start_keeper(layout) if pid is None else pid


def _start_keeper(layout: Layout) -> int:
    log = layout.logs / "node-namespaces.log"
    with log.open("wb") as output:
        try:
            code = subprocess.run(  # noqa: S603 - our own program
                [sys.executable, "-I", "-S", str(KEEPER), str(layout.run), *id_maps()],
                env=_environment(),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                check=False,
                timeout=_MAKING_SECONDS,
            ).returncode
        except subprocess.TimeoutExpired as error:
            raise CommandError(f"the node's namespaces are not made after {error.timeout:g} s: see {log}") from None
    pid = lock_holder(layout.keeper_lock)
    if code or pid is None:
        raise CommandError(f"the node's namespaces cannot be made: {log.read_text().strip()}")
    return pid


def run_node(
    layout: Layout,
    settings: ClusterSettings,
    arguments: Sequence[str],
    *,
    has_listeners: bool = True,
    kubeconfig: Path | None = None,
) -> int:
    """Run ``sextant ARGUMENTS`` in the namespaces until it exits or a signal arrives, and pass on its exit status.

    With ``has_listeners``, this process serves the node's DNS and published ports meanwhile, with ``kubeconfig`` or
    else the node's own.
    """
    from sextant._cluster.serve import run_loop

    for_listeners = (kubeconfig or node_kubeconfig(layout)) if has_listeners else None
    code = run_loop(_run(ensure_keeper(layout), layout, settings, arguments, for_listeners))
    if code < 0:
        os.kill(os.getpid(), -code)  # the supervisor tells how a part ended
    return code


def rootless_listeners(layout: Layout, settings: ClusterSettings, api: ClientConfig) -> dict[str, Component]:
    """Join the node's user namespace and return its listeners. They fail when the node's namespaces end."""
    keeper = ensure_keeper(layout)
    return {"namespaces": _KeeperWatch(keeper), **_listeners(layout, settings, api, keeper, sockets_inside(keeper))}


class _KeeperWatch:
    """Fails its host when the keeper ends: sockets in that keeper's network namespace reach no pod any more."""

    def __init__(self, keeper: int) -> None:
        self._keeper = keeper

    async def start(self, host: Host) -> None:
        host.spawn(self._watch(), name="keeper")

    async def stop(self) -> None:
        """Do nothing: the task ends with the host."""

    async def _watch(self) -> None:
        loop, ended, handle = asyncio.get_running_loop(), asyncio.Event(), pidfd_open(self._keeper)
        loop.add_reader(handle, ended.set)
        try:
            await ended.wait()
        finally:
            loop.remove_reader(handle)
            os.close(handle)
        raise SextantError("the node's namespaces have ended")


async def _run(
    keeper: int, layout: Layout, settings: ClusterSettings, arguments: Sequence[str], listeners_kubeconfig: Path | None
) -> int:
    sockets = sockets_inside(keeper)
    components: list[Component] = [
        *_node_forwarders(settings, sockets),
        *machine_brokers(layout).values(),
        HostGateway(keeper),
    ]
    if listeners_kubeconfig is not None:
        api = load_file(listeners_kubeconfig).client_config()
        components += _listeners(layout, settings, api, keeper, sockets).values()
    async with AsyncExitStack() as stack:
        host = await stack.enter_async_context(StandaloneHost("rootless node", SystemClock()))
        for component in components:
            await component.start(host)
            stack.push_async_callback(component.stop)
        channel = stack.enter_context(open_socket(Path(f"/proc/{keeper}/ns/net"), socket.AF_UNIX, socket.SOCK_DGRAM))
        watched = stack.enter_context(_relaying_notifications(channel, Notifier.from_environment()))
        environment = _environment() | watched | {SEPARATE_LISTENERS_VARIABLE: "1"}
        environment[BROKER_VARIABLE] = str(MachineNetwork(layout.run).broker("tcp4"))
        process = await asyncio.create_subprocess_exec(*entering(keeper, arguments), env=environment)
        faulthandler.unregister(DUMP_SIGNAL)  # or registering it again, in front of the loop's handler, has no effect
        asyncio.get_running_loop().add_signal_handler(DUMP_SIGNAL, process.send_signal, DUMP_SIGNAL)
        faulthandler.register(DUMP_SIGNAL, chain=True)
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, process.terminate)
        return await process.wait()


@contextmanager
def _relaying_notifications(channel: socket.socket, supervisor: Notifier) -> Iterator[dict[str, str]]:
    """Pass the node's sd_notify messages from ``channel``, in its network namespace, to the supervisor.

    Yields the node's environment variables for that. Watchdog pings arrive only while both processes respond.
    """
    name, loop = f"sextant-{secrets.token_hex(12)}", asyncio.get_running_loop()
    channel.bind(f"\0{name}")
    loop.add_reader(channel, lambda: supervisor.send(channel.recv(4096).decode(errors="replace")))
    try:
        yield {"NOTIFY_SOCKET": f"@{name}", "WATCHDOG_USEC": str(int(supervisor.watchdog_seconds * 1e6))}
    finally:
        loop.remove_reader(channel)


def _node_forwarders(settings: ClusterSettings, sockets: SocketOpener) -> Iterator[PortForwarder]:
    """Yield the port forwarders between the node agent and the systems on the host.

    ``sockets`` opens sockets in the node's network namespace.
    """
    inside = partial(sockets, socket.SOCK_STREAM)
    api, kubelet = (LOOPBACK, settings.port), (settings.node_address, settings.kubelet_port)
    # all come from one address, the other side's loopback
    yield PortForwarder(*api, *api, near=inside, per_peer=MAX_CONNECTIONS)
    yield PortForwarder(*kubelet, *kubelet, far=inside, per_peer=MAX_CONNECTIONS)
    running = {system.name for system in chosen(settings)}
    for system, port in _REGISTRY_PORTS:
        if system in running:
            yield PortForwarder(LOOPBACK, port, LOOPBACK, port, near=inside)
    yield from proxy_forwarders(os.environ, inside).values()


def _listeners(
    layout: Layout, settings: ClusterSettings, api: ClientConfig, keeper: int, sockets: SocketOpener
) -> dict[str, Component]:
    """Return the node's listeners, and the components through which its pods and the systems reach each other."""
    components: dict[str, Component] = {
        "socket-broker": prepare_broker(layout, settings, keeper),
        NODE_LISTENERS: node_listeners(layout, settings, api, sockets),
    }
    on_bridge = partial(free_socket, sockets, socket.SOCK_STREAM)
    running = {system.name for system in chosen(settings)}
    for system, port in _PORTS_FOR_PODS:
        if system in running:
            target = ROOTLESS_INFERENCE_ADDRESS if system == "inference" else LOOPBACK
            source = (
                partial(relay_source, pod_network=IPv4Network(settings.pod_cidr)) if system == "telemetry" else None
            )
            forwarder = PortForwarder(settings.gateway, port, target, port, near=on_bridge, source=source)
            components[f"{system}:{port}"] = forwarder
    return components


def sockets_inside(keeper: int) -> SocketOpener:
    """Join the rootless node's user namespace as root.

    ``keeper`` is the pid of the process that holds the node's namespaces. Return a function that opens sockets in its
    network namespace.
    """
    handle = os.open(f"/proc/{keeper}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
    try:
        if ctypes.CDLL(None, use_errno=True).setns(handle, 0):
            raise OSError(f"cannot enter the node's user namespace: {os.strerror(ctypes.get_errno())}")
    finally:
        os.close(handle)
    network = Path(f"/proc/{keeper}/ns/net")
    return partial(open_socket, network, socket.AF_INET)


def entering(keeper: int, arguments: Sequence[str], module: str = "sextant") -> list[str]:
    """Return the command line that runs ``python -m MODULE ARGUMENTS`` in the namespaces of the process ``keeper``."""
    return [sys.executable, "-I", "-S", str(_ENTER), str(keeper), sys.executable, "-P", "-m", module, *arguments]


def _environment() -> dict[str, str]:
    """Return the environment for a process in the rootless namespaces.

    ``NOTIFY_SOCKET`` is removed, as the supervisor's socket is unreachable from there.
    """
    return {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"} | {"PATH": search_path()}


def stop_node(layout: Layout) -> None:
    """Stop a rootless node: stop its containers gracefully, then kill all processes left in its namespaces."""
    keeper = lock_holder(layout.keeper_lock)
    if keeper is None:
        return
    handle = pidfd_open(keeper)
    try:
        if problem := _stop_containers(keeper, layout):
            report_progress(f"containers are killed, they could not be stopped: {problem}")
        pidfd_send_signal(handle, signal.SIGKILL)
        select.select([handle], [], [])
    finally:
        os.close(handle)


def _stop_containers(keeper: int, layout: Layout) -> str:
    """Stop the containers by running ``sextant down`` in the namespaces. Return an error message, or "" on success."""
    command = entering(keeper, ["down", "--data-dir", str(layout.root)])
    try:
        done = run_blocking(*command, env=_environment(), timeout_seconds=_STOPPING_SECONDS)
    except TimeoutError:
        return f"not done after {_STOPPING_SECONDS:g} s"
    return done.stderr.strip() or f"exit code {done.returncode}" if done.returncode else ""
