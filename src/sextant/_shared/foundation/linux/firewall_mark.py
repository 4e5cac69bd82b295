"""The packet mark by which the host's firewall knows what containers may reach of the host.

The firewall gets one rule for each of the cluster's links, which accepts marked packets. Whoever serves a port to
containers marks its packets in an nftables table of its own, so the firewall is not touched when ports change.
"""

from typing import Final

MARK: Final = 0x40
ADMIT: Final = f"meta mark set meta mark or {MARK:#x}"
"""The nftables statement that admits a packet."""
CLEARING_HOOK: Final = "type filter hook input priority -20"
MARKING_HOOK: Final = "type filter hook input priority -10"
"""Before the firewall's own chains."""


def admit_answers(link: str) -> list[str]:
    """Return the rules that admit from ``link`` the answers to the host, and the calls that a Service has led there."""
    return [f'iifname "{link}" ct state established,related {ADMIT}', f'iifname "{link}" ct status dnat {ADMIT}']
