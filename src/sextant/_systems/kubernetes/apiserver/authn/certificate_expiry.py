"""The metric of how long the certificates that clients present remain valid."""

from contextlib import suppress
from functools import lru_cache
from typing import Final

from cryptography import x509

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.instruments import PROCESS

_HOURS: Final = (0, 0.5, 1, 2, 6, 12, *(24 * days for days in (1, 2, 4, 7, 30, 90, 180, 360)))
_REMAINING: Final = PROCESS.histogram(
    "apiserver_client_certificate_expiration_seconds",
    "Remaining lifetime of a request's client certificate.",
    tuple(3600 * hours for hours in _HOURS),
)
_CLOCK: Final = SystemClock()


def observe_expiry(der: bytes) -> None:
    with suppress(ValueError):  # an in-process caller's identity need not have a real certificate
        _REMAINING.observe(_not_after(der) - _CLOCK.now())


@lru_cache(maxsize=1024)
def _not_after(der: bytes) -> float:
    return x509.load_der_x509_certificate(der).not_valid_after_utc.timestamp()
