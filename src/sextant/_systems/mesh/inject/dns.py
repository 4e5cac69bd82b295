"""DNS capture: the rules that offer a pod's address queries to its sidecar before they go to the name server.

The sidecar knows only the hosts of ServiceEntries, and cannot forward a query faithfully. So the kernel does that:

1. ``offer`` sends a query to the sidecar. Its source becomes the name server's address with 127 as the first byte,
   which keeps apart the queries that one socket sends to several servers.
2. ``answer`` makes a response with addresses come from that name server.
3. ``forward`` turns a response without any back into the query, and sends it to the name server, which answers the
   application directly.

NAT would not do, since it decides once for all queries of a socket.
"""

from typing import Final

from sextant._systems.mesh.generate.dns import DNS_PORT, MAX_HOST_LENGTH

DNS_CAPTURE: Final = "ISTIO_META_DNS_CAPTURE"
_QUESTION: Final = 20
"""The offset of a query's name in a UDP datagram."""
_FLAGS: Final = "@th,80,16"
_ANSWER_COUNT: Final = "@th,112,16"
_RECURSIVE_QUERY: Final = "0x0100"
_ENDINGS: Final = "0x0000010001, 0x00001c0001"
"""The end of a name, the type A or AAAA, and the class IN."""
_MEMORY: Final = "flags dynamic, timeout; timeout 30s; size 65535;"


def dns_ruleset(user: int) -> str:
    """Return the idempotent ``nft`` script that captures address queries, except those of ``user``.

    nftables compares bytes at fixed offsets, so there is one rule for each length of a host name.
    """
    offsets = range(_QUESTION + 2, _QUESTION + MAX_HOST_LENGTH + 2)
    chains = {
        "offer": [
            "update @clients { udp sport : ip saddr }",
            "ip saddr set ip daddr & 0.255.255.255 | 127.0.0.0",
            "update @servers { ip saddr : ip daddr }",
            f"ip daddr set 127.0.0.1 udp dport set {DNS_PORT} notrack",
        ],
        "answer": [
            "ip saddr set ip daddr map @servers",
            "ip daddr set udp dport map @clients",
            "udp sport set 53 notrack",
        ],
        "forward": [
            "ip saddr set udp dport map @clients",
            "ip daddr set ip daddr map @servers",
            f"udp sport set udp dport udp dport set 53 {_FLAGS} set {_RECURSIVE_QUERY}",
        ],
        "query": [f"@th,{offset * 8},40 $q goto offer" for offset in offsets],
        "output": [
            "type route hook output priority raw",
            f"udp dport 53 meta skuid != {user} goto query",
            f"ip saddr 127.0.0.1 udp sport {DNS_PORT} {_ANSWER_COUNT} 0 goto forward",
            f"ip saddr 127.0.0.1 udp sport {DNS_PORT} goto answer",
        ],
    }
    lines = [
        f"define q = {{ {_ENDINGS} }}",
        "add table ip istio_dns",
        "flush table ip istio_dns",
        "table ip istio_dns {",
        f"map clients {{ type inet_service : ipv4_addr; {_MEMORY} }}",
        f"map servers {{ type ipv4_addr : ipv4_addr; {_MEMORY} }}",
    ]
    for name, rules in chains.items():
        lines += [f"chain {name} {{", *rules, "}"]
    return "\n".join([*lines, "}"])
