"""Every client trusts certificates through ``wire.trust`` and connects through ``wire.dialer``."""

import re
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[2] / "src" / "sextant"

TRUST = r"create_default_context|\bSSLContext\((?!ssl\.PROTOCOL_TLS_SERVER)|load_default_certs|set_default_verify_paths"
DIAL = r"\b(create_connection|open_connection|sock_connect|urlopen|build_opener|HTTPS?Connection)\("
DIAL_ONE_ADDRESS = {
    "_docker/networks/step_loopback.py": "a proxy or a mirror on loopback, from a socket of the machine's network",
    "cluster/_allowed_users.py": "its own listener on 127.0.0.1",
    "cluster/bundled/_pod_tunnel.py": "a socket pair",
    "cluster/supervision/readiness.py": "the API server's port on 127.0.0.1",
    "explore/_connection.py": "a socket pair, or the explorer's port on 127.0.0.1",
    "images/building/_slirp_hook.py": "a proxy or a mirror on loopback; the hook imports nothing of Sextant",
    "node/dns/forward.py": "a name server's IP address",
    "node/net/forwarder.py": "a Service's IP address, from a socket that it prepares",
    "node/net/selftest.py": "a Service's IP address, from a probe's network namespace",
    "runtime/streaming/server.py": "loopback in a pod's network namespace",
    "simulation/_local/probes.py": "a pod's IP address, in its network namespace",
    "testing/control_client.py": "the control endpoint on 127.0.0.1",
}


@pytest.mark.parametrize(
    ("calls", "owner", "exempt"), [(TRUST, "wire/trust.py", {}), (DIAL, "wire/dialer.py", DIAL_ONE_ADDRESS)]
)
def test_one_module_makes_the_calls(calls, owner, exempt):
    callers = {str(path.relative_to(PACKAGE)) for path in PACKAGE.rglob("*.py") if re.search(calls, path.read_text())}
    assert callers - set(exempt) == {owner}, f"use {owner}"
