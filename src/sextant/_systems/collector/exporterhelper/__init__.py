"""The exporter helper: a sending queue in memory or on disk, batching, and retries with backoff.

::

    class Client:                                        # the protocol-specific part
        async def start(self, host): ...
        async def stop(self): ...
        async def push(self, payload): ...               # one attempt; raises the errors of ``collector.errors``

    def build(config, settings):
        return SendingExporter(Client(config), settings, config.sending_queue, config.retry_on_failure, config.timeout)
"""
