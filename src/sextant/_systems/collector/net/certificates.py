"""Periodic reloading of TLS client certificates."""

import ssl
from dataclasses import replace
from weakref import WeakSet

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.trust import client_context
from sextant._systems.collector.net.config import ClientTLSConfig


def renewed_tls(config: ClientTLSConfig, host: Host) -> ClientTLS:
    """Return client TLS settings whose certificate is reloaded from its files every ``reload_interval``."""
    if config.reload_interval <= 0 or not (config.cert_file and config.key_file):
        return config.made()
    contexts: WeakSet[ssl.SSLContext] = WeakSet()

    def adjust(context: ssl.SSLContext) -> None:
        config.adjust(context)
        contexts.add(context)

    async def renew() -> None:
        async for attempt in every(
            config.reload_interval,
            "certificate reload",
            host.clock,
            host.logger,
            complaint=f"failed to reload {config.cert_file}, the last certificate stays",
        ):
            with attempt:
                # a pair that is half written spoils only the first context, which nobody uses
                for context in (client_context(verify=False), *contexts):
                    context.load_cert_chain(config.cert_file, config.key_file)

    host.spawn(renew(), name="certificate")
    return replace(config.made(), adjust=adjust)
