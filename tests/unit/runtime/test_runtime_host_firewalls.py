"""Pods behind the host's firewall: firewalld, ufw and plain iptables rules."""

from pathlib import Path

import pytest

from sextant.runtime.net.bridge import BridgeConfig, BridgeNetwork
from tests.support.hosts import caller_seen, listening, mock_program, needs_own_host, new_netns, on_own_host, sh, uplink
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.slow, *needs_own_host]
FIREWALLD = "\n".join(
    f"""table inet firewalld {{
 chain filter_{hook.upper()}_ZONES {{
 }}
 chain filter_{hook.upper()} {{
  type filter hook {hook} priority 10
  ct state established,related accept
  jump filter_{hook.upper()}_ZONES
  reject with icmpx admin-prohibited
 }}
}}"""
    for hook in ("input", "forward")
)
FIREWALL_CMD = """
[ "$1" = --zone=trusted ] || exit 2
for chain in filter_INPUT_ZONES filter_FORWARD_ZONES; do
 case "$2" in
  --add-interface=*) nft add rule inet firewalld $chain iifname "${2#*=}" accept;;
  --remove-interface=*) nft flush chain inet firewalld $chain;;
  *) exit 2;;
 esac
done
"""
ESTABLISHED = "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"


async def check_pods_pass(directory: Path, start_firewall: str, listing: str) -> None:
    """Pods reach each other, the host and the outside, also after the firewall restarts, and no rule is left."""
    router, client, server = uplink(directory), new_netns(directory / "client"), new_netns(directory / "server")
    sh(start_firewall)
    before = sh(listing)
    network = BridgeNetwork(BridgeConfig(), directory)
    await network.start()
    await network.attach("client", client, [])
    targets = {await network.attach("server", server, []): server, "192.0.2.1": router}
    with listening(None, 53) as host:
        for _ in ("started", "restarted"):
            assert caller_seen(client, "10.88.0.1", host)
            for address, netns in targets.items():
                with listening(netns, 0) as listener:
                    assert caller_seen(client, address, listener)
            sh(start_firewall)
            await network.pass_firewall()
    once = sh(listing)
    await network.pass_firewall()
    assert sh(listing) == once
    await network.remove()
    assert sh(listing) == before


@on_own_host
async def test_firewalld_trusts_the_bridge(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "firewall-cmd", FIREWALL_CMD)
    start = f"nft 'table inet firewalld; delete table inet firewalld; {FIREWALLD}'"
    await check_pods_pass(tmp_path, start, "nft list table inet firewalld")


@on_own_host
async def test_a_refusal_of_firewalld_is_logged_once(tmp_path, monkeypatch, caplog):
    mock_program(monkeypatch, tmp_path, "firewall-cmd", "echo 'Error: ACCESS_DENIED: lockdown is enabled' >&2; exit 29")
    sh(f"nft '{FIREWALLD}'")
    network = BridgeNetwork(BridgeConfig(), tmp_path)
    await network.start()
    await network.pass_firewall()
    assert caplog.text.count("--add-interface=cni0: Error: ACCESS_DENIED") == 1


@needs_peer("iptables-nft", "iptables-legacy")
@pytest.mark.parametrize("iptables", ["iptables-nft", "iptables-legacy"])
@pytest.mark.parametrize("refusal", ["-P $chain DROP", "-A $chain -j REJECT"], ids=["as ufw", "as cloud images"])
@on_own_host
async def test_iptables_accepts_the_bridge(tmp_path, monkeypatch, iptables, refusal):
    monkeypatch.setattr("sextant.runtime.net.hostfirewall.LEGACY_TABLES", Path("/proc/thread-self/net/ip_tables_names"))
    start = (
        f"{iptables} -F; for chain in INPUT FORWARD; do {iptables} -A $chain {ESTABLISHED}; {iptables} {refusal}; done"
    )
    await check_pods_pass(tmp_path, start, f"{iptables} -S")
