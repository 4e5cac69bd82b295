"""API endpoints: a remote API server given by a kubeconfig, or one in the same process.

Controllers, the scheduler and the node work the same with either.
"""

import os
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.rest import InitialList, RestClient
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Transport
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS, TLSSource

if TYPE_CHECKING:
    from cryptography import x509

    from sextant._shared.kube.client import exec_transport
else:
    x509 = DeferredModule("cryptography.x509")
    exec_transport = DeferredModule("sextant._shared.kube.client.exec_transport")

_H2_LIMITS = replace(ClientLimits().h2, stream_window=512 << 10, connection_window=1 << 30)
"""As in Go, only the streams' windows bound what is buffered, so that unread logs never hold up a watch."""
_LIMITS = ClientLimits(idle_connections=128, h2=_H2_LIMITS)
"""Client limits with a large idle connection pool.

Group commit completes writes in bursts, and the next burst would otherwise need new handshakes.
"""


class ApiEndpoint(Protocol):
    """A source of transports to an API server. Where it can, a transport authenticates as the requested user."""

    def transport(self, user: str, groups: tuple[str, ...] = ()) -> Transport: ...


@runtime_checkable
class _HasClock(Protocol):
    """An endpoint whose clients share its clock."""

    clock: Clock


@runtime_checkable
class _HasInitialList(Protocol):
    initial_list: InitialList | None


@dataclass(frozen=True, slots=True)
class RemoteEndpoint:
    """A remote API server. It always uses the kubeconfig's identity and ignores ``user``."""

    config: ClientConfig
    clock: Clock = field(default_factory=SystemClock)
    multiplexes: bool = False

    def transport(self, user: str, groups: tuple[str, ...] = ()) -> Transport:
        del user, groups
        return connect(self.config, clock=self.clock, multiplexes=self.multiplexes).transport

    def client(self, user_agent: str) -> RestClient:
        return connect(self.config, user_agent=user_agent, clock=self.clock, multiplexes=self.multiplexes)


def client_for(endpoint: ApiEndpoint, user: str, groups: tuple[str, ...] = (), *, user_agent: str = "") -> RestClient:
    """Return a client for ``endpoint`` that acts as ``user``, usually the component's name.

    ``user_agent`` defaults to that name. Its part before the first slash is the field manager of the client's writes.
    """
    agent = user_agent or user.removeprefix("system:")
    if isinstance(endpoint, RemoteEndpoint):
        return endpoint.client(agent)
    clock = endpoint.clock if isinstance(endpoint, _HasClock) else SystemClock()
    initial_list = endpoint.initial_list if isinstance(endpoint, _HasInitialList) else None
    return RestClient(endpoint.transport(user, groups), user_agent=agent, clock=clock, initial_list=initial_list)


def connect(
    config: ClientConfig,
    *,
    user_agent: str = "sextant",
    clock: Clock | None = None,
    multiplexes: bool = False,
    is_direct: bool = False,
) -> RestClient:
    """Return a client for a kubeconfig context. Without ``proxy-url``, the environment's proxy settings apply.

    A client that ``multiplexes`` uses HTTP/2 where the server offers it, so that its watches share one TLS handshake.
    One that ``is_direct`` ignores the environment's proxy.
    """
    is_tls = config.server.startswith("https://")
    has_token = bool(config.token or config.token_file)
    used_clock = clock or SystemClock()
    proxy = config.proxy_url or proxy_for(Origin.parse(config.server), {} if is_direct else os.environ)

    def open_transport(identity: ClientConfig) -> Transport:
        tls = _following(identity) if is_tls else None
        return HttpClient(
            config.server.rstrip("/"),
            tls,
            limits=_LIMITS,
            clock=used_clock,
            proxy=proxy,
            http2="auto" if multiplexes else False,
        )

    # As in client-go, any other credential takes precedence, and a plug-in's is never sent in the clear.
    program = None if config.cert_data else config.exec_plugin
    plugin = (config.oidc_user or program) if is_tls and not (has_token or config.username) else None
    return RestClient(
        exec_transport.ExecTransport(plugin, config, open_transport, used_clock) if plugin else open_transport(config),
        user_agent=user_agent,
        token_source=config.current_token if has_token else None,
        clock=used_clock,
        headers=config.headers(),
        server=config.server,
        namespace=config.namespace,
        needs_short_watches=not multiplexes,
    )


def _tls(config: ClientConfig) -> ClientTLS:
    return ClientTLS(
        ca_data=config.ca_data,
        cert_data=config.cert_data,
        key_data=config.key_data,
        insecure=config.insecure,
        server_name=config.server_name or None,
    )


def _following(config: ClientConfig) -> ClientTLS:
    """Return TLS settings that reload renewed client certificates from the kubeconfig file."""
    tls = _tls(config)
    if config.source is None or config.cert_data is None:
        return tls
    file, cluster, user = config.source
    is_trusted = bool(config.exec_plugin or config.oidc_user)

    def read() -> ClientTLS:
        fresh = load_file(file).client_config(cluster=cluster, user=user, allow_exec=is_trusted)
        if fresh.server != config.server or not _is_same_user(fresh, config):
            return tls  # the file is about another cluster or user now, or the caller has chosen its own
        authority = fresh.ca_data if config.ca_data else None
        return replace(tls, ca_data=authority, cert_data=fresh.cert_data, key_data=fresh.key_data)

    return replace(tls, source=TLSSource(file, read))


def _is_same_user(fresh: ClientConfig, config: ClientConfig) -> bool:
    return fresh.cert_data == config.cert_data or (fresh.cert_data is not None and _subject(fresh) == _subject(config))


def _subject(config: ClientConfig) -> x509.Name:
    return x509.load_pem_x509_certificate(config.cert_data or b"").subject
