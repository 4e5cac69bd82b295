"""Allowing pod traffic through a host firewall that would drop it: firewalld, ufw, Docker's or plain iptables rules.

An accept in another nftables table cannot override a drop. So firewalld is asked to trust the interface, and rules for
the others go into their own chains, in a form that iptables can read. Nothing is made permanent. Upstream counterpart:
netavark's ``add_firewalld_if_possible`` and its iptables driver.
"""

import re
from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant.foundation.nftables import generation, is_in_kernel
from sextant.foundation.programs import Outcome, find_program, run_program

# Docker asks this chain first and leaves what others write there.
DOCKER_CHAIN = "DOCKER-USER"
LEGACY_TABLES = Path("/proc/net/ip_tables_names")
_FIREWALLD_TABLE = "inet firewalld"
_CHANGE_SECONDS = 400.0  # firewall-cmd takes minutes on a slow machine that has just booted
_SIDES = {"FORWARD": ("i", "o"), "INPUT": ("i",)}
"""By chain, whether packets that come in by the interface are accepted, and those that go out by it."""
_REFUSES_THE_REST = re.compile(
    r'policy drop|^\s*(counter packets \d+ bytes \d+ )?(drop|reject|xt target "?REJECT)', re.MULTILINE
)

Run = Callable[..., Awaitable[Outcome]]


async def let_through(bridge: str, run: Run = run_program) -> bool:
    """Make the host's firewall accept traffic from ``bridge``, and traffic forwarded to it, if it would be dropped.

    A name that ends in ``*`` is a prefix. ``run`` runs the commands. Return True if something was changed.

    Raises:
        OSError: the firewall refuses the change.

    """
    changes = [await _let_through_nft(bridge, chain, run) for chain in _SIDES]
    changes.append(await _let_through_legacy(_iptables_name(bridge), run))
    return any([*changes, await _trust_in_firewalld(bridge, run)])


def firewall_version() -> int | None:
    """Return a number that changes with the firewall's rules; None if there is none, as for iptables-legacy."""
    return None if _is_legacy_used() else generation()


async def take_back(bridge: str, run: Run = run_program) -> None:
    """Undo ``let_through``. ``run`` runs the commands."""
    name = _iptables_name(bridge)
    if find_program("nft"):
        own_rule = rf'[io]ifname "{re.escape(bridge)}" .*accept # handle (\d+)'
        for chain in (DOCKER_CHAIN, *_SIDES):
            for handle in re.findall(own_rule, await _listing(chain, run)):
                await run("nft", "delete", "rule", "ip", "filter", chain, "handle", handle)
    for rule in await _legacy_rules(run):
        if re.fullmatch(rf"-A ({DOCKER_CHAIN}|FORWARD|INPUT) -[io] {re.escape(name)} -j ACCEPT", rule):
            await run("iptables-legacy", "-w", *rule.replace("-A ", "-D ", 1).split())
    if f'"{bridge}"' in await _firewalld_rules(run):
        await run(find_program("firewall-cmd"), "--zone=trusted", f"--remove-interface={name}")


def _iptables_name(bridge: str) -> str:
    """Return an interface's name for iptables and firewalld, whose wildcard is ``+``."""
    return bridge.replace("*", "+")


async def _trust_in_firewalld(bridge: str, run: Run) -> bool:
    """Put an interface that is in no zone into the zone ``trusted``.

    netavark adds its subnet instead, which a reload forgets and a neighbour can forge. A reload keeps interfaces.
    """
    rules = await _firewalld_rules(run)
    if not rules or f'"{bridge}"' in rules:
        return False
    await _change(run, find_program("firewall-cmd"), "--zone=trusted", f"--add-interface={_iptables_name(bridge)}")
    return True


async def _firewalld_rules(run: Run) -> str:
    """Return firewalld's nftables rules, or "" if it does not run. Asking ``firewall-cmd`` would cost far more."""
    if not is_in_kernel(_FIREWALLD_TABLE) or not find_program("firewall-cmd"):
        return ""
    return (await run("nft", "--terse", "list", "table", *_FIREWALLD_TABLE.split())).out.decode(errors="replace")


async def _let_through_nft(bridge: str, base_chain: str, run: Run) -> bool:
    if not find_program("nft") or not _REFUSES_THE_REST.search(rules := await _listing(base_chain, run)):
        return False
    chain = DOCKER_CHAIN if f"jump {DOCKER_CHAIN}" in rules else base_chain
    present = rules + (await _listing(chain, run) if chain != base_chain else "")
    missing = [side for side in _SIDES[base_chain] if f'{side}ifname "{bridge}" ' not in present]
    for side in missing:
        rule = (f"{side}ifname", f'"{bridge}"', "counter", "accept")
        await _change(run, "nft", "insert", "rule", "ip", "filter", chain, *rule)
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
    rules, is_changed = await _legacy_rules(run), False
    for base_chain, sides in _SIDES.items():
        refusals = (f"-P {base_chain} DROP", f"-A {base_chain} -j DROP", f"-A {base_chain} -j REJECT")
        if not any(rule.startswith(refusals) for rule in rules):
            continue
        chain = DOCKER_CHAIN if f"-A {base_chain} -j {DOCKER_CHAIN}" in rules else base_chain
        for side in sides:
            if f"-A {chain} -{side} {bridge} -j ACCEPT" not in rules:
                await _change(run, "iptables-legacy", "-w", "-I", chain, f"-{side}", bridge, "-j", "ACCEPT")
                is_changed = True
    return is_changed


async def _change(run: Run, *command: str) -> None:
    outcome = await run(*command, timeout_seconds=_CHANGE_SECONDS)
    if outcome.code:
        raise OSError(f"{' '.join(command)}: {(outcome.err or outcome.out).decode(errors='replace').strip()}")
