"""Static bearer tokens, and bootstrap tokens stored as Secrets."""

import base64
import binascii
import csv
import hashlib
import hmac
import io
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.encodings import read_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, unauthorized
from sextant._systems.kubernetes.apiserver.objects.lookup import ObjectLookup
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

BOOTSTRAP_GROUP = "system:bootstrappers"
_BOOTSTRAP_TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})")
_BOOTSTRAP_EXTRA_GROUP = re.compile(r"system:bootstrappers:[a-z0-9:-]{0,255}[a-z0-9]")


def refused() -> StatusError:
    """Return the generic 401 Unauthorized error, which does not reveal the reason to the client."""
    return unauthorized("Unauthorized")


@dataclass(frozen=True, slots=True)
class TokenResult:
    """The result of token authentication: the user, and the requested audiences that the token is valid for."""

    user: UserInfo
    audiences: tuple[str, ...] = ()


class TokenAuthenticator(Protocol):
    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        """Authenticate a bearer token; return None if this authenticator does not handle its type.

        ``audiences`` are those that the caller accepts; the result lists the ones that the token is valid for.

        Raises:
            StatusError: 401, the token is of this type but invalid.

        """
        ...


class StaticTokens:
    """Static tokens, stored as digests to prevent timing attacks on the lookup."""

    def __init__(self, tokens: Mapping[str, UserInfo]) -> None:
        self._users = {_digest(token): user for token, user in tokens.items()}

    @classmethod
    def from_file(cls, path: Path) -> StaticTokens:
        """Read kube-apiserver's token file: lines of ``token,user,uid[,"group1,group2"]``.

        Raises:
            ValueError: a line has fewer than three columns or an empty token.

        """
        users: dict[str, UserInfo] = {}
        with io.StringIO(read_text(path), newline="") as file:
            for number, row in enumerate(csv.reader(file), start=1):
                if not row:
                    continue
                if len(row) < 3 or not row[0]:
                    raise ValueError(f"{path}, line {number}: expected token,user,uid[,groups]")
                groups = tuple(name.strip() for name in row[3].split(",")) if len(row) > 3 and row[3] else ()
                users[row[0]] = UserInfo(row[1].strip(), row[2].strip(), groups)
        return cls(users)

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        user = self._users.get(_digest(token))
        return None if user is None else TokenResult(user, audiences)


class BootstrapTokens:
    """Authenticates bootstrap tokens (``id.secret``).

    They are stored in kube-system as Secrets of type ``bootstrap.kubernetes.io/token``.
    """

    def __init__(self, objects: ObjectLookup, clock: Clock) -> None:
        self._objects = objects
        self._clock = clock

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        match = _BOOTSTRAP_TOKEN.fullmatch(token)
        if match is None:
            return None
        token_id, token_secret = match.groups()
        secret = await self._objects.find("", "secrets", "kube-system", f"bootstrap-token-{token_id}")
        if secret is None or not self._is_valid(secret, token_id, token_secret):
            raise refused()
        groups = (BOOTSTRAP_GROUP, *_extra_groups(secret))
        return TokenResult(UserInfo(f"system:bootstrap:{token_id}", groups=groups), audiences)

    def _is_valid(self, secret: JSONObject, token_id: str, token_secret: str) -> bool:
        if secret.get("type") != "bootstrap.kubernetes.io/token" or meta.deletion_timestamp(secret):
            return False
        expiration = _text(secret, "expiration")
        try:
            is_live = not expiration or meta.parse_rfc3339(expiration) > self._clock.now()
        except ValueError:
            is_live = False
        return (
            is_live
            and all(map(_BOOTSTRAP_EXTRA_GROUP.fullmatch, _extra_groups(secret)))
            and _text(secret, "token-id") == token_id
            and hmac.compare_digest(_text(secret, "token-secret").encode(), token_secret.encode())
            and _text(secret, "usage-bootstrap-authentication") == "true"
        )


def _extra_groups(secret: JSONObject) -> Iterable[str]:
    text = _text(secret, "auth-extra-groups")
    return sorted(set(text.split(","))) if text else ()


def _text(secret: JSONObject, key: str) -> str:
    try:
        return base64.b64decode((secret.get("data") or {}).get(key, "")).decode()
    except binascii.Error, UnicodeDecodeError:
        return ""


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()
