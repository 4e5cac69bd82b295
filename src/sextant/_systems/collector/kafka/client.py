"""Runs a blocking librdkafka client on a thread of its own."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.extras import how_to_install


class KafkaError(SextantError):
    """The Kafka client is missing or refuses its settings, or a request to the cluster failed."""


def library(module: str = "confluent_kafka") -> Any:
    """Import ``confluent_kafka`` or one of its modules.

    Raises:
        KafkaError: the extra is not installed.

    """
    try:
        return import_module(module)
    except ImportError as error:
        raise KafkaError(f"Kafka needs the package confluent-kafka: {how_to_install('kafka')}") from error


class ClientThread:
    """A producer, consumer or admin client of class ``kind``. Calls through ``run`` happen in order.

    Raises:
        KafkaError: a property is invalid, or a certificate cannot be read.

    """

    def __init__(self, kind: Any, properties: Mapping[str, Any], logger: logging.Logger) -> None:
        self._failure = library().KafkaException
        try:
            self.client = kind({**properties, "logger": logger})
        except self._failure as error:
            raise KafkaError(f"failed to create the Kafka client: {error.args[0].str()}") from error
        self._thread = ThreadPoolExecutor(1, "kafka")

    async def run[T](self, call: Callable[..., T], *arguments: Any) -> T:
        """Return ``call(*arguments)``.

        Raises:
            KafkaError: the client reported an error.

        """
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, call, *arguments)
        except self._failure as error:
            raise KafkaError(error.args[0].str()) from error

    async def close(self, last_call: Callable[[], object]) -> None:
        """Make ``last_call`` after all earlier calls, and release the client and the thread."""
        try:
            await self.run(last_call)
        finally:
            self._thread.submit(setattr, self, "client", None)
            self._thread.shutdown(wait=False)
