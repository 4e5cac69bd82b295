"""Small rehearsals of what a node does: ``python -m sextant._cluster.doctor.trials NAME [ARGUMENT]``.

Each runs in a process of its own, whose namespaces end with it. It prints its result, or fails with the cause.
"""

import asyncio
import json
import os
import select
import socket
import sys
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path

from sextant._cluster.rootless import delegation, keeper, support
from sextant._shared.foundation.children.blocking import blocking_output, run_blocking
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_NETFILTER, is_loaded
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.syscalls import setns, unshare
from sextant._systems.containers.runtime.monitor.namespaces import check

_CLIENT, _SERVER = "192.0.2.1", "192.0.2.2"
_GATEWAY = IPv4Interface("192.0.2.3/24")
_ALLOWED_PORT, _DENIED_PORT = 8001, 8002
_DELIVERY_SECONDS = 10


def try_namespaces() -> None:
    """Make a container's namespaces, and mount its ``/proc``."""
    check(keeper.libc.unshare(keeper.CLONE_NEWPID | keeper.CLONE_NEWNS | keeper.CLONE_NEWNET), "make namespaces")
    if not keeper.succeeded(keeper.fork(keeper.separate_mounts)):
        raise OSError("/proc cannot be mounted in a new namespace")


def try_cgroup() -> None:
    """Put a process into a new cgroup. No controller is enabled, since that would outlast the trial."""
    tree = CgroupTree()
    if not tree.version:
        raise OSError(f"{tree.root} cannot be written to")
    group = (tree.root if tree.version == 2 else tree.root / "cpu") / f"sextant-doctor-{os.getpid()}"

    def enter() -> None:
        (group / "cgroup.procs").write_text("0")

    group.mkdir()
    try:
        if not keeper.succeeded(keeper.fork(enter)):
            raise OSError(f"no process can enter a cgroup in {group.parent}")
    finally:
        group.rmdir()


def try_delegation() -> int:
    """Make a rootless node's cgroups, and print their controllers. Return the exit code."""
    try:
        scope = delegation.start_scope()
    except delegation.NotDelegatedError as reason:
        sys.exit(str(reason))

    def inside() -> None:
        keeper.separate_cgroups(scope)
        try_cgroup()
        _print(" ".join(CgroupTree().controllers))

    uid_map, gid_map = support.id_maps()
    return keeper.run_in_user_namespace(uid_map, gid_map, inside)


def try_policy() -> None:
    """Send datagrams between two pods, under a NetworkPolicy that allows one of two ports. Print whether it held."""
    unshare(keeper.CLONE_NEWNET)
    node = os.open("/proc/self/ns/net", os.O_RDONLY)
    (client,) = _pod_sockets(node, "client", _CLIENT, 0)
    allowed, denied = _pod_sockets(node, "server", _SERVER, _ALLOWED_PORT, _DENIED_PORT)
    _ip("link add pods up type bridge", "link set client master pods up", "link set server master pods up")
    blocking_output(find_program("nft"), "-f", "-", input=_policy_rules())
    if not is_loaded(BRIDGE_NETFILTER):
        _route_bridged_packets()
    # They arrive in order, so nothing has to wait for the one that is dropped.
    client.sendto(b".", (_SERVER, _DENIED_PORT))
    client.sendto(b".", (_SERVER, _ALLOWED_PORT))
    if not select.select([allowed], [], [], _DELIVERY_SECONDS)[0]:
        raise OSError("no packet crosses a bridge")
    has_leaked = bool(select.select([denied], [], [], 0)[0])
    _print("bypassed" if has_leaked else "enforced")


def _pod_sockets(node: int, link: str, address: str, *ports: int) -> list[socket.socket]:
    """Return UDP sockets in a new network namespace, to which ``link`` leads from the namespace ``node``."""
    unshare(keeper.CLONE_NEWNET)
    pair = f"link add eth0 up type veth peer name {link} netns /proc/self/fd/{node}"
    _ip(pair, f"address add {address}/24 dev eth0", descriptors=(node,))
    sockets = []
    for port in ports:
        sockets.append(socket.socket(type=socket.SOCK_DGRAM))
        sockets[-1].bind((address, port))
    setns(node, keeper.CLONE_NEWNET)
    return sockets


def _ip(*commands: str, descriptors: tuple[int, ...] = ()) -> None:
    blocking_output(find_program("ip"), "-batch", "-", input="\n".join(commands), pass_fds=descriptors)


def _route_bridged_packets() -> None:
    """Do as a node without ``br_netfilter`` does. If the kernel refuses the rules, the policy is bypassed."""
    from sextant._systems.kubernetes.node.net.bridge_routing import answer_for_pods, ruleset

    _ip(f"address add {_GATEWAY} dev pods")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    answer_for_pods("pods")
    rules = ruleset([_GATEWAY.network], [IPv4Network(_SERVER)], ["client", "server"])
    run_blocking(find_program("nft"), "-f", "-", input=rules)


def _policy_rules() -> str:
    from sextant._systems.kubernetes.node.net.policyrules import Cluster, PolicyPod, ruleset

    server = PolicyPod(IPv4Network(_SERVER), "default", "node", {}, {})
    rule = {"ports": [{"protocol": "UDP", "port": _ALLOWED_PORT}]}
    policy = {"metadata": {"namespace": "default"}, "spec": {"ingress": [rule]}}
    return ruleset([policy], Cluster([server], {}), "node", "pods")


def try_proxies() -> None:
    """Connect to the proxies of the data directory that is the argument, and print the results as JSON."""
    from sextant._cluster.layout import Layout
    from sextant._cluster.outbound import probe_proxies

    results = asyncio.run(probe_proxies(Layout(Path(sys.argv[2]))))
    _print(json.dumps(results))


def _print(result: str) -> None:
    sys.stdout.write(result)
    sys.stdout.flush()  # a forked child ends without doing so


def main(name: str) -> int:
    """Run a trial with a node's privileges: root's, or those in a user namespace with the user's subordinate ids."""
    if name == "delegation":
        return try_delegation()
    trial = {"namespaces": try_namespaces, "cgroup": try_cgroup, "policy": try_policy, "proxies": try_proxies}[name]
    if os.geteuid() == 0:
        return 0 if keeper.succeeded(keeper.fork(trial)) else 1
    uid_map, gid_map = support.id_maps()
    return keeper.run_in_user_namespace(uid_map, gid_map, trial)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
