"""Docker's name server at 127.0.0.11, over UDP, in the pods that ask for it.

Configurations of nginx and HAProxy name that address, and ask for ``api`` without a search domain. Each name is looked
up in the pod's namespace first, and then as it is. Only the cluster's DNS server is asked, which every pod can do
itself. As in Docker, a rule leads port 53 to another, so that the pod can still run a name server of its own.
"""

import asyncio
import logging
import socket
import subprocess
from collections import Counter
from dataclasses import replace
from functools import partial

from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.netns import run_inside
from sextant._shared.foundation.programs import find_program
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import DOCKER_RESOLVER, annotation
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import Forwarder
from sextant._systems.kubernetes.node.net.datagrams import Address, bound_socket, close, read_with
from sextant._systems.kubernetes.node.pod.dns import DNSSettings
from sextant._systems.kubernetes.node.runtime_status import Sandbox

ADDRESS = "127.0.0.11"
PORT = 65053  # above the ephemeral ports, and fixed, as tracked connections outlast a restart of the agent
_TABLE = """\
table ip sextant_resolver {{
 chain output {{
  type nat hook output priority -100
  {rules}
 }}
}}
"""
_MAX_OPEN_QUERIES = 128  # of each pod, so that one cannot silence the others

logger = logging.getLogger("sextant.node.dns")


def wants_resolver(pod: JSONObject) -> bool:
    return annotation(pod, DOCKER_RESOLVER) == "true" and not pod["spec"].get("hostNetwork")


class DockerResolvers:
    """The listeners in the network namespaces of a node's pods."""

    def __init__(self, cri: CRIClient) -> None:
        self._cri = cri
        self._sandboxes: dict[str, str] = {}
        """By pod UID, the sandbox in which a listener was last tried."""
        self._listeners: dict[str, socket.socket] = {}
        self._open_queries = Counter[socket.socket]()
        self._tasks = TaskSet(lambda error: logger.info("a query at %s got no answer: %s", ADDRESS, error))

    async def sync(self, pod: JSONObject, sandbox: Sandbox | None, settings: DNSSettings) -> None:
        """Listen in the pod's ``sandbox`` while that is ready. Raise ``OSError`` or ``CRIError`` if that fails."""
        uid = meta.uid(pod)
        sandbox_id = sandbox.id if sandbox and sandbox.is_ready else ""
        if self._sandboxes.get(uid, "") == sandbox_id:
            return
        self.forget(uid)
        if sandbox_id:
            netns = await self._cri.network_namespace(sandbox_id)
            self._sandboxes[uid] = sandbox_id
            listener = self._listeners[uid] = await asyncio.to_thread(run_inside, netns, _listen)
            domain = f"{meta.namespace(pod)}.svc.{settings.domain}"
            read_with(listener, partial(self._receive, listener, Forwarder(lambda: [settings.server]), domain))

    def forget(self, uid: str) -> None:
        """Close a pod's listener, which would keep its network namespace alive."""
        self._sandboxes.pop(uid, None)
        if listener := self._listeners.pop(uid, None):
            close(listener)

    async def stop(self) -> None:
        for uid in list(self._listeners):
            self.forget(uid)
        await self._tasks.cancel()

    def _receive(self, listener: socket.socket, server: Forwarder, domain: str, data: bytes, client: Address) -> None:
        async def answer() -> None:
            try:
                listener.sendto(await resolve(server, domain, data), client)
            except dns.DNSFormatError as error:
                logger.debug("a message was dropped: %s", error)
            finally:
                self._open_queries[listener] -= 1
                if not self._open_queries[listener]:
                    del self._open_queries[listener]

        if self._open_queries[listener] < _MAX_OPEN_QUERIES:
            self._open_queries[listener] += 1
            self._tasks.spawn(answer(), name="query")


async def resolve(server: Forwarder, domain: str, data: bytes) -> bytes:
    """Return the reply to the query ``data``: what ``server`` knows of the name in ``domain``, or else of the name."""
    query = dns.parse_query(data)
    full_name = f"{query.name}.{domain}"
    if dns.is_valid_name(full_name):
        answer = await server.look_up(full_name, query.type)
        if answer.rcode == dns.NOERROR:
            records = [replace(one, name=query.name) if one.name == full_name else one for one in answer.records]
            return dns.build_reply(query, dns.Answer(records=records, recursion_available=True), limit=query.udp_size)
    return await server.ask(data, query, over_tcp=False)


def _listen() -> socket.socket:
    """Set the rule and open the listener, in this thread's network namespace."""
    redirect_queries("udp")
    return bound_socket((ADDRESS, PORT))


def redirect_queries(*protocols: str) -> None:
    """Lead port 53 of ``ADDRESS`` to ``PORT``, in this thread's network namespace."""
    rules = (f"ip daddr {ADDRESS} {protocol} dport 53 dnat to {ADDRESS}:{PORT}" for protocol in protocols)
    script = _TABLE.format(rules="; ".join(rules))
    command = [find_program("nft") or "nft", "-f", "-"]
    done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)  # noqa: S603 - fixed
    if done.returncode:
        raise OSError(f"nft: {done.stderr.strip()}")
