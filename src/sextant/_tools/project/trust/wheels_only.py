"""Runs pip so that it starts no other program, which leaves it the installation of wheels.

    python3 -P wheels_only.py REFUSAL NETWORK (-m pip | PATH) ARGUMENTS...

All build code runs in a child of pip, and so does git. ``--only-binary`` would not do: it holds neither for a folder
nor for a URL, and a requirements file can turn it off.

pip has the machine's network. Each of its connections is held to NETWORK, the settings of ``slirp_network`` in JSON.
"""

import json
import os
import runpy
import socket
import sys
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any

_STARTS = frozenset({"subprocess.Popen", "os.exec", "os.fork", "os.forkpty", "os.posix_spawn", "os.spawn", "os.system"})
_BUILD_PROGRAMS = (sys.executable, "git", "hg", "svn", "bzr")


def _fail(message: str) -> None:
    """End at once, since pip would reword an exception."""
    os.write(sys.stderr.fileno(), f"\nERROR: {message}\n".encode())
    os._exit(1)


def _check_connection(connection: socket.socket, host: str, port: int, network: dict[str, Any]) -> None:
    """Fail if a connection leads to the machine or the cluster, except to one of the configured servers."""
    for *_, endpoint in socket.getaddrinfo(host, port, connection.family, socket.SOCK_STREAM):
        address = ip_address(endpoint[0])
        address = getattr(address, "ipv4_mapped", None) or address
        sources = [source for _, own, targets, source in network["servers"] if own == port and str(address) in targets]
        if sources and sources[0] and connection.family == socket.AF_INET:
            connection.bind((sources[0], 0))
        if not sources and (_is_own(address) or any(address in ip_network(cidr) for cidr in network["closed"])):
            remedy = "name an index there in PIP_EXTRA_INDEX_URL or pip.conf"
            _fail(f"a project's packages cannot come from {host} port {port}, of this machine or its cluster: {remedy}")


def _is_own(address: IPv4Address | IPv6Address) -> bool:
    """Whether an address is the machine's. A packet for one of those would also come from it."""
    if address.is_loopback or address.is_unspecified:
        return True
    with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        is_routed = probe.connect_ex((str(address), 1)) == 0
        return is_routed and ip_address(probe.getsockname()[0]) == address


def main(refusal: str, settings: str, program: str, *arguments: str) -> None:
    network = json.loads(settings)

    def refuse(event: str, details: tuple[Any, ...]) -> None:
        if event == "socket.connect" and details[0].type == socket.SOCK_STREAM and isinstance(details[1], tuple):
            _check_connection(details[0], details[1][0], details[1][1], network)
        if event == "subprocess.Popen" and details[0] in _BUILD_PROGRAMS:
            _fail(refusal)
        if event in _STARTS:  # pip does without the programs that only describe the machine
            raise PermissionError(refusal)

    sys.addaudithook(refuse)
    if program == "-m":
        sys.argv = list(arguments)
        runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)
    else:
        sys.argv = [program, *arguments]
        runpy.run_path(program, run_name="__main__")


if __name__ == "__main__":
    main(*sys.argv[1:])
