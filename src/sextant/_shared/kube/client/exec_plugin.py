"""Credential plug-ins: the program that a kubeconfig's ``exec`` names, which prints a token or a client certificate.

Upstream counterpart: client-go ``plugin/pkg/client/auth/exec``.
"""

import asyncio
import os
from datetime import datetime
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.processes import which
from sextant._shared.foundation.platform.terminals import is_terminal
from sextant._shared.foundation.programs import started_program
from sextant._shared.wire.http.messages import TransportError

_API_VERSIONS = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")
_UNATTENDED_MINUTES = 15
"""How long a plug-in may run without a terminal. It may still wait for a sign-in in a browser."""
_NonEmpty = Annotated[str, msgspec.Meta(min_length=1)]


class ExecPluginError(TransportError):
    """A request was not sent, because the credential plug-in gave no credential."""

    def __init__(self, command: str, problem: str) -> None:
        super().__init__(f"the credential plug-in {command} {problem}", sent=False)


class _Variable(msgspec.Struct, frozen=True):
    name: _NonEmpty
    value: str | None = None


class ExecConfig(msgspec.Struct, frozen=True, rename="camel"):
    """The ``exec`` section of a kubeconfig's user."""

    command: _NonEmpty
    api_version: str
    args: tuple[str, ...] | None = None
    env: tuple[_Variable, ...] | None = None
    install_hint: str | None = None
    provide_cluster_info: bool | None = None
    interactive_mode: Literal["", "Never", "IfAvailable", "Always"] | None = None
    cluster_config: object = None
    """The cluster's extension ``client.authentication.k8s.io/exec``."""

    def __post_init__(self) -> None:
        if self.api_version not in _API_VERSIONS:
            raise ValueError(f"apiVersion is {self.api_version!r}, but must be {' or '.join(_API_VERSIONS)}")
        if not self.interactive_mode and self.api_version.endswith("/v1"):
            raise ValueError("interactiveMode must be specified: Never, IfAvailable or Always")


class Credential(msgspec.Struct, frozen=True, rename="camel"):
    """The status of an ExecCredential."""

    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: Annotated[datetime, msgspec.Meta(tz=True)] | None = None

    def __post_init__(self) -> None:
        if bool(self.client_certificate_data) != bool(self.client_key_data):
            raise ValueError("only a certificate or a key, not both")
        if not self.token and not self.client_key_data:
            raise ValueError("neither a token nor a certificate")
        if self.token and not (self.token.isascii() and self.token.isprintable()):
            raise ValueError("the token has characters that are invalid in a header")

    def __repr__(self) -> str:
        return f"Credential(until {self.expiration_timestamp})"

    def has_expired(self, now: float) -> bool:
        return self.expiration_timestamp is not None and now > self.expiration_timestamp.timestamp()


class _ExecCredential(msgspec.Struct, rename="camel"):
    api_version: str
    status: Credential
    kind: Literal["ExecCredential"] = "ExecCredential"


async def run_plugin(config: ExecConfig, cluster: JSONObject, clock: Clock) -> Credential:
    """Run a plug-in and return its credential. Errors never quote its output; its stderr is this process's.

    Raises:
        ExecPluginError: it is missing, fails, hangs or prints no credential.

    """
    is_interactive = config.interactive_mode != "Never" and is_terminal(0)
    if config.interactive_mode == "Always" and not is_interactive:
        raise ExecPluginError(config.command, "is interactive, but standard input is not a terminal")
    spec = {"interactive": is_interactive, **({"cluster": cluster} if config.provide_cluster_info else {})}
    request = msgspec.json.encode({"kind": "ExecCredential", "apiVersion": config.api_version, "spec": spec})
    variables = {variable.name: variable.value or "" for variable in config.env or ()}
    environment = {**os.environ, **variables, "KUBERNETES_EXEC_INFO": request.decode()}
    try:
        async with timeout(clock, None if is_interactive else _UNATTENDED_MINUTES * 60):
            output = await _output(config, environment, is_interactive=is_interactive)
    except TimeoutError:
        raise ExecPluginError(config.command, f"did not finish in {_UNATTENDED_MINUTES} minutes") from None
    try:
        reply = msgspec.convert(_parsed(output), _ExecCredential)
    except msgspec.ValidationError as error:
        raise ExecPluginError(config.command, f"printed no valid ExecCredential: {error}") from error
    if reply.api_version != config.api_version:
        raise ExecPluginError(
            config.command, f"is configured for {config.api_version}, but printed {reply.api_version}"
        )
    return reply.status


def _parsed(output: bytes) -> object:
    try:
        return msgspec.json.decode(output) if output.lstrip().startswith(b"{") else yamlio.load(output)
    except msgspec.DecodeError, yamlio.YAMLError, UnicodeError:
        raise msgspec.ValidationError("neither JSON nor YAML") from None


def _program(config: ExecConfig) -> str:
    """Look the command up as Go does: in this process's PATH, and never through a relative entry of it."""
    if os.sep in config.command and Path(config.command).exists():
        return config.command
    path = os.pathsep.join(entry for entry in os.get_exec_path() if Path(entry).is_absolute())
    if found := which(config.command, path=path):
        return found
    hint = config.install_hint or "Install it, or correct the command in the kubeconfig."
    raise ExecPluginError(config.command, f"was not found. {hint.strip()}")


async def _output(config: ExecConfig, environment: dict[str, str], *, is_interactive: bool) -> bytes:
    stdin = None if is_interactive else asyncio.subprocess.DEVNULL
    try:
        async with started_program(
            _program(config), *config.args or (), env=environment, stdin=stdin, stdout=asyncio.subprocess.PIPE
        ) as process:
            output, _ = await process.communicate()
    except (OSError, ValueError) as error:
        raise ExecPluginError(config.command, f"cannot be run: {error}") from error
    if process.returncode:
        raise ExecPluginError(config.command, f"failed with exit code {process.returncode}")
    return output
