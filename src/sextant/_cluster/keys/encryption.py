"""The keys in an EncryptionConfiguration."""

import base64
import secrets

import msgspec

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.persistence.ciphers import EncryptionConfig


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


def able_to_read(present: EncryptionConfig, earlier: EncryptionConfig | None) -> bytes | None:
    """Return a file that encrypts as ``present`` does, and also reads what was stored under ``earlier``.

    Return None if ``present`` reads that already. Raises ``ConfigError`` if their keys cannot be told apart.
    """
    entries = (*present.resources, *(earlier.resources if earlier else ()))
    names = dict.fromkeys(name for entry in entries for name in entry.resources)
    resources, is_extended = [], False
    for name in sorted(names, key=lambda name: name.count("*")):  # a wildcard would mask what follows it
        own = _single_key_providers(present, name)
        needed = _single_key_providers(earlier, name) or [{"identity": {}}]
        providers = own + [provider for provider in needed if provider not in own]
        _require_distinct_names(providers)
        is_extended |= providers != own
        resources.append({"resources": [name], "providers": providers})
    document = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
    return yamlio.dump(document).encode() if is_extended else None


def _single_key_providers(config: EncryptionConfig | None, resource: str) -> list[JSONObject]:
    plural, _, group = resource.partition(".")
    found: list[JSONObject] = []
    for provider in config.providers_of(group, plural) if config else ():
        if provider.identity is not None:
            found.append({"identity": {}})
        for kind, keys in (("aesgcm", provider.aesgcm), ("aescbc", provider.aescbc)):
            found += [{kind: {"keys": [msgspec.to_builtins(key)]}} for key in (keys.keys if keys else ())]
    return found


def _require_distinct_names(providers: list[JSONObject]) -> None:
    """CBC does not authenticate, so the wrong one of two keys with one name may seem to open a value."""
    known: dict[str, JSONObject] = {}
    for key in (provider["aescbc"]["keys"][0] for provider in providers if "aescbc" in provider):
        if known.setdefault(key["name"], key) != key:
            raise ConfigError(f"two different aescbc keys are named {key['name']!r}")


def _key_lists(document: JSONObject | None) -> list[list[JSONObject]]:
    providers = (provider for entry in (document or {}).get("resources", ()) for provider in entry["providers"])
    return [provider[kind]["keys"] for provider in providers for kind in ("aesgcm", "aescbc") if provider.get(kind)]
