"""The hashes that Docker Compose puts on networks and volumes. Upstream counterpart: Compose's ``hash.go``.

Docker Compose replaces a network whose hash is not that of the file, and offers to delete such a volume. So these must
be exactly its own: the SHA-256 of Go's JSON for the entry, with the fields in the order of compose-go's structs.
"""

import hashlib

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

_GO_ESCAPES = str.maketrans({character: f"\\u{ord(character):04x}" for character in "<>&\u2028\u2029"})


def volume_hash(entry: JSONMapping) -> str:
    with_driver = {**entry, "driver": entry.get("driver") or "local"}
    return _hash(_fields(with_driver, "name", "driver", "driver_opts", "labels"))


def network_hash(entry: JSONMapping) -> str:
    given = entry.get("ipam") or {}
    ipam = _fields(given, "driver")
    if pools := given.get("config"):
        ipam["config"] = [_fields(pool, "subnet", "gateway", "ip_range", "aux_addresses") for pool in pools]
    ipam |= _fields(given, "options")
    document = _fields(entry, "name", "driver", "driver_opts")
    document["ipam"] = ipam
    document |= _fields(entry, "internal", "attachable", "labels")
    document |= {key: entry[key] for key in ("enable_ipv4", "enable_ipv6") if key in entry}
    return _hash(document)


def _fields(entry: JSONMapping, *keys: str) -> JSONObject:
    """Return those ``keys`` that are not empty, in this order. Go sorts the keys of a mapping."""
    values = {key: entry[key] for key in keys if entry.get(key)}
    return {key: dict(sorted(value.items())) if isinstance(value, dict) else value for key, value in values.items()}


def _hash(document: JSONObject) -> str:
    return hashlib.sha256(orjson.dumps(document).decode().translate(_GO_ESCAPES).encode()).hexdigest()
