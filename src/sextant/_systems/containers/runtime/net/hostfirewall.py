"""Letting containers through a host firewall that would drop them: firewalld, ufw, Docker's or plain iptables rules.

Their packets are forwarded. Of the host itself they reach what the firewall allows anyway, and the cluster's own ports,
whose packets have the mark of ``foundation.linux.firewall_mark``.

An accept in another nftables table cannot override a drop. So firewalld is asked to trust the interface, and rules for
the others go into their own chains, in a form that iptables can read. Nothing is made permanent. Upstream counterpart:
netavark's ``add_firewalld_if_possible`` and its iptables driver.
"""

import hashlib
import re
from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.linux.firewall_mark import MARK
from sextant._shared.foundation.linux.nftables import generation, is_in_kernel
from sextant._shared.foundation.programs import Outcome, find_program, run_program

# Docker asks this chain first and leaves what others write there.
DOCKER_CHAIN = "DOCKER-USER"
LEGACY_TABLES = Path("/proc/net/ip_tables_names")
_FIREWALLD_TABLE = "inet firewalld"
_CHANGE_SECONDS = 400.0  # firewall-cmd takes minutes on a slow machine that has just booted
_IS_MARKED = f"meta mark and {MARK:#x} == {MARK:#x}"
_MARK_MATCH = f"-m mark --mark {MARK:#x}/{MARK:#x}"
_DEFAULT_ZONE = re.compile(r"^\s*(?:goto|jump) filter_IN_(\w+)$", re.MULTILINE)
_OPEN_PORT = re.compile(r"^\s*((?:tcp|udp) dport [\d-]+) (?:ct state [\w {},]+ )?accept$", re.MULTILINE)
_REFUSES_THE_REST = re.compile(
    r'policy drop|^\s*(counter packets \d+ bytes \d+ )?(drop|reject|xt target "?REJECT)', re.MULTILINE
)

type Run = Callable[..., Awaitable[Outcome]]


async def let_through(bridge: str, run: Run = run_program) -> bool:
    """Make the host's firewall forward the traffic of ``bridge``, and accept its marked packets, if it would not.

    A name that ends in ``*`` is a prefix. ``run`` runs the commands. Return True if something was changed.

    Raises:
        OSError: the firewall refuses the change.

    """
    changes = [await _forward_in_nft(bridge, run), await _accept_marked_in_nft(bridge, run)]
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
        for chain in (DOCKER_CHAIN, "FORWARD", "INPUT"):
            for handle in re.findall(own_rule, await _listing(chain, run)):
                await run("nft", "delete", "rule", "ip", "filter", chain, "handle", handle)
    for rule in await _legacy_rules(run):
        if re.fullmatch(rf"-A ({DOCKER_CHAIN}|FORWARD|INPUT) -[io] {re.escape(name)} ({_MARK_MATCH} )?-j ACCEPT", rule):
            await run("iptables-legacy", "-w", *rule.replace("-A ", "-D ", 1).split())
    if f'"{bridge}"' in await _firewalld_rules(run):
        await run(find_program("firewall-cmd"), "--zone=trusted", f"--remove-interface={name}")
    await _remove_guard(bridge, run)


async def accept_unmarked(bridge: str, run: Run = run_program) -> None:
    """Accept all packets of ``bridge`` where ``let_through`` has accepted the marked ones, as 0.5.0 and earlier do.

    No packet is dropped meanwhile, and the next ``let_through`` undoes it.

    Raises:
        OSError: the firewall refuses the change.

    """
    interface, name = f'iifname "{bridge}"', _iptables_name(bridge)
    rules = await _listing("INPUT", run) if find_program("nft") else ""
    for handle in _handles_of_marked(bridge, rules):
        await _change(run, "nft", f"replace rule ip filter INPUT handle {handle} {interface} counter accept")
    marked = f"INPUT -i {name} {_MARK_MATCH} -j ACCEPT"
    if f"-A {marked}" in await _legacy_rules(run):
        for change in (f"-I INPUT -i {name} -j ACCEPT", f"-D {marked}"):
            await _change(run, "iptables-legacy", "-w", *change.split())
    await _remove_guard(bridge, run)


def _handles_of_marked(bridge: str, listing: str) -> list[str]:
    """Return the handles of the rules in an nft listing that accept the marked packets of ``bridge``."""
    return re.findall(rf'iifname "{re.escape(bridge)}" .*mark.* accept # handle (\d+)', listing)


def _iptables_name(bridge: str) -> str:
    """Return an interface's name for iptables and firewalld, whose wildcard is ``+``."""
    return bridge.replace("*", "+")


async def _trust_in_firewalld(bridge: str, run: Run) -> bool:
    """Put an interface that is in no zone into the zone ``trusted``, behind a guard of the host's own ports.

    netavark adds its subnet instead, which a reload forgets and a neighbour can forge. A reload keeps interfaces.
    No other zone forwards, and only a permanent change could make one.
    """
    rules = await _firewalld_rules(run)
    is_in_a_zone = f'"{bridge}"' in rules
    is_trusted = re.search(rf'"{re.escape(bridge)}".* filter_IN_trusted$', rules, re.MULTILINE)
    if not rules or (is_in_a_zone and not is_trusted):
        await _remove_guard(bridge, run)
        return False
    is_changed = await _write_guard(bridge, rules, run)
    if not is_in_a_zone:
        await _change(run, find_program("firewall-cmd"), "--zone=trusted", f"--add-interface={_iptables_name(bridge)}")
    return is_changed or not is_in_a_zone


async def _write_guard(bridge: str, firewalld_rules: str, run: Run) -> bool:
    """Refuse what the zone ``trusted`` would accept only because it accepts all. Return True if that is a change.

    The ports that are open in that zone or in the default one stay open.
    """
    default_zones = _DEFAULT_ZONE.findall(_chain_of(firewalld_rules, "filter_INPUT_(?:ZONES|POLICIES)"))
    allowed = "".join(_chain_of(firewalld_rules, f"filter_IN_{zone}_allow") for zone in ("trusted", *default_zones))
    passed = [f'iifname != "{bridge}"', _IS_MARKED, "ct state established,related", "meta l4proto { icmp, ipv6-icmp }"]
    passed += [f'iifname "{bridge}"'] if "trusted" in default_zones else _OPEN_PORT.findall(allowed)
    digest, table = hashlib.sha256(repr(passed).encode()).hexdigest()[:16], _guard_table(bridge)
    if is_in_kernel(table) and digest.encode() in (await run("nft", "list", "table", *table.split())).out:
        return False
    rules = ["type filter hook input priority -1", *(f"{match} accept" for match in passed)]
    rules.append(f'reject with icmpx type admin-prohibited comment "{digest}"')
    await _change(
        run, "nft", f"table {table}; delete table {table}; table {table} {{ chain input {{ {'; '.join(rules)}; }}; }}"
    )
    return True


async def _remove_guard(bridge: str, run: Run) -> None:
    if is_in_kernel(table := _guard_table(bridge)):
        await _change(run, "nft", "delete", "table", *table.split())


def _guard_table(bridge: str) -> str:
    return f"inet sextant-firewalld-{bridge.removesuffix('*')}"


def _chain_of(listing: str, name: str) -> str:
    """Return the rules of the chains in a listing whose names match the pattern ``name``."""
    return "".join(re.findall(rf"^\tchain {name} \{{\n(.*?)^\t\}}", listing, re.MULTILINE | re.DOTALL))


async def _firewalld_rules(run: Run) -> str:
    """Return firewalld's nftables rules, or "" if it does not run. Asking ``firewall-cmd`` would cost far more."""
    if not is_in_kernel(_FIREWALLD_TABLE) or not find_program("firewall-cmd"):
        return ""
    return (await run("nft", "--terse", "list", "table", *_FIREWALLD_TABLE.split())).out.decode(errors="replace")


async def _forward_in_nft(bridge: str, run: Run) -> bool:
    if not find_program("nft") or not _REFUSES_THE_REST.search(rules := await _listing("FORWARD", run)):
        return False
    chain = DOCKER_CHAIN if f"jump {DOCKER_CHAIN}" in rules else "FORWARD"
    present = rules + (await _listing(chain, run) if chain == DOCKER_CHAIN else "")
    missing = [side for side in "io" if f'{side}ifname "{bridge}" ' not in present]
    for side in missing:
        rule = (f"{side}ifname", f'"{bridge}"', "counter", "accept")
        await _change(run, "nft", "insert", "rule", "ip", "filter", chain, *rule)
    return bool(missing)


async def _accept_marked_in_nft(bridge: str, run: Run) -> bool:
    """Insert the rule for marked packets, in the place of the one for all packets that earlier releases wrote."""
    if not find_program("nft") or not _REFUSES_THE_REST.search(rules := await _listing("INPUT", run)):
        return False
    interface = f'iifname "{bridge}"'
    if _handles_of_marked(bridge, rules):
        return False
    # An older iptables cannot read nft's own match of a mark, and would save the rule without it.
    iptables, rule = find_program("iptables-nft"), f"-i {_iptables_name(bridge)} {_MARK_MATCH} -j ACCEPT"
    if not iptables or (await run(iptables, "-w", "-I", "INPUT", *rule.split())).code:
        await _change(run, "nft", f"insert rule ip filter INPUT {interface} {_IS_MARKED} counter accept")
    for handle in re.findall(rf"\t{re.escape(interface)} counter packets \d+ bytes \d+ accept # handle (\d+)", rules):
        await _change(run, "nft", "delete", "rule", "ip", "filter", "INPUT", "handle", handle)
    return True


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
    return presence.exists(LEGACY_TABLES) and "filter" in LEGACY_TABLES.read_text().split()


async def _let_through_legacy(bridge: str, run: Run) -> bool:
    rules = await _legacy_rules(run)
    changes = []
    if _refuses_the_rest(rules, "FORWARD"):
        chain = DOCKER_CHAIN if f"-A FORWARD -j {DOCKER_CHAIN}" in rules else "FORWARD"
        wanted = [f"{chain} -{side} {bridge} -j ACCEPT" for side in "io"]
        changes += [f"-I {rule}" for rule in wanted if f"-A {rule}" not in rules]
    marked, of_earlier_releases = f"INPUT -i {bridge} {_MARK_MATCH} -j ACCEPT", f"INPUT -i {bridge} -j ACCEPT"
    if _refuses_the_rest(rules, "INPUT") and f"-A {marked}" not in rules:
        changes += [f"-I {marked}", *[f"-D {of_earlier_releases}"] * rules.count(f"-A {of_earlier_releases}")]
    for change in changes:
        await _change(run, "iptables-legacy", "-w", *change.split())
    return bool(changes)


def _refuses_the_rest(rules: list[str], chain: str) -> bool:
    refusals = (f"-P {chain} DROP", f"-A {chain} -j DROP", f"-A {chain} -j REJECT")
    return any(rule.startswith(refusals) for rule in rules)


async def _change(run: Run, *command: str) -> None:
    outcome = await run(*command, timeout_seconds=_CHANGE_SECONDS)
    if outcome.code:
        raise OSError(f"{' '.join(command)}: {(outcome.err or outcome.out).decode(errors='replace').strip()}")
