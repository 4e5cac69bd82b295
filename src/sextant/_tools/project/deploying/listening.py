"""Finds out the protocol behind a localhost port."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace

from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.kube.kinds.pod_ports import TOOL_PORTS
from sextant._shared.wire.dialer import open_stream
from sextant._shared.wire.trust import client_context
from sextant._tools.project.deploying.ports import Endpoint, Protocol

_ANSWER_SECONDS = 5.0
_RETRY_SECONDS = 1.0
_HTTP_PREFIX = b"HTTP/"
_TLS_ALERT = b"\x15\x03"
_GATEWAY_STATUSES = (b"502", b"503", b"504")
OTHER_PROTOCOLS = (1025, 1433, 1521, 1883, 2181, 3306, 4222, 5432, 5672, 6379, 9042, 9092, 11211, 27017, *TOOL_PORTS)
"""The ports of databases, brokers and debuggers. A request would draw errors, and Redis takes it for an attack."""


async def with_protocol(endpoint: Endpoint, clock: Clock) -> Endpoint:
    """Return the endpoint with the protocol that it answers in. It is asked ``OPTIONS``, which changes nothing.

    TLS is tried only if plain text is refused, as a plain server would log the handshake as a bad request.
    """
    if endpoint.target_port in OTHER_PROTOCOLS:
        return replace(endpoint, protocol=Protocol.OTHER)
    answer = await _ask(endpoint, clock)
    if not endpoint.uses_tls and _may_require_tls(answer):
        with_tls = replace(endpoint, uses_tls=True)
        if tls_answer := await _ask(with_tls, clock):
            endpoint = with_tls
            answer = tls_answer
    if not answer:  # a pod that a rollout has just replaced hangs up, or is silent
        answer = await _ask(endpoint, clock)
    if not answer or not answer.startswith(_HTTP_PREFIX):
        return replace(endpoint, protocol=Protocol.OTHER if answer else Protocol.UNKNOWN, gateway_status=0)
    status = answer[-3:]
    if status == b"400":  # as Django answers a host that it does not allow
        by_address = replace(endpoint, host=LOOPBACK)
        other = await _ask(by_address, clock) or b""
        if other.startswith(_HTTP_PREFIX) and other[-3:] != status:
            endpoint = by_address
            status = other[-3:]
    return replace(endpoint, protocol=Protocol.HTTP, gateway_status=int(status) if status in _GATEWAY_STATUSES else 0)


def _may_require_tls(answer: bytes | None) -> bool:
    """Whether a TLS server may give this answer to plain text: it hangs up, sends an alert, or says 400 like nginx."""
    return answer is not None and (not answer or answer.startswith(_TLS_ALERT) or answer.endswith(b" 400"))


async def _ask(endpoint: Endpoint, clock: Clock) -> bytes | None:
    """Send ``OPTIONS`` to an endpoint, and return the start of the answer, in HTTP up to the status.

    The result is empty after a hang-up, and None after a timeout.

    The certificate is not verified: in development it is usually self-signed, and the request holds no secret.
    """
    request = f"OPTIONS / HTTP/1.1\r\nHost: {endpoint.host}:{endpoint.port}\r\nConnection: close\r\n\r\n"
    context, server_name = (client_context(verify=False), "localhost") if endpoint.uses_tls else (None, None)
    answer = b""
    try:
        async with timeout(clock, _ANSWER_SECONDS):
            reader, writer = await open_stream(LOOPBACK, endpoint.port, context=context, server_name=server_name)
            with contextlib.closing(writer):
                writer.write(request.encode())
                if (answer := await reader.readexactly(len(_HTTP_PREFIX))) == _HTTP_PREFIX:
                    answer += await reader.readexactly(len("1.1 200"))
                    while await reader.read(1 << 16):  # a server would log a reset
                        pass
    except TimeoutError:
        return answer or None
    except OSError, asyncio.IncompleteReadError:
        return answer
    return answer


async def with_upstream(endpoint: Endpoint, clock: Clock, progress: Callable[[str], None], seconds: float) -> Endpoint:
    """Detect an endpoint's protocol, and wait up to ``seconds`` for a proxy's upstream.

    The upstream may have no port to probe.
    """
    deadline = clock.monotonic() + seconds
    asked = await with_protocol(endpoint, clock)
    if asked.gateway_status and seconds:
        progress(f"waiting for the server behind {endpoint.name}")
    while asked.gateway_status and clock.monotonic() < deadline:
        await clock.sleep(_RETRY_SECONDS)
        if (again := await with_protocol(asked, clock)).protocol is Protocol.HTTP:  # silence is no recovery
            asked = again
    return asked
