"""Translates cipher suites from Go's names to an OpenSSL cipher list."""

import logging
from collections.abc import Sequence
from typing import Final

# In order of preference: as in Go, the order in the flag does not count.
_OPENSSL_NAMES: Final = {
    f"TLS_{exchange}_WITH_{cipher}": f"{prefix}{name}"
    for exchange, prefix in (("ECDHE_ECDSA", "ECDHE-ECDSA-"), ("ECDHE_RSA", "ECDHE-RSA-"), ("RSA", ""))
    for cipher, name in (
        ("AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
        ("AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
        ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305"),
        ("CHACHA20_POLY1305", "CHACHA20-POLY1305"),
        ("AES_128_CBC_SHA", "AES128-SHA"),
        ("AES_256_CBC_SHA", "AES256-SHA"),
        ("AES_128_CBC_SHA256", "AES128-SHA256"),
    )
    if prefix or cipher.startswith("AES")
}
_TLS13: Final = frozenset({"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"})
_BROKEN: Final = frozenset(
    {"TLS_RSA_WITH_RC4_128_SHA", "TLS_ECDHE_RSA_WITH_RC4_128_SHA", "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA"}
    | {"TLS_RSA_WITH_3DES_EDE_CBC_SHA", "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA"}
)
_log = logging.getLogger("sextant.run")


def tls12_ciphers(names: Sequence[str]) -> str:
    """Return the TLS 1.2 suites among ``names``, or "". As in Go, those of TLS 1.3 cannot be chosen.

    Raises:
        ValueError: Go knows no such suite.

    """
    for name in names:
        if name in _BROKEN:
            _log.warning("the cipher suite %s is insecure and is not offered", name)
        elif name not in _OPENSSL_NAMES and name not in _TLS13:
            raise ValueError(f"Cipher suite {name} not supported or doesn't exist")
    return ":".join(openssl for name, openssl in _OPENSSL_NAMES.items() if name in names)
