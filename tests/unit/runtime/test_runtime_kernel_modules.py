"""A kernel whose features are modules that nothing has loaded, as on Debian and Ubuntu."""

from pathlib import Path

import pytest

from sextant._systems.containers.runtime.net.bridge import BridgeConfig, BridgeNetwork
from sextant._tools.cli.commands.doctor import look
from tests.support.hosts import (
    caller_seen,
    listening,
    mock_program,
    needs_own_host,
    new_netns,
    on_own_host,
    sh,
    unload_bridge_netfilter,
)

pytestmark = needs_own_host
NOT_FOUND = 'echo "modprobe: FATAL: Module $1 not found in directory /lib/modules" >&2; exit 1'


async def caller_through_a_service(directory: Path) -> str:
    """Return the address under which the pod 10.88.0.2 reaches another through a Service."""
    network = BridgeNetwork(BridgeConfig(), directory)
    await network.start()
    client, server = new_netns(directory / "client"), new_netns(directory / "server")
    await network.attach("client", client, [])
    endpoint = await network.attach("server", server, [])
    sh(f"""ip route add 10.96.0.0/16 dev cni0
        nft 'table ip proxy {{ chain c {{ type nat hook prerouting priority -100; ip daddr 10.96.0.7 dnat to {endpoint}; }}; }}'
    """)  # noqa: E501 - one command
    with listening(server, 80) as listener:
        return caller_seen(client, "10.96.0.7", listener)


@on_own_host
async def test_br_netfilter_is_loaded(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "modprobe", f'[ "$*" = br_netfilter ] || exit 1; {unload_bridge_netfilter()}')
    assert await caller_through_a_service(tmp_path) == "10.88.0.2"


@on_own_host
async def test_without_br_netfilter_calls_to_services_are_masqueraded(tmp_path, monkeypatch, caplog):
    unload_bridge_netfilter()
    mock_program(monkeypatch, tmp_path, "modprobe", NOT_FOUND)
    assert await caller_through_a_service(tmp_path) == "10.88.0.1"
    assert "Module br_netfilter not found" in caplog.text
    assert "are masqueraded" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("modprobe", "state"), [('[ "$1" = --dry-run ]', "loadable"), (NOT_FOUND, "missing")])
@on_own_host
def test_the_doctor_tells_loaded_loadable_and_missing_apart(tmp_path, monkeypatch, modprobe, state):
    unload_bridge_netfilter()
    sh(f"""grep -v overlay /proc/filesystems > {tmp_path}/filesystems
        mount --bind {tmp_path}/filesystems /proc/filesystems; mount -t tmpfs -o size=4k none /sys/module""")
    mock_program(monkeypatch, tmp_path, "modprobe", modprobe)
    findings = {finding.name: finding for finding in look()}
    for name in ("overlayfs", "br_netfilter"):
        assert (findings[name].value, findings[name].is_well) == (state, state == "loadable")
        assert findings[name].is_optional, "the node has a fallback"
    assert findings["nf_conntrack"].value == "loaded"
