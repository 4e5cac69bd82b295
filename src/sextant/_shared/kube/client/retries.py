"""Repeating API calls that failed for a transient reason, such as an overloaded or restarting server."""

import logging
import math
import ssl
from collections.abc import Awaitable, Callable
from http import HTTPStatus

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.wire.http.messages import TransportError

logger = logging.getLogger("sextant.client.retries")


def is_transient(error: BaseException) -> bool:
    """Whether the same call may succeed later. A refusal, or a server with the wrong certificate, stays what it is."""
    if isinstance(error, StatusError):
        is_busy = error.code in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
        return is_busy or error.code >= HTTPStatus.INTERNAL_SERVER_ERROR or is_conflict(error)
    if isinstance(error, TransportError):
        return not isinstance(error.__cause__, ssl.SSLCertVerificationError)
    return isinstance(error, TimeoutError | CacheSyncTimeoutError)


async def retrying[T](what: str, call: Callable[[], Awaitable[T]], clock: Clock, seconds: float = math.inf) -> T:
    """Return the result of an idempotent ``call``, which is repeated after transient errors for up to ``seconds``.

    Each such error is logged with ``what``, such as "registering the node". Any other, and the last, is raised.
    """
    deadline, backoff = clock.monotonic() + seconds, Backoff(0.2, 7.0)
    while True:
        try:
            return await call()
        except Exception as error:
            pause = backoff.next()
            if not is_transient(error) or clock.monotonic() + pause > deadline:
                raise
            logger.warning("%s failed, and is tried again: %s", what, one_sentence(error))
        await clock.sleep(pause)
