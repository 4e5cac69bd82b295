"""Cluster DNS on loopback against an in-process API server, and a resolver of the world outside for it to ask."""

import asyncio
import contextlib

import dns.asyncquery
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.resources import CONFIGMAPS, ENDPOINTSLICES, SERVICES
from sextant._systems.kubernetes.node.dns.component import ClusterDNS
from sextant._tools.testkit.ports import free_port


async def ask(port, name, kind="A", *, tcp=False, **options):
    """Return the reply of the server on a loopback port, with each record in a set of its own."""
    exchange = dns.asyncquery.tcp if tcp else dns.asyncquery.udp
    query = dns.message.make_query(name, kind, **options)
    return await exchange(query, "127.0.0.1", timeout=30, port=port, one_rr_per_rrset=True)


async def short(port, name, kind="A", **options):
    """Return the data of the answer's records in sorted order, or else the rcode."""
    reply = await ask(port, name, kind, **options)
    return sorted(rrset[0].to_text() for rrset in reply.answer) or dns.rcode.to_text(reply.rcode())


@contextlib.asynccontextmanager
async def cluster_dns(cluster):
    """Run cluster DNS with a node's rights, and yield its port."""
    client = cluster.client("system:node:n", ("system:nodes",))
    informers = InformerFactory(client)
    services, slices = informers.informer(SERVICES), informers.informer(ENDPOINTSLICES)
    server = ClusterDNS(
        services, slices, "cluster.local", "127.0.0.1", port=free_port(), aliases=["10.96.0.10"], client=client
    )
    async with StandaloneHost("dns") as host:
        host.spawn(informers.run(), name="informers")
        await informers.wait_synced()
        await server.start(host)
        try:
            yield server.server.port
        finally:
            await server.stop()


async def customize(cluster, data):
    config_map = {"metadata": {"name": "coredns-custom", "namespace": "kube-system"}, "data": data}
    return await cluster.client().create(CONFIGMAPS, config_map)


@contextlib.asynccontextmanager
async def outside_resolver(*records):
    """Answer over UDP and TCP from records such as ``a.example. A 192.0.2.1``, with a TTL of 300. Yield the address."""
    known = [
        dns.rrset.from_text(name, 300, "IN", kind, data) for name, kind, data in (r.split(" ", 2) for r in records)
    ]

    def reply(data, limit):
        response = dns.message.make_response(query := dns.message.from_wire(data), recursion_available=True)
        name, kind = query.question[0].name, query.question[0].rdtype
        for alias in known:
            if alias.name == name and alias.rdtype == dns.rdatatype.CNAME:
                response.answer.append(alias)
                name = alias[0].target
        response.answer += [rrset for rrset in known if (rrset.name, rrset.rdtype) == (name, kind)]
        if all(rrset.name != name for rrset in known):
            response.set_rcode(dns.rcode.NXDOMAIN)
        return response.to_wire(max_size=limit or max(512, query.payload), prefer_truncation=True)

    class Datagrams(asyncio.DatagramProtocol):
        def datagram_received(self, data, addr):
            udp.sendto(reply(data, None), addr)

    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            wire = reply(await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big")), 65535)
            writer.write(len(wire).to_bytes(2, "big") + wire)

    address = ("127.0.0.1", free_port())
    async with await asyncio.start_server(serve, *address):
        udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(Datagrams, address)
        with contextlib.closing(udp):
            yield "{}:{}".format(*address)
