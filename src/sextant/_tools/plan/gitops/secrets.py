"""The contents of Secrets and ConfigMaps in a commit. SOPS encrypts their values, but not their keys."""

import base64
import re
import string
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.plan.flattening import flattened
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_CIPHERTEXT = "ENC[AES256_GCM,"
_GENERATED = re.compile(r"\S+|-----BEGIN .*", re.DOTALL)


def is_secret(obj: JSONObject) -> bool:
    return (obj["apiVersion"], obj["kind"]) == ("v1", "Secret")


def keys_of(obj: JSONObject) -> list[str]:
    """Return the keys, without those that SOPS adds to an env file."""
    return [key for key in _section(obj, "data") | _section(obj, "stringData") if not key.startswith("sops_")]


def entries_of(obj: JSONObject) -> dict[str, str]:
    """Return the values as text. Raises RenderError for those that the API server refuses."""
    data = {key: "" if value is None else value for key, value in _section(obj, "data").items()}
    if is_secret(obj):
        data = {key: _decoded(value or "") for key, value in data.items()}
    entries = data | {key: value or "" for key, value in _section(obj, "stringData").items()}
    if invalid := [key for key, value in entries.items() if not isinstance(value, str)]:
        raise RenderError(f"the value of {invalid[0]} in {obj['kind']} {meta.name(obj)} is invalid")
    return entries


def texts_of(obj: JSONObject) -> list[object]:
    """Return the data of an object, which need not be valid, with that of a Secret decoded."""
    if not is_secret(obj):
        return [obj.get("data")]
    return [{key: _decoded(value) for key, value in _section(obj, "data").items()}, obj.get("stringData")]


def nested_values(secret: JSONObject) -> Iterator[str]:
    """Yield the single values in a Secret's YAML files. A chart may put each of them anywhere."""
    for key, value in _section(as_stored(secret, None), "data").items():
        try:
            document = files.mapping((_decoded(value) or "").encode(), key)
        except RenderError, UnavailableError:
            continue  # then no chart gets it as a file of values
        yield from (text for _, text in flattened(document))


def is_encrypted(obj: JSONObject) -> bool:
    """Whether an object is encrypted, or is a Secret that was generated from an encrypted file."""
    if isinstance(obj.get("sops"), dict):
        return True
    return is_secret(obj) and any(_CIPHERTEXT in (_decoded(value) or "") for value in _section(obj, "data").values())


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def as_stored(secret: JSONObject, live: JSONObject | None) -> JSONObject:
    """Return a Secret with all values in ``data``. An encrypted one keeps its live values, or gets stand-ins."""
    rest = {field: value for field, value in secret.items() if field not in {"sops", "stringData"}}
    if is_encrypted(secret):
        known = _section(live or {}, "data")
        return rest | {"data": {key: known.get(key, encoded("{}")) for key in keys_of(secret)}}
    texts = _section(secret, "stringData")
    if not texts or not all(isinstance(text, str) for text in texts.values()):
        return secret
    return rest | {"data": _section(secret, "data") | {key: encoded(text) for key, text in texts.items()}}


def keeping_generated(obj: JSONObject, live: JSONObject, given: str) -> JSONObject:
    """Give a Secret its live passwords and certificates, except where the new ones occur in the ``given`` values."""
    if not is_secret(obj):
        return obj
    secret = as_stored(obj, live)
    data = dict(_section(secret, "data"))
    for key, value in _section(live, "data").items():
        text = _decoded(data.get(key)) or ""
        if _seems_generated(text) and repr(text)[1:-1] not in given:
            data[key] = value
    return secret | {"data": data} if data else secret


def _seems_generated(text: str) -> bool:
    """Whether text is one word, a PEM block, or a line of ``randAscii``, which has spaces and most punctuation."""
    is_random_line = text.isprintable() and len(set(text) & set(string.punctuation)) > len(string.punctuation) // 2
    return is_random_line or bool(_GENERATED.fullmatch(text))


def _section(obj: JSONObject, field: str) -> JSONObject:
    return section if isinstance(section := obj.get(field), dict) else {}


def _decoded(value: object) -> str | None:
    try:
        return base64.b64decode(value).decode(errors="replace") if isinstance(value, str) else None
    except ValueError:
        return None
