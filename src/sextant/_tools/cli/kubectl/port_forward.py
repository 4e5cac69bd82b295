"""``port-forward``: forwards loopback ports to a pod."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.port_forward import DATA, open_port, received, relay
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError
from sextant._tools.cli.kubectl.pods import named_pods
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import resolve
from sextant._tools.cli.output import show

LOOPBACK = "127.0.0.1"
MAX_ANSWER_BYTES = 256 << 20


class ForwardError(SextantError):
    """The requested ports cannot be forwarded."""


@dataclass(frozen=True, slots=True)
class Forward:
    """A port mapping. A ``local`` of 0 selects any free port."""

    local: int
    remote: int


async def forward_ports(session: Session, target: str, ports: Sequence[str]) -> int:
    """Forward local ports to a pod until interrupted, like ``kubectl port-forward``."""
    pod = (await named_pods(session, target))[0]
    phase = (pod.get("status") or {}).get("phase")
    if phase != "Running":
        raise ForwardError(f"unable to forward port because pod is not running. Current status={phase}")
    service = await _service(session, target)
    forwards = [_forward(text, pod, service) for text in ports]
    async with AsyncExitStack() as stack:
        for forward in forwards:
            server = await _listen(session, pod, forward)
            stack.callback(server.close)
        await asyncio.Event().wait()
    return exit_codes.OK


async def exchange(session: Session, pod: JSONObject, port: int, request: bytes) -> bytes:
    """Send bytes to a pod's port through port forwarding, and return the response up to EOF.

    Raises:
        ForwardError: the response is too long, or does not end within the request timeout.

    """
    socket = await open_port(session.client, pod, port)
    whose, seconds = f"port {port} of pod {pod['metadata']['name']}", session.client.timeout_seconds
    answer = bytearray()
    try:
        async with timeout(session.clock, seconds):
            await socket.send(bytes([DATA]) + request)
            async for piece in received(socket, partial(_report, port)):
                answer += piece
                if len(answer) > MAX_ANSWER_BYTES:
                    raise ForwardError(f"the answer from {whose} is longer than {MAX_ANSWER_BYTES >> 20} MiB")
    except TimeoutError as error:
        raise ForwardError(f"no whole answer from {whose} within {seconds:g} s (see --request-timeout)") from error
    finally:
        await socket.close()
    return bytes(answer)


async def _service(session: Session, target: str) -> JSONObject | None:
    if "/" not in target:
        return None
    found = (await resolve(session, [target]))[0]
    return await session.client.get(SERVICES, found.names[0], session.namespace) if found.type == SERVICES else None


def _forward(text: str, pod: JSONObject, service: JSONObject | None) -> Forward:
    """Parse a port mapping: ``PORT``, ``LOCAL:REMOTE`` or ``:REMOTE``.

    REMOTE may be a port name. If ``service`` is given, REMOTE is one of its ports and is translated to the target port.
    """
    local, separator, remote = text.rpartition(":")
    wanted = _target_port(remote, service) if service is not None else remote
    number = int(wanted) if wanted.isdigit() else _named_port(wanted, pod)
    chosen = local if separator else (remote if remote.isdigit() else str(number))
    if (chosen and not chosen.isdigit()) or int(chosen or 0) > 65535 or not 0 < number <= 65535:
        raise ForwardError(f"{text!r} is not PORT, LOCAL:REMOTE or :REMOTE with ports from 1 to 65535")
    return Forward(int(chosen or 0), number)


def _target_port(wanted: str, service: JSONObject) -> str:
    ports = service["spec"].get("ports") or ()
    for port in ports:
        if wanted in (str(port["port"]), port.get("name")):
            return str(port.get("targetPort") or port["port"])
    known = ", ".join(str(port["port"]) for port in ports)
    raise ForwardError(f"Service {service['metadata']['name']} does not have a service port {wanted} (it has: {known})")


def _named_port(name: str, pod: JSONObject) -> int:
    ports = [port for container in pod["spec"]["containers"] for port in container.get("ports") or ()]
    for port in ports:
        if port.get("name") == name:
            return int(port["containerPort"])
    known = ", ".join(port["name"] for port in ports if port.get("name"))
    raise ForwardError(f"Pod {pod['metadata']['name']} does not have a named port {name!r} (it has: {known or 'none'})")


async def _listen(session: Session, pod: JSONObject, forward: Forward) -> asyncio.Server:
    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        click.echo(f"Handling connection for {local}", err=True)
        try:
            socket = await open_port(session.client, pod, forward.remote)
            await relay(socket, reader, writer, partial(_report, forward.remote))
        except (TransportError, UpgradeRefusedError, OSError) as error:
            show(f"error: port {forward.remote}: {error}", err=True)
        finally:
            writer.close()

    try:
        server = await asyncio.start_server(carry, LOOPBACK, forward.local)
    except OSError as error:
        raise ForwardError(f"unable to listen on port {forward.local}: {error.strerror or error}") from error
    local = server.sockets[0].getsockname()[1]
    click.echo(f"Forwarding from {LOOPBACK}:{local} -> {forward.remote}")
    return server


def _report(port: int, text: str) -> None:
    show(f"error: an error occurred forwarding port {port}: {text}", err=True)
