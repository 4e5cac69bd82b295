"""Names the ports and destinations that old objects have only because they predate the port and egress policies.

Releases up to 0.5.0 keep such exemptions in two ConfigMaps.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import cast

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.port_table import port_table
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.egress import read_allow_list
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, NODES, PODS, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import hostports
from sextant._shared.kube.kinds.hostports import Claim, ClaimKind
from sextant._shared.wire import egress
from sextant._systems.kubernetes.node.net.ownership import CONFIG_MAPS, Ownership

# shop LoadBalancer 127.0.0.1:8089/TCP
_CLAIM = re.compile(r"^(\S+) (\w+) ([0-9.]+):([0-9]+)/(\w+)$", re.MULTILINE)


class _Exemption(msgspec.Struct):
    object: str
    allow: list[str]


async def lost_ports(client: RestClient, layout: Layout) -> list[str]:
    """Return a sentence for each exempt claim that the port policy refuses."""
    claims = await _recorded_claims(client)
    if not claims:
        return []
    table = port_table(load_settings(layout) or ClusterSettings(), layout)
    ownership = Ownership.configured(table, {name: await _data(client, name) for name in CONFIG_MAPS})
    nodes = (await client.list(NODES))["items"]
    addresses = {entry["address"] for node in nodes for entry in (node.get("status") or {}).get("addresses") or ()}
    ownership = replace(ownership, node_addresses=frozenset(addresses))
    verdicts = {claim: ownership.judge(claim) for claim in claims if not ownership.is_on_node_ip_only(claim)}
    return [
        f"namespace {claim.namespace} will lose its {claim}: {verdict.message}"
        for claim, verdict in verdicts.items()
        if not verdict.is_honoured
    ]


async def _recorded_claims(client: RestClient) -> list[Claim]:
    """Return the recorded claims. One that a Service makes gets its name, since a port may be kept for that Service."""
    record = (await _data(client, hostports.EXEMPTIONS_NAME)).get("claims.v1", "")
    recorded = [
        Claim(namespace, cast("ClaimKind", kind), address, int(port), protocol)
        for namespace, kind, address, port, protocol in _CLAIM.findall(record)
    ]
    present = await _present_claims(client) if recorded else []
    of_services = [claim for claim in present if claim.service and replace(claim, service="") in recorded]
    return [*of_services, *(claim for claim in recorded if claim.kind == "hostPort")]  # its pod may run only at times


async def _present_claims(client: RestClient) -> list[Claim]:
    services, pods = (await client.list(SERVICES, ""))["items"], (await client.list(PODS, ""))["items"]
    claims = [claim for service in services for claim in hostports.service_claims(service)]
    return claims + [claim for pod in pods for claim in hostports.pod_claims(meta.namespace(pod), pod["spec"])]


async def lost_destinations(client: RestClient) -> list[str]:
    """Return a sentence for each object with exempt files or addresses that the egress policy denies."""
    exemptions = await _recorded_destinations(client)
    allowed = await read_allow_list(client) if exemptions else egress.AllowList()
    remedy = f"add that to 'allow' in the ConfigMap {egress.ALLOW_LIST_NAMESPACE}/{egress.ALLOW_LIST_NAME}"
    return [
        f"{exemption.object} will lose access to {', '.join(denied)}: to keep it, {remedy}"
        for exemption in exemptions
        if (denied := [entry for entry in exemption.allow if any(_denials(entry, allowed))])
    ]


async def _recorded_destinations(client: RestClient) -> list[_Exemption]:
    exemptions = []
    for uid, text in (await _data(client, "sextant-egress-exemptions")).items():
        try:
            exemptions.append(msgspec.json.decode(text, type=_Exemption))
        except msgspec.DecodeError:  # it has allowed nothing
            exemptions.append(_Exemption(uid, []))
    return exemptions


def _denials(entry: str, allowed: egress.AllowList) -> Iterator[bool]:
    """Yield whether each file and address of an entry is denied. Host names other than localhost are not looked up."""
    wanted = egress.AllowList.of([entry])
    for path in wanted.paths:
        yield not any(map(path.is_relative_to, allowed.paths))
    for host, port in wanted.endpoints[:1]:
        name = host if isinstance(host, str) else str(host.network_address)
        if address := egress.parse_address("127.0.0.1" if egress.is_localhost_name(name) else name):
            yield bool(egress.denial_reason(address)) and not allowed.allows_address(name, address, port or 0)


async def _data(client: RestClient, name: str) -> dict[str, str]:
    config_map = await find(client, CONFIGMAPS, name, hostports.POLICY_NAMESPACE)
    return hostports.policy_data(config_map or {})
