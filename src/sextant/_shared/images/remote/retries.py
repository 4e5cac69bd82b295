"""A server's refusal with its own reason, and the back-off between the attempts of a request."""

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.errors import UnavailableError
from sextant._shared.images.remote.http import RegistryReply
from sextant._shared.wire.http.client_connection import BrokenConnectionError
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.retry_after import retry_after_seconds

ATTEMPTS = 5
OVERLOADED = frozenset({408, 429, 500, 502, 503, 504})
REDIRECTED = frozenset({301, 302, 303, 307, 308})
_PATIENCE_SECONDS = 120.0
_ERROR_PAGE_BYTES = 64 << 10
_REASON_CHARACTERS = 500


class RegistryStatusError(UnavailableError):
    """A server answered with an error ``status`` that is not about access. ``retry_after`` is that header's value."""

    def __init__(self, message: str, status: int, retry_after: str = "") -> None:
        super().__init__(message + (f" (Retry-After: {printable(retry_after)})" if retry_after else ""))
        self.status = status
        self.retry_after = retry_after


class Retries:
    """The pauses between the attempts of one request, which double from 0.4 s unless the server names one.

    No attempt comes sooner than ``Retry-After`` says. If the pauses would exceed two minutes, there is none.
    """

    def __init__(self, clock: Clock, attempts: int = ATTEMPTS) -> None:
        self._clock = clock
        self._attempts = attempts
        self._failures = 0
        self._waited = 0.0

    async def wait(self, retry_after: str = "") -> bool:
        """Count a failure and pause before the next attempt. Return False at once if there is to be none."""
        self._failures += 1
        if self._failures >= self._attempts:
            return False
        told = retry_after_seconds(retry_after, self._clock.now())
        seconds = 0.2 * 2.0**self._failures if told is None else told
        if self._waited + seconds > _PATIENCE_SECONDS:
            return False
        self._waited += seconds
        await self._clock.sleep(seconds)
        return True


def broke_off(problem: TransportError) -> bool:
    """Whether an established connection ended too soon, as opposed to one that could not be made or stayed silent."""
    return isinstance(problem.__cause__, BrokenConnectionError | ConnectionResetError)


async def read_reason(reply: RegistryReply) -> str:
    """Read and close an error response, and return the reason that it gives; "" if it gives none."""
    body = b""
    try:
        while len(body) < _ERROR_PAGE_BYTES and (piece := await reply.read()):
            body += piece
    except TransportError as problem:  # the status still says what to do
        return reason_in(body) or str(problem)
    finally:
        await reply.close()
    return reason_in(body)


def reason_in(body: bytes) -> str:
    """Return the reason in the body of an error response, as one printable line.

    It is the distribution protocol's list of errors, OAuth's error, or Docker Hub's details; else the body's start.
    """
    try:
        document = orjson.loads(body)
    except orjson.JSONDecodeError:
        document = None
    reasons = []
    if isinstance(document, dict):
        errors = document.get("errors")
        for error in errors if isinstance(errors, list) else [document]:
            keys = ("code", "error", "message", "error_description", "detail", "details")
            texts = [error.get(key) for key in keys] if isinstance(error, dict) else [error]
            reasons.append(": ".join(text for text in texts if text and isinstance(text, str)))
    return printable("; ".join(filter(None, reasons)) or body.decode(errors="replace"))


def printable(text: str) -> str:
    """Return the start of another program's message as one line without control characters."""
    line = " ".join(text.split())[:_REASON_CHARACTERS]
    return "".join(character if character.isprintable() else "\N{REPLACEMENT CHARACTER}" for character in line)
