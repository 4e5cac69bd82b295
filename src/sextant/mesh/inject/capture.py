"""Traffic capture: the nftables rules that redirect a pod's TCP connections to its proxy, per Istio's annotations."""

from collections.abc import Callable, Mapping
from ipaddress import IPv4Network
from typing import Final

from sextant.foundation.errors import SextantError
from sextant.mesh.generate.envoy import INBOUND_PORT, INBOUND_SOURCE, OUTBOUND_PORT
from sextant.mesh.inject.bootstrap import METRICS_PORT, PROBE_PORT, STATUS_PORT

PROXY_USER: Final = 1337


class InjectionError(SextantError):
    """Sidecar injection failed because a pod annotation has an invalid value."""


def _port(text: str) -> str:
    if not 0 < int(text) <= 65535:
        raise ValueError(f"{text} is not a port")
    return f"tcp dport {int(text)}"


def _subnet(text: str) -> str:
    return f"ip daddr {IPv4Network(text, strict=False)} meta l4proto tcp"


def ruleset(annotations: Mapping[str, str]) -> str:
    """Return the idempotent ``nft`` script that redirects a pod's traffic to its sidecar.

    Raises:
        InjectionError: an annotation is not a list of ports or of subnets.

    """

    def rules(name: str, condition: Callable[[str], str], action: str, default: str = "") -> list[str]:
        key = f"traffic.sidecar.istio.io/{name}"
        items = filter(None, map(str.strip, annotations.get(key, default).split(",")))
        try:
            return [f"{'meta l4proto tcp' if item == '*' else condition(item)} {action}" for item in items]
        except ValueError as error:
            raise InjectionError(f"invalid value {annotations[key]!r} for annotation {key}: {error}") from error

    inward, outward = f"redirect to :{INBOUND_PORT}", f"redirect to :{OUTBOUND_PORT}"
    chains = {
        "prerouting": [
            f"tcp dport {{ {PROBE_PORT}, {STATUS_PORT}, {METRICS_PORT} }} return",
            *rules("excludeInboundPorts", _port, "return"),
            *rules("includeInboundPorts", _port, inward, "*"),
        ],
        "output": [
            f"ip saddr {INBOUND_SOURCE} return",
            # the proxy has chosen its own pod as the endpoint
            f"oifname lo ip daddr != 127.0.0.0/8 meta skuid {PROXY_USER} meta l4proto tcp {inward}",
            f"meta skuid {PROXY_USER} return",
            "oifname lo return",
            *rules("excludeOutboundPorts", _port, "return"),
            *rules("excludeOutboundIPRanges", _subnet, "return"),
            *rules("includeOutboundPorts", _port, outward),
            *rules("includeOutboundIPRanges", _subnet, outward, "*"),
        ],
    }
    lines = ["add table inet istio", "flush table inet istio"]
    for hook, found in chains.items():
        lines.append(f"add chain inet istio {hook} {{ type nat hook {hook} priority -100; }}")
        lines += [f"add rule inet istio {hook} {rule}" for rule in found]
    return "\n".join(lines)
