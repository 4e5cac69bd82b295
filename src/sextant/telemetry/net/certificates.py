"""Periodic reloading of TLS client certificates."""

import ssl
from dataclasses import replace
from weakref import WeakSet

from sextant.foundation.component import Host
from sextant.telemetry.net.config import ClientTLSConfig
from sextant.wire.tls import ClientTLS
from sextant.wire.trust import client_context


def renewed_tls(config: ClientTLSConfig, host: Host) -> ClientTLS:
    """Return client TLS settings whose certificate is reloaded from its files every ``reload_interval``."""
    if config.reload_interval <= 0 or not (config.cert_file and config.key_file):
        return config.made()
    contexts: WeakSet[ssl.SSLContext] = WeakSet()

    def adjust(context: ssl.SSLContext) -> None:
        config.adjust(context)
        contexts.add(context)

    async def renew() -> None:
        while True:
            await host.clock.sleep(config.reload_interval)
            try:
                # a pair that is half written spoils only the first context, which nobody uses
                for context in (client_context(verify=False), *contexts):
                    context.load_cert_chain(config.cert_file, config.key_file)
            except OSError as error:
                host.logger.warning("failed to reload %s, the last certificate stays: %s", config.cert_file, error)

    host.spawn(renew(), name="certificate")
    return replace(config.made(), adjust=adjust)
