"""Traffic capture: the nftables rules that redirect a pod's TCP connections to its proxy, per Istio's annotations."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import ip_network
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._systems.mesh.generate.envoy import INBOUND_PORT, INBOUND_SOURCE, OUTBOUND_PORT
from sextant._systems.mesh.inject.agent import METRICS_PORT, PROBE_PORT, STATUS_PORT

PROXY_USER: Final = 1337


class InjectionError(SextantError):
    """Sidecar injection failed because a pod annotation has an invalid value."""


def flag(text: str | None, *, default: bool) -> bool:
    """Parse an annotation as Go's ``strconv.ParseBool`` does. Other values mean ``default``, as in Istio."""
    return text in ("1", "t", "T", "true", "True", "TRUE") or (
        default and text not in ("0", "f", "F", "false", "False", "FALSE")
    )


def _interface(direction: str, text: str) -> str:
    if not re.fullmatch(r"[\w.-]{1,15}", text, re.ASCII):
        raise ValueError(f"{text} is not the name of an interface")
    return f'{direction} "{text}"'


def _port(text: str) -> str:
    if not 0 < int(text) <= 65535:
        raise ValueError(f"{text} is not a port")
    return f"tcp dport {int(text)}"


def _subnet(text: str) -> str:
    network = ip_network(text, strict=False)
    return f"{'ip' if network.version == 4 else 'ip6'} daddr {network} meta l4proto tcp"


def ruleset(annotations: Mapping[str, str], user: int = PROXY_USER) -> str:
    """Return the idempotent ``nft`` script that redirects a pod's traffic to its sidecar, which runs as ``user``.

    Raises:
        InjectionError: an annotation is not a list of ports, subnets or interfaces.

    """

    def rules(name: str, condition: Callable[[str], str], action: str, default: str = "") -> list[str]:
        key = f"traffic.sidecar.istio.io/{name}"
        items = list(filter(None, map(str.strip, annotations.get(key, default).split(","))))
        if "*" in items and name.startswith("exclude"):
            raise InjectionError(f"invalid value '*' for annotation {key}: to capture nothing, include nothing")
        try:
            return [f"{'meta l4proto tcp' if item == '*' else condition(item)} {action}" for item in items]
        except ValueError as error:
            raise InjectionError(f"invalid value {annotations[key]!r} for annotation {key}: {error}") from error

    inward, outward = f"redirect to :{INBOUND_PORT}", f"redirect to :{OUTBOUND_PORT}"
    chains = {
        "prerouting": [
            f"tcp dport {{ {PROBE_PORT}, {STATUS_PORT}, {METRICS_PORT} }} return",
            *rules("excludeInterfaces", partial(_interface, "iifname"), "return"),
            *rules("excludeInboundPorts", _port, "return"),
            *rules("includeInboundPorts", _port, inward, "*"),
        ],
        "output": [
            f"ip saddr {INBOUND_SOURCE} return",
            # the proxy has chosen its own pod as the endpoint
            f"oifname lo ip daddr != 127.0.0.0/8 meta skuid {user} meta l4proto tcp {inward}",
            f"meta skuid {user} return",
            "oifname lo return",
            *rules("excludeInterfaces", partial(_interface, "oifname"), "return"),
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
