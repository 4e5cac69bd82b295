"""Allowing pod traffic through a host firewall that drops forwarded packets, as with Docker or ufw.

An accept in another nftables table cannot override a drop, so the rules go into the firewall's own chain, in a form
that iptables can read.
"""

import re
from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant.foundation.programs import Outcome, find_program, run_program

# Docker asks this chain first and leaves what others write there.
DOCKER_CHAIN = "DOCKER-USER"
LEGACY_TABLES = Path("/proc/net/ip_tables_names")

Run = Callable[..., Awaitable[Outcome]]


async def let_through(bridge: str, run: Run = run_program) -> bool:
    """Add host firewall rules that accept traffic forwarded from and to ``bridge``, if it would be dropped.

    ``run`` runs the nft and iptables commands. Return True if a rule was added.
    """
    by_nft = await _let_through_nft(bridge, run)
    return await _let_through_legacy(bridge, run) or by_nft


async def take_back(bridge: str, run: Run = run_program) -> None:
    """Remove the host firewall rules that accept the forwarded traffic of ``bridge``. ``run`` runs the commands."""
    if find_program("nft"):
        for chain in (DOCKER_CHAIN, "FORWARD"):
            for handle in re.findall(rf'[io]ifname "{bridge}" .*accept # handle (\d+)', await _listing(chain, run)):
                await run("nft", "delete", "rule", "ip", "filter", chain, "handle", handle)
    for rule in await _legacy_rules(run):
        if f" {bridge} " in rule and rule.endswith("-j ACCEPT"):
            await run("iptables-legacy", "-w", *rule.replace("-A ", "-D ", 1).split())


async def _let_through_nft(bridge: str, run: Run) -> bool:
    if not find_program("nft") or "policy drop" not in (forward := await _listing("FORWARD", run)):
        return False
    chain = DOCKER_CHAIN if f"jump {DOCKER_CHAIN}" in forward else "FORWARD"
    present = forward + (await _listing(chain, run) if chain != "FORWARD" else "")
    missing = [side for side in ("iifname", "oifname") if f'{side} "{bridge}" ' not in present]
    for side in missing:
        await run("nft", "insert", "rule", "ip", "filter", chain, side, f'"{bridge}"', "counter", "accept")
    return bool(missing)


async def _listing(chain: str, run: Run) -> str:
    """Return the nft listing of a chain in the ``ip filter`` table, or "" if there is no such chain."""
    outcome = await run("nft", "--handle", "list", "chain", "ip", "filter", chain)
    return "" if outcome.code else outcome.out.decode(errors="replace")


async def _legacy_rules(run: Run) -> list[str]:
    """Return the iptables-legacy rules. It is queried only if in use, since a query would initialise it."""
    if not _is_legacy_used() or not find_program("iptables-legacy"):
        return []
    return (await run("iptables-legacy", "-w", "-S")).out.decode(errors="replace").splitlines()


def _is_legacy_used() -> bool:
    return LEGACY_TABLES.exists() and "filter" in LEGACY_TABLES.read_text().split()


async def _let_through_legacy(bridge: str, run: Run) -> bool:
    rules = await _legacy_rules(run)
    if "-P FORWARD DROP" not in rules:
        return False
    chain = DOCKER_CHAIN if f"-A FORWARD -j {DOCKER_CHAIN}" in rules else "FORWARD"
    missing = [side for side in ("-i", "-o") if f"-A {chain} {side} {bridge} -j ACCEPT" not in rules]
    for side in missing:
        await run("iptables-legacy", "-w", "-I", chain, side, bridge, "-j", "ACCEPT")
    return bool(missing)
