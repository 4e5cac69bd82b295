"""Extracting registry credentials from image pull secrets. No I/O.

Upstream counterpart: kubelet's ``credentialprovider``.
"""

import base64
import binascii
import re
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject

DOCKER_HUB = "docker.io"
_HUB_NAMES = frozenset({DOCKER_HUB, "index.docker.io", "registry-1.docker.io"})


def repository_of(image: str) -> tuple[str, str]:
    """Split an image name into registry host and repository path. The host defaults to Docker Hub."""
    name = image.partition("@")[0]
    first, slash, rest = name.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        return first, rest.rpartition(":")[0] or rest
    path = name.rpartition(":")[0] or name
    return DOCKER_HUB, path if slash else f"library/{path}"


def every_credential(
    image: str, secrets: Iterable[JSONObject], machine_logins: Mapping[str, JSONObject] | None = None
) -> list[JSONObject]:
    """Return a CRI AuthConfig for each entry that matches the image, longest path first.

    The entries of the secrets come before the ``machine_logins``. A server name may contain wildcards, such as
    ``*.azurecr.io``; each matches within one DNS label.
    """
    auths = [*_matching(image, _entries(secrets)), *_matching(image, (machine_logins or {}).items())]
    return [auth for at, auth in enumerate(auths) if auth not in auths[:at]]


def login_sources(image: str, secrets: Iterable[JSONObject], machine_logins: Mapping[str, JSONObject]) -> str:
    """Name the pull secrets, and the machine's file, that have a login for the image."""
    sources = [f"secret {secret['metadata']['name']}" for secret in secrets if _matching(image, _entries([secret]))]
    sources += ["the node's config.json"] if _matching(image, machine_logins.items()) else []
    return " and ".join(sources)


def _matching(image: str, entries: Iterable[tuple[str, Mapping[str, Any]]]) -> list[JSONObject]:
    host, path = repository_of(image)
    found: list[tuple[int, JSONObject]] = []
    for server, entry in entries:
        known, _, prefix = server.removeprefix("https://").removeprefix("http://").partition("/")
        prefix = re.sub(r"^v[12](/|$)", "", prefix).strip("/")
        is_below = not prefix or path == prefix or path.startswith(f"{prefix}/")
        if is_below and (_matches(known, host) or (known in _HUB_NAMES and host in _HUB_NAMES)):
            try:
                found.append((len(prefix), _auth(entry, known)))
            except ValueError, TypeError, AttributeError:
                continue  # a malformed entry does not spoil the others
    found.sort(key=lambda one: -one[0])
    return [auth for _, auth in found]


def _matches(pattern: str, host: str) -> bool:
    """Whether a wildcard pattern matches the host, including its port."""
    (name, _, port), (own, _, own_port) = pattern.lower().partition(":"), host.lower().partition(":")
    labels, parts = name.split("."), own.split(".")
    return port == own_port and len(labels) == len(parts) and all(map(fnmatchcase, parts, labels, strict=False))


def _entries(secrets: Iterable[JSONObject]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the registry entries of the pull secrets, skipping secrets that are not valid JSON."""
    for secret in secrets:
        data = secret.get("data") or {}
        try:
            if ".dockerconfigjson" in data:
                yield from (orjson.loads(base64.b64decode(data[".dockerconfigjson"])).get("auths") or {}).items()
            elif ".dockercfg" in data:
                yield from orjson.loads(base64.b64decode(data[".dockercfg"])).items()
        except binascii.Error, orjson.JSONDecodeError, AttributeError:
            continue


def _auth(entry: Mapping[str, Any], host: str) -> JSONObject:
    user, password = entry.get("username") or "", entry.get("password") or ""
    if entry.get("auth"):
        user, _, password = base64.b64decode(entry["auth"] + "==").decode().partition(":")  # padding is optional
    auth = {"username": user, "password": password, "serverAddress": host}
    if entry.get("identitytoken"):
        auth["identityToken"] = entry["identitytoken"]
    return auth
