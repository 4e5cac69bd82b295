"""Why the self-test failed: looks at the host's routes, sysctls, modules and firewall, and names a remedy."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.linux import sysctls
from sextant._shared.foundation.linux.firewall_mark import MARK
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_NETFILTER, BRIDGE_SYSCTL, is_loaded
from sextant._shared.foundation.programs import ProgramError, output_of
from sextant._shared.foundation.remedies import with_remedy
from sextant._systems.kubernetes.node.net.routes import overlapping, read_routes

_LEGACY_TABLES = Path("/proc/thread-self/net/ip_tables_names")
_CHAIN = re.compile(r"^\tchain (\S+) \{\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
_REFUSAL = r'(drop|reject|xt target "?REJECT)\b'
_REFUSES_THE_REST = re.compile(rf"policy drop|^\s*(counter packets \d+ bytes \d+ )?{_REFUSAL}", re.MULTILINE)


class Cause(NamedTuple):
    """What is wrong with the host, and what its administrator can do."""

    text: str
    remedy: str
    is_evident: bool = False
    """Whether it explains a failure for certain."""


async def find_cause(hook: str, bridge: str, pod_cidr: str) -> Cause:
    """Return the likeliest reason why packets of the pods on ``bridge`` that pass the netfilter ``hook`` are lost."""
    try:
        return await _examine(hook, bridge, pod_cidr)
    except (ProgramError, OSError) as error:
        return Cause(f"the host cannot be examined: {error}", "check that nft and ip work")


async def find_overlap(bridge: str, pod_cidr: str, service_cidr: str) -> str:
    """Describe, with the remedy, a route of another program that overlaps one of the node's ranges; "" if none does.

    Raises:
        ProgramError: the routes cannot be listed.

    """
    routes = await asyncio.to_thread(read_routes)
    for subject, cidr, flag in (("pod", pod_cidr, "--cluster-cidr"), ("Service", service_cidr, "--service-cidr")):
        if route := overlapping(routes, cidr, bridge):
            cause = f"the {subject} range {cidr} overlaps the route to {route}"
            loss = "pods cannot reach that network's addresses within the range"
            return with_remedy(f"{cause}, so {loss}", f"move that network, or start a new cluster with another {flag}")
    return ""


async def _examine(hook: str, bridge: str, pod_cidr: str) -> Cause:
    if hook == "forward" and not sysctls.is_on(sysctls.IP_FORWARD):
        return Cause("IP forwarding is off", "sysctl -w net.ipv4.ip_forward=1", is_evident=True)
    routes = await asyncio.to_thread(read_routes)
    if route := overlapping(routes, pod_cidr, bridge):
        remedy = "move that network, or start a new cluster with another --cluster-cidr"
        return Cause(f"the pod range {pod_cidr} overlaps the route to {route}", remedy, is_evident=True)
    if not any((str(route.destination), route.link) == (pod_cidr, bridge) for route in routes):
        remedy = f"ip link set {bridge} up; ip route append {pod_cidr} dev {bridge}"
        return Cause(f"the host has no route to the pod range {pod_cidr}", remedy, is_evident=True)
    closed, selective = await _refusing_chains(hook, bridge)
    if closed:
        return _firewall_cause(closed, "refuses", hook, bridge)._replace(is_evident=True)
    if hook == "forward" and not is_loaded(BRIDGE_NETFILTER):
        return Cause(f"the kernel module {BRIDGE_NETFILTER} is not loaded", f"modprobe {BRIDGE_NETFILTER}")
    if hook == "forward" and not sysctls.is_on(BRIDGE_SYSCTL):
        return Cause("bridged packets bypass netfilter", f"sysctl -w {BRIDGE_SYSCTL.replace('/', '.')}=1")
    if selective:
        return _firewall_cause(selective, "may refuse", hook, bridge)
    if _has_legacy_tables():
        return Cause("rules of iptables-legacy may refuse the packets", "see 'iptables-legacy-save'")
    return Cause("no cause was found", f"see 'nft list ruleset' and 'ip address show {bridge}', or restart the cluster")


def _has_legacy_tables() -> bool:
    return _LEGACY_TABLES.exists() and bool(_LEGACY_TABLES.read_text())


def _firewall_cause(chains: list[str], verb: str, hook: str, bridge: str) -> Cause:
    text = f"the firewall {verb} the packets in {' or '.join(chains)}"
    if chains[0].startswith("table inet firewalld"):
        return Cause(text, f"firewall-cmd --zone=trusted --change-interface={bridge}")
    if hook == "input":
        return Cause(text, f"put the rule 'iifname {bridge} meta mark and {MARK:#x} != 0 accept' first there")
    return Cause(text, f"put the rules 'iifname {bridge} accept' and 'oifname {bridge} accept' first there")


async def _refusing_chains(hook: str, bridge: str) -> tuple[list[str], list[str]]:
    """Return other programs' base chains at ``hook`` that refuse packets, in two lists.

    Those of the first refuse all that they do not name, and never name ``bridge``.
    """
    closed: list[str] = []
    selective: list[str] = []
    for table in (await output_of("nft", "list", "tables")).decode(errors="replace").splitlines():
        _, family, name = table.split(maxsplit=2)
        if family not in ("ip", "inet", "bridge") or name.startswith("sextant"):
            continue
        listing = await output_of("nft", "--terse", "list", "table", family, name)
        chains = dict(_CHAIN.findall(listing.decode(errors="replace")))
        for chain in (chain for chain, rules in chains.items() if f" hook {hook} " in rules):
            reachable = "".join(_reachable(chains, chain))
            if _REFUSES_THE_REST.search(chains[chain]) and f'"{bridge}"' not in reachable:
                closed.append(f"{table}, chain {chain}")
            elif re.search(rf"\b{_REFUSAL}", reachable):
                selective.append(f"{table}, chain {chain}")
    return closed, selective


def _reachable(chains: dict[str, str], first: str) -> Iterator[str]:
    """Yield the rules of the chain ``first``, and of each chain that it leads to."""
    names = [first]
    for name in names:
        yield (rules := chains.get(name, ""))
        names += set(re.findall(r"\b(?:jump|goto) ([^\s,]+)", rules)) - set(names)
