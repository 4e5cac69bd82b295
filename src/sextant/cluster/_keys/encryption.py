"""The keys in an EncryptionConfiguration."""

import base64
import secrets

from sextant.foundation import yamlio
from sextant.foundation.jsonio import JSONObject


def with_new_key(configuration: bytes) -> bytes:
    """Put a new key first in each provider. The old ones stay, to read what they have encrypted."""
    document = yamlio.load(configuration)
    name = f"rotated-{secrets.token_hex(4)}"
    secret = base64.b64encode(secrets.token_bytes(32)).decode()
    for keys in _key_lists(document):
        keys.insert(0, {"name": name, "secret": secret})
    return yamlio.dump(document).encode()


def lost_keys(old: bytes, new: bytes) -> list[str]:
    """Return the names of the keys that the configuration ``old`` has and ``new`` lacks. Either may be empty."""
    kept = [key for keys in _key_lists(yamlio.load(new)) for key in keys]
    return sorted({key["name"] for keys in _key_lists(yamlio.load(old)) for key in keys if key not in kept})


def _key_lists(document: JSONObject | None) -> list[list[JSONObject]]:
    providers = (provider for entry in (document or {}).get("resources", ()) for provider in entry["providers"])
    return [provider[kind]["keys"] for provider in providers for kind in ("aesgcm", "aescbc") if provider.get(kind)]
