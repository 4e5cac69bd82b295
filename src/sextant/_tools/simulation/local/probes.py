"""The probes and lifecycle hooks of local containers.

The node would dial from the machine's network, and any host that a handler names. So it gets an exec handler in place
of each, whose command is the handler's field name. The runtime answers it by carrying out the original in the pod.
"""

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.lifecycle.handlers import InconclusiveError, attempt, http_hook, port_number
from sextant._systems.kubernetes.node.lifecycle.prober import KINDS, _expanded, attentive_timeout
from sextant._tools.simulation.local import policy
from sextant._tools.simulation.local.network import LOOPBACK, PodNetwork
from sextant._tools.simulation.local.programs import LocalProgram

type Execute = Callable[[Sequence[str]], Awaitable[str]]
"""Runs a command line of this machine in the container, and returns the failure or ""."""

_HOOKS = ("postStart", "preStop")
_DECIDE_READINESS = ("startupProbe", "readinessProbe")
_NETWORK_ACTIONS = ("httpGet", "tcpSocket", "grpc")


def delegated_handlers(container: JSONMapping, program: LocalProgram, warn: policy.Warn) -> JSONObject:
    """Return a container's probes and ``lifecycle`` for the node. Each handler keeps the pod's under ``original``.

    A command that may not run is left out, unless readiness depends on it.
    """
    fields: JSONObject = {"lifecycle": {}}
    for kind, handler in _handlers(container).items():
        if refusal := _refusal(kind, handler, container, program):
            warn(refusal)
            if kind not in _DECIDE_READINESS:
                continue
        if any(handler[action].get("host") for action in _NETWORK_ACTIONS if action in handler):
            warn(f"its {kind} goes to the pod, not to the host that it names")
        delegate = {"exec": {"command": [kind]}, "original": handler}
        if kind in _HOOKS:
            fields["lifecycle"][kind] = delegate
        else:
            fields[kind] = handler | delegate  # with its periods and thresholds; the prober prefers exec
    return fields


def probed_ports(container: JSONMapping) -> set[int]:
    """Return the ports that the handlers of a delegated container give by number."""
    handlers = [delegate["original"] for delegate in _handlers(container).values()]
    ports = [handler[action]["port"] for handler in handlers for action in _NETWORK_ACTIONS if action in handler]
    return {port for port in ports if isinstance(port, int)}


@dataclass(frozen=True, slots=True)
class HandlerRunner:
    """Carries out the handlers of a delegated container. ``loopback_port`` maps a pod's port to this machine's."""

    container: JSONMapping
    program: LocalProgram
    network: PodNetwork
    loopback_port: Callable[[int], int]

    def why_never_ready(self) -> str:
        """Return the refusal of a command that readiness depends on, or ""."""
        delegates = _handlers(self.container).items()
        refusals = (_refusal(kind, delegate["original"], self.container, self.program) for kind, delegate in delegates)
        return next(filter(None, refusals), "")

    async def run(self, kind: str, execute: Execute) -> str:
        """Carry out a probe or hook once, if the container has it. Return the failure, or "".

        Raises:
            InconclusiveError: it could not be carried out, so it has neither passed nor failed.

        """
        if (delegate := _handlers(self.container).get(kind)) is None:
            return ""
        handler = delegate["original"]
        if kind in _HOOKS:  # the node limits their time
            return await self._act(kind, handler, execute)
        seconds = handler.get("timeoutSeconds") or 1
        try:
            async with attentive_timeout(seconds):
                return await self._act(kind, handler, execute)
        except TimeoutError:
            return f"no answer within {seconds} s"

    async def _act(self, kind: str, handler: JSONMapping, execute: Execute) -> str:
        if "exec" in handler:
            argv = policy.handler_command(_command(kind, handler, self.container), self.container, self.program)
            if argv is None:
                raise InconclusiveError(_refusal(kind, handler, self.container, self.program))
            return await execute(argv)
        if "sleep" in handler:
            await SystemClock().sleep(handler["sleep"].get("seconds") or 0)
            return ""
        if kind in _HOOKS and "httpGet" not in handler:
            return "invalid handler: a hook cannot use tcpSocket"
        return await self._dial(kind, handler, execute)

    async def _dial(self, kind: str, handler: JSONMapping, execute: Execute) -> str:
        action = next(name for name in _NETWORK_ACTIONS if name in handler)
        port = port_number(handler[action]["port"], self.container)
        try:
            if action == "tcpSocket":  # the forwarder would accept any connection
                await _connect(self.network, port)
                return ""
            if action == "grpc":
                forwarded = {action: {**handler[action], "port": self.loopback_port(port)}}
                return await attempt(forwarded, self.container, LOOPBACK, execute)
            request, address = {**handler[action], "host": ""}, self.network.address
            if kind in _HOOKS:
                await http_hook(request, self.container, address, self._forward)
                return ""
            return await attempt({action: request}, self.container, address, execute, forward=self._forward)
        except InconclusiveError:
            raise
        except (OSError, TransportError) as error:
            return f"port {port} does not answer: {error}"

    def _forward(self, port: int) -> tuple[str, int]:
        return LOOPBACK, self.loopback_port(port)


def _handlers(container: JSONMapping) -> dict[str, JSONObject]:
    fields = {**container, **(container.get("lifecycle") or {})}
    return {kind: fields[kind] for kind in (*KINDS, *_HOOKS) if fields.get(kind)}


def _command(kind: str, handler: JSONMapping, container: JSONMapping) -> list[str]:
    """Return an exec handler's command. As in the kubelet, ``$(NAME)`` is expanded in probes and not in hooks."""
    command = list(handler["exec"]["command"])
    return command if kind in _HOOKS else _expanded(command, container)


def _refusal(kind: str, handler: JSONMapping, container: JSONMapping, program: LocalProgram) -> str:
    if "exec" not in handler:
        return ""
    command = _command(kind, handler, container)
    if policy.handler_command(command, container, program) is not None:
        return ""
    effect = ", so it never becomes ready" if kind in _DECIDE_READINESS else ""
    return f"its {kind} is not run{effect}: add --local-exec {shlex.quote(command[0])}=PROGRAM"


async def _connect(network: PodNetwork, port: int) -> None:
    with network.socket_for(port) as connection:
        connection.settimeout(0)
        await asyncio.get_running_loop().sock_connect(connection, (network.address, port))
