"""Takes a query through its server block: rewrites, host entries, the cluster's zone, and then other servers.

Upstream counterpart: CoreDNS's chain of plug-ins.
"""

import logging
import random
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial

from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.custom import HOST_RESOLVERS, CustomConfig, Forward, ServerBlock
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, Forwarder, SocketOpener, endpoint_of
from sextant._systems.kubernetes.node.dns.hosts import Hosts
from sextant._systems.kubernetes.node.dns.rewrite import AnswerRule, rewrite_answer, rewrite_name
from sextant._systems.kubernetes.node.dns.zone import MAX_ALIASES, Zone

logger = logging.getLogger("sextant.node.dns")


@dataclass(frozen=True, slots=True)
class _Route:
    """How a query is answered: by ``answer``, or else by ``forward``. ``query`` has the rewritten name."""

    block: ServerBlock
    query: dns.Query
    answer_rules: Sequence[AnswerRule]
    answer: dns.Answer | None = None
    forward: Forward | None = None
    fallback: dns.Answer | None = None
    """The answer if ``forward`` does not know the name."""

    @property
    def alias(self) -> str:
        """The name outside the cluster whose addresses ``answer`` still lacks, or ""."""
        records = self.answer.records if self.answer and self.query.type in (dns.A, dns.AAAA) else ()
        return dns.decode_name(records[-1].data) if records and records[-1].type == dns.CNAME else ""

    def finished(self, answer: dns.Answer) -> dns.Answer:
        """Return ``answer`` as it leaves the server block."""
        if (limit := self.block.max_ttl) is not None:
            answer = answer.mapped(lambda record: replace(record, ttl=limit) if record.ttl > limit else record)
        if self.block.is_shuffled and len(answer.records) > 1:
            addresses = [record for record in answer.records if record.type in (dns.A, dns.AAAA)]
            others = [record for record in answer.records if record.type not in (dns.A, dns.AAAA)]
            random.shuffle(addresses)
            answer = replace(answer, records=others + addresses)
        return rewrite_answer(self.answer_rules, answer)


class Resolver:
    """Answers queries from the current ``zone``, ``host_resolvers`` and a ``CustomConfig``.

    ``own_addresses`` are those of this server. ``sockets`` opens sockets in the pods' network, from where the servers
    of a ``forward`` directive are asked. ``tasks`` runs their health checks.
    """

    def __init__(
        self,
        zone: Callable[[], Zone],
        host_resolvers: Callable[[], Sequence[str]],
        own_addresses: Collection[str],
        sockets: SocketOpener,
        tasks: TaskSet | None = None,
    ) -> None:
        self._tasks = tasks
        self.node_hosts = Hosts(())
        self._zone = zone
        self._host_resolvers = host_resolvers
        self._own = {(address, DNS_PORT) for address in (*own_addresses, "127.0.0.1")}  # as seen from CoreDNS's pod
        self._sockets = sockets
        self._config = CustomConfig("")
        self._forwarders: dict[Forward, Forwarder | None] = {}

    def configure(self, config: CustomConfig) -> None:
        self._config, self._forwarders = config, {}

    def reply(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes | Callable[[], Awaitable[bytes]]:
        """Return the reply to ``query``, whose wire form is ``data``; or, if others must be asked, what does that."""
        limit = None if over_tcp else query.udp_size
        if rcode := _refusal(query):
            return dns.build_reply(query, dns.Answer(rcode, is_authoritative=False), limit=limit)
        route = self._route(query)
        if route.answer is not None and not route.alias:
            return dns.build_reply(query, route.finished(route.answer), limit=limit)
        return partial(self._reply_later, data, query, route, over_tcp=over_tcp)

    async def _reply_later(self, data: bytes, query: dns.Query, route: _Route, *, over_tcp: bool) -> bytes:
        forward = route.forward
        is_plain = route.query is query and not route.answer_rules and route.fallback is None
        if forward and is_plain and (forwarder := self._forwarder(forward)):
            changes_transport = forward.prefer_udp if over_tcp else forward.force_tcp
            if not changes_transport:  # the reply is relayed, whatever records it has
                reply = await forwarder.ask(data, query, over_tcp=over_tcp)
                return reply if route.block.max_ttl is None else dns.limit_ttls(reply, route.block.max_ttl)
        return dns.build_reply(query, await self._resolve(route, 0), limit=None if over_tcp else query.udp_size)

    def _route(self, query: dns.Query) -> _Route:
        block = self._config.block_for(query.name)
        name, answer_rules = rewrite_name(block.rewrites, query.name)
        if name != query.name:
            if not dns.is_valid_name(name):
                return _Route(block, query, (), dns.FAILURE)
            query = replace(query, name=name)
        answer = next(filter(None, (hosts.answer(name, query.type) for hosts in block.hosts)), None)
        if answer is None and block.has_kubernetes:
            answer = self._zone().answer(query)
        if answer is not None:
            return _Route(block, query, answer_rules, answer)
        # A node's address is usually that of its pod bridge, so the network's own record of its full name comes first.
        node = self.node_hosts.answer(name, query.type)
        if node is not None and "." not in name:
            return _Route(block, query, answer_rules, node)
        forward = next((forward for forward in block.forwards if forward.takes(name)), None)
        return _Route(block, query, answer_rules, None if forward else dns.FAILURE, forward, node)

    async def _resolve(self, route: _Route, depth: int) -> dns.Answer:
        """Complete a route. ``depth`` counts the aliases, and the forwards to this server, that have led to it."""
        query, answer = route.query, route.answer
        if depth > MAX_ALIASES:
            logger.info("aliases, rewrites or forwards of %s form a loop", query.name)
            return dns.FAILURE
        if answer is None:
            assert route.forward is not None
            if forwarder := self._forwarder(route.forward):
                answer = await forwarder.look_up(query.name, query.type, over_tcp=route.forward.force_tcp)
            else:
                answer = await self._resolve(self._route(query), depth + 1)
            if answer.rcode != dns.NOERROR and route.fallback is not None:
                answer = route.fallback
        elif route.alias:
            target = await self._resolve(self._route(replace(query, name=route.alias)), depth + 1)
            answer = replace(answer, records=[*answer.records, *target.records])
        return route.finished(answer)

    def _forwarder(self, forward: Forward) -> Forwarder | None:
        """Return the forwarder of a directive, or None if that names only this server."""
        if forward not in self._forwarders:
            others = [server for server in forward.servers if endpoint_of(server) not in self._own]

            def upstreams() -> list[str]:
                return [
                    one for word in others for one in (self._host_resolvers() if word == HOST_RESOLVERS else [word])
                ]

            if others == [HOST_RESOLVERS]:
                self._forwarders[forward] = Forwarder(self._host_resolvers, tasks=self._tasks)
            else:
                forwarder = Forwarder(upstreams, self._sockets, is_sticky=not forward.is_sequential, tasks=self._tasks)
                self._forwarders[forward] = forwarder if others else None
        return self._forwarders[forward]


def _refusal(query: dns.Query) -> int:
    """Return the rcode for a query that no plug-in gets to see, else NOERROR."""
    if query.opcode != 0:
        return dns.NOTIMP
    return dns.BADVERS if query.edns_version else dns.NOERROR
