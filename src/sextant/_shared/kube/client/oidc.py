"""Renews the ID token of a kubeconfig's ``auth-provider: oidc``, as client-go's ``auth/oidc`` does.

An issuer may accept each refresh token only once. So the file is the only store: a renewal reads it under a lock,
in case another process has been first, and writes the new tokens back.
"""

import contextlib
import os
import sys
from base64 import b64decode
from collections.abc import AsyncIterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote_plus, urlencode, urlsplit

import msgspec

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.exec_plugin import Credential, ExecPluginError
from sextant._shared.kube.client.oidc_user import OIDCUser
from sextant._shared.wire import jws
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import ClientResponse, TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for
from sextant._shared.wire.tls import ClientTLS

_EARLY_SECONDS = 10
"""How long before its expiry a token is renewed, since the server's clock may be ahead."""
_TIMEOUT_SECONDS = 60
_LOCK_POLL_SECONDS = 0.1
_FAILURES = (SextantError, TransportError, OSError, ValueError, OverflowError, msgspec.DecodeError, jws.TokenError)


class _Discovery(msgspec.Struct):
    token_endpoint: str


class _Tokens(msgspec.Struct):
    id_token: str | None = None
    refresh_token: str | None = None


async def id_token(user: OIDCUser, clock: Clock) -> Credential:
    """Return the user's stored ID token, or a new one if that has expired.

    Raises:
        ExecPluginError: there is none to be had. The message quotes no token.

    """
    try:
        if stored := _unexpired(_read(user)[1], clock):
            return stored
        async with timeout(clock, _TIMEOUT_SECONDS), _locked(user.file.resolve(), clock):
            settings = _read(user)[1]
            if stored := _unexpired(settings, clock):
                return stored
            user.file.open("r+b").close()  # a read-only file must fail before the refresh token is spent
            return _store(user, await _refresh(user, settings, clock))
    except _FAILURES as error:
        raise ExecPluginError("oidc", f"cannot renew the id-token of {user.name}: {one_sentence(error)}") from error


def _read(user: OIDCUser) -> tuple[JSONObject, JSONObject]:
    """Return the file's document as it is written, and the provider's settings in it."""
    document = msgspec.convert(yamlio.load(user.file.read_bytes()), JSONObject)
    for entry in document.get("users") or ():
        match entry:
            case {"name": user.name, "user": {"auth-provider": provider}}:
                if OIDCUser.of(user.file, user.name, provider) == user:
                    return document, provider["config"]
    raise SextantError(f"{user.file} no longer has that user with the same issuer and client")


def _credential(token: str) -> Credential:
    expiry = msgspec.convert(jws.unverified_claims(token).get("exp", 0), float, strict=False)
    return Credential(token, expiration_timestamp=datetime.fromtimestamp(max(expiry - _EARLY_SECONDS, 0), UTC))


def _unexpired(settings: JSONObject, clock: Clock) -> Credential | None:
    credential = _credential(str(settings["id-token"])) if settings.get("id-token") else None
    return None if credential is None or credential.has_expired(clock.now()) else credential


@contextlib.asynccontextmanager
async def _locked(file: Path, clock: Clock) -> AsyncIterator[None]:
    path = file.with_name(f".{file.name}.oidc-lock")  # kubectl takes FILE.lock as held while it exists
    lock = LockFile(path)
    while not lock.is_held:
        try:
            lock.acquire()
        except LockHeldError:
            await clock.sleep(_LOCK_POLL_SECONDS)
    try:
        _keep_owner(path, file.stat())  # noqa: ASYNC240 - as quick as taking the lock
        yield
    finally:
        lock.release()


def _keep_owner(path: Path, kubeconfig: os.stat_result) -> None:
    """Give a new private file to the kubeconfig's owner, whom a command under sudo would otherwise lock out."""
    if sys.platform != "win32" and os.geteuid() == 0 and path.stat().st_uid != kubeconfig.st_uid:
        os.chown(path, kubeconfig.st_uid, kubeconfig.st_gid, follow_symlinks=False)


async def _refresh(user: OIDCUser, settings: JSONObject, clock: Clock) -> _Tokens:
    if not settings.get("refresh-token"):
        raise SextantError("there is no refresh-token: sign in again")
    tls = _issuer_tls(settings)
    response = await _send(f"{user.issuer.removesuffix('/')}/.well-known/openid-configuration", tls, clock, {})
    if response.status != 200:
        raise SextantError(f"the discovery of {user.issuer} is answered with {response.status}")
    url = msgspec.json.decode(response.body, type=_Discovery).token_endpoint
    if urlsplit(url).scheme not in ("https", urlsplit(user.issuer).scheme):
        raise SextantError("the issuer's token_endpoint is no HTTPS URL")
    form = {"grant_type": "refresh_token", "refresh_token": settings["refresh-token"]}
    secret = str(settings.get("client-secret") or "")
    response = await _send(url, tls, clock, form, basic_header(quote_plus(user.client_id), quote_plus(secret)))
    if response.status != 200:  # some issuers want the client's login in the form
        form |= {"client_id": user.client_id} | ({"client_secret": secret} if secret else {})
        response = await _send(url, tls, clock, form)
    if response.status != 200:
        advice = ": the refresh-token is no longer valid, so sign in again" if b"invalid_grant" in response.body else ""
        raise SextantError(f"{user.issuer} answers with {response.status}{advice}")
    return msgspec.json.decode(response.body, type=_Tokens)


def _issuer_tls(settings: JSONObject) -> ClientTLS:
    if inline := settings.get("idp-certificate-authority-data"):
        return ClientTLS(ca_data=b64decode(str(inline)))
    file = settings.get("idp-certificate-authority")
    return ClientTLS(ca_data=Path(str(file)).read_bytes() if file else None)


async def _send(url: str, tls: ClientTLS, clock: Clock, form: Mapping[str, str], login: str = "") -> ClientResponse:
    """Post a form, or get the URL if it is empty."""
    origin, parts = Origin.parse(url), urlsplit(url)
    headers = [("content-type", "application/x-www-form-urlencoded")] if form else []
    headers += [("authorization", login)] if login else []
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    proxy = proxy_for(origin, os.environ)
    client = HttpClient(f"{parts.scheme}://{parts.netloc}", tls if origin.is_tls else None, clock=clock, proxy=proxy)
    try:
        return await client.request("POST" if form else "GET", target, headers=headers, body=urlencode(form).encode())
    finally:
        await client.close()


def _store(user: OIDCUser, tokens: _Tokens) -> Credential:
    document, settings = _read(user)  # with the edits that were made meanwhile
    fresh = {"id-token": tokens.id_token, "refresh-token": tokens.refresh_token}
    settings.update({key: value for key, value in fresh.items() if value})
    with user.file.open("r+b") as file:  # in place, as in client-go: its mode, owner, links and mounts stay
        file.write(yamlio.dump(document).encode())
        file.truncate()
        os.fsync(file.fileno())
    if not tokens.id_token:
        raise SextantError("the issuer's answer has no id_token: sign in again with the scope openid")
    return _credential(tokens.id_token)
