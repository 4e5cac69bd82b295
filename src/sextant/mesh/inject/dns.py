"""DNS capture: a pod's search domain for the hosts of ServiceEntries, and the rules that redirect its queries."""

from typing import Final

from sextant.foundation.jsonio import JSONObject
from sextant.mesh.generate.dns import DNS_PORT, MAX_HOST_LENGTH, SEARCH_DOMAIN

DNS_CAPTURE: Final = "ISTIO_META_DNS_CAPTURE"
_QUESTION: Final = 20
"""The offset of a query's name in a UDP datagram."""
_A, _AAAA = 1, 28


def add_search_domain(spec: JSONObject) -> None:
    """Make a pod's resolver try every name in the mesh's domain before it tries the name as it is."""
    config = spec["dnsConfig"] = dict(spec.get("dnsConfig") or {})
    config["searches"] = list(dict.fromkeys([*(config.get("searches") or ()), SEARCH_DOMAIN]))
    options = config.get("options") or []
    if all(option.get("name") != "ndots" for option in options):
        config["options"] = [*options, {"name": "ndots", "value": "15"}]


def dns_ruleset(user: int) -> str:
    """Return the ``nft`` script that redirects address queries in the mesh's domain, except those of ``user``.

    nftables compares bytes at fixed offsets, so there is one rule for each length of a host name.
    """
    suffix = b"".join(bytes([len(label)]) + label.encode() for label in SEARCH_DOMAIN.split(".")) + b"\0"
    endings = ", ".join(f"0x{suffix.hex()}{kind:04x}" for kind in (_A, _AAAA))
    offsets = range(_QUESTION + 2, _QUESTION + MAX_HOST_LENGTH + 2)
    return "\n".join(
        (
            f"define q = {{ {endings} }}",
            "table inet istio {",
            f"chain dns {{ meta l4proto udp redirect to :{DNS_PORT}; }}",
            "chain query {",
            *(f"@th,{offset * 8},{(len(suffix) + 2) * 8} $q goto dns" for offset in offsets),
            "}",
            "}",
            f"insert rule inet istio output meta nfproto ipv4 udp dport 53 meta skuid != {user} jump query",
        )
    )
