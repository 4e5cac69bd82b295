"""Checking that a cluster has the keys of the objects that are encrypted at rest. The store says which it needs."""

from collections.abc import Iterable

from sextant._cluster.keys.essentials import ENCRYPTION
from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._systems.etcd.engine import KeyValue, RangeRequest
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.ciphers import ENCRYPTED, Cipher, read_encryption_config

_SECRETS, _SECRETS_END = b"/registry/secrets/", b"/registry/secrets0"
_PAGE = 100


def encrypted_among(pairs: Iterable[KeyValue]) -> list[KeyValue]:
    return [pair for pair in pairs if pair.value.startswith(ENCRYPTED)]


def lacking_keys(layout: Layout, encrypted: list[KeyValue]) -> list[str]:
    """Describe each key that one of these objects needs and ``encryption.yaml`` lacks. Raises if that is invalid."""
    ciphers = _ciphers(layout) if encrypted else []
    examples: dict[str, str] = {}
    for pair in encrypted:
        if _opened(ciphers, pair) is None:
            name = pair.value.partition(b":v1:")[2].partition(b":")[0]
            examples.setdefault(name.decode(errors="replace"), pair.key.decode(errors="replace"))
    return [f"the key {name!r} of {ENCRYPTION}, which {example!r} needs" for name, example in examples.items()]


def decrypted(layout: Layout, pair: KeyValue) -> bytes:
    """Return a stored value in the clear, or as it is if no key opens it."""
    opened = _opened(_ciphers(layout), pair) if pair.value.startswith(ENCRYPTED) else None
    return pair.value if opened is None else opened


def _ciphers(layout: Layout) -> list[Cipher]:
    file = layout.root / ENCRYPTION
    entries = read_encryption_config(file).resources if presence.has_settings(file) else []
    return [cipher for entry in entries for provider in entry.providers for cipher in provider.ciphers()]


def _opened(ciphers: list[Cipher], pair: KeyValue) -> bytes | None:
    fitting = (cipher for cipher in ciphers if pair.value.startswith(cipher.prefix))
    values = (cipher.open(pair.value.removeprefix(cipher.prefix), pair.key) for cipher in fitting)
    return next((value for value in values if value is not None), None)


def missing_configuration(layout: Layout) -> str:
    return (
        f"{layout.root / ENCRYPTION} is missing, and the store has objects that are encrypted with its keys. "
        "Put it back from a backup or another control plane; to go on without these objects, write a new one"
    )


async def require_configuration(layout: Layout, store: Backend) -> None:
    """Raise if ``encryption.yaml`` has gone while Secrets need it. New Secrets would be stored unencrypted."""
    if presence.has_settings(layout.root / ENCRYPTION):
        return
    start = _SECRETS
    while page := (await store.range(RangeRequest(start, _SECRETS_END, limit=_PAGE))).kvs:
        if encrypted_among(page):
            raise SextantError(missing_configuration(layout))
        start = page[-1].key + b"\0"
