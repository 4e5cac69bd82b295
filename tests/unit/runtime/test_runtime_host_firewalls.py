"""Pods behind the host's firewall: firewalld, ufw and plain iptables rules."""

import socket
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.containers.runtime.net.bridge import BridgeConfig, BridgeNetwork
from sextant._systems.containers.runtime.net.hostfirewall import accept_unmarked
from sextant._systems.kubernetes.node.net.own_ports import own_ports_chain
from tests.support.hosts import caller_seen, listening, mock_program, needs_own_host, new_netns, on_own_host, sh, uplink
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.slow, *needs_own_host]
FIREWALLD = """table inet firewalld {
 chain filter_IN_trusted { accept; }
 chain filter_IN_public_allow { tcp dport 22 ct state { new, untracked } accept; }
 chain filter_IN_public { jump filter_IN_public_allow; }
 chain filter_INPUT_ZONES { goto filter_IN_public; }
 chain filter_FORWARD_ZONES { }
"""
for hook in ("input", "forward"):
    FIREWALLD += f""" chain filter_{hook.upper()} {{
  type filter hook {hook} priority 10
  ct state established,related accept
  jump filter_{hook.upper()}_ZONES
  reject with icmpx admin-prohibited
 }}
"""
FIREWALLD += "}"
FIREWALL_CMD = """
[ "$1" = --zone=trusted ] || exit 2
case "$2" in
 --add-interface=*)
  nft insert rule inet firewalld filter_INPUT_ZONES iifname "${2#*=}" goto filter_IN_trusted
  nft add rule inet firewalld filter_FORWARD_ZONES iifname "${2#*=}" accept;;
 --remove-interface=*)
  nft 'flush chain inet firewalld filter_FORWARD_ZONES; flush chain inet firewalld filter_INPUT_ZONES'
  nft add rule inet firewalld filter_INPUT_ZONES goto filter_IN_public;;
 *) exit 2;;
esac
"""
OWN_PORTS = "; ".join(rule.removesuffix(";") for rule in own_ports_chain("10.88.0.1", [6443], [], [], []))
ESTABLISHED = "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"


def reaches(client: Path, address: str, port: int) -> bool:
    with listening(None, port), open_socket(client, socket.AF_INET, socket.SOCK_STREAM) as connection:
        connection.settimeout(0.3)
        return connection.connect_ex((address, port)) == 0


async def check_pods_pass(directory: Path, start_firewall: str, listing: str, of_release_0_5: str = "true") -> None:
    """Pods reach each other, the outside and only some ports of the host, also after the firewall restarts.

    Those are the cluster's, and 22, which the firewall allows. No rule is left at the end.
    """
    router, client, server = uplink(directory), new_netns(directory / "client"), new_netns(directory / "server")
    sh(f"nft 'table ip node {{ chain own_ports {{ {OWN_PORTS}; }}; }}'")
    sh(start_firewall)
    before = sh(listing)
    sh(of_release_0_5)
    network = BridgeNetwork(BridgeConfig(), directory)
    await network.start()
    await network.attach("client", client, [])
    pod_address = await network.attach("server", server, [])
    for _ in ("started", "restarted"):
        for address, ports in {"10.88.0.1": [22, 53, 4317, 6443], "192.0.2.2": [22, 6443]}.items():
            assert [port for port in (22, 53, 4317, 5432, 6443) if reaches(client, address, port)] == ports
        for address, netns in {pod_address: server, "192.0.2.1": router}.items():
            with listening(netns, 0) as listener:
                assert caller_seen(client, address, listener)
        with listening(server, 0) as listener:
            assert caller_seen(Path("/proc/thread-self/ns/net"), pod_address, listener)
        sh(start_firewall)
        await network.pass_firewall()
    await accept_unmarked("cni0")
    assert reaches(client, "10.88.0.1", 5432), "as 0.5.0 expects after a rollback"
    await network.pass_firewall()
    assert not reaches(client, "10.88.0.1", 5432)
    once = sh(listing)
    await network.pass_firewall()
    assert sh(listing) == once
    await network.remove()
    assert sh(listing) == before


@on_own_host
async def test_firewalld_trusts_the_bridge(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "firewall-cmd", FIREWALL_CMD)
    start = f"nft 'table inet firewalld; delete table inet firewalld; {FIREWALLD}'"
    await check_pods_pass(tmp_path, start, "nft list tables | sort; nft list table inet firewalld")


@on_own_host
async def test_a_bridge_that_an_earlier_release_made_trusted_gets_its_guard(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "firewall-cmd", FIREWALL_CMD)
    start = f"nft 'table inet firewalld; delete table inet firewalld; {FIREWALLD}'"
    trust = "firewall-cmd --zone=trusted --add-interface=cni0"
    await check_pods_pass(tmp_path, start, "nft list table inet firewalld", trust)


@on_own_host
async def test_without_iptables_the_rules_are_written_with_nft(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "iptables-nft", "exit 1")
    chains = "chain INPUT { type filter hook input priority 0; policy drop; tcp dport 22 accept; }"
    start = f"nft 'table ip filter; delete table ip filter; table ip filter {{ {chains}; }}'"
    blanket = "nft insert rule ip filter INPUT iifname cni0 counter accept"
    await check_pods_pass(tmp_path, start, "nft --stateless list table ip filter", blanket)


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
    monkeypatch.setattr(
        "sextant._systems.containers.runtime.net.hostfirewall.LEGACY_TABLES",
        Path("/proc/thread-self/net/ip_tables_names"),
    )
    start = (
        f"{iptables} -F; for chain in INPUT FORWARD; do {iptables} -A $chain {ESTABLISHED}; {iptables} {refusal}; done"
    )
    start += f"; {iptables} -I INPUT -p tcp --dport 22 -j ACCEPT"
    blanket = f"{iptables} -I INPUT -i cni0 -j ACCEPT"
    if iptables == "iptables-nft":
        blanket = "nft insert rule ip filter INPUT iifname cni0 counter accept"
    await check_pods_pass(tmp_path, start, f"{iptables} -S", blanket)
