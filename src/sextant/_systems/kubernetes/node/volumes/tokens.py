"""Pod-bound service account tokens, cached and renewed at 80% of their lifetime."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import SERVICEACCOUNTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

RENEW_AT = 0.8
REQUEST_SECONDS = 30.0
LEEWAY_SECONDS = 30.0
"""If the clock is set back by more, a token is renewed, since the API server would take it for not valid yet."""

logger = logging.getLogger("sextant.node.tokens")


@dataclass(frozen=True, slots=True)
class _Token:
    text: str
    issued_at: float
    renew_at: float
    expires_at: float


class TokenCache:
    """A cache of service account tokens, by pod and audience."""

    def __init__(self, client: RestClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._tokens: dict[tuple[str, str, int], _Token] = {}

    async def token(self, pod: Mapping[str, Any], audience: str, seconds: int) -> str:
        """Return a valid token for the pod's service account, from the cache if possible.

        ``seconds`` is the lifetime to request.
        """
        key = (pod["metadata"]["uid"], audience, seconds)
        known = self._tokens.get(key)
        if known is None or not known.issued_at - LEEWAY_SECONDS <= self._clock.now() < known.renew_at:
            known = await self._renewed(key, known, pod, audience, seconds)
        return known.text

    async def _renewed(
        self, key: tuple[str, str, int], known: _Token | None, pod: Mapping[str, Any], audience: str, seconds: int
    ) -> _Token:
        """Request a new service account token for the cache entry ``key``.

        If that fails, return the cached token ``known`` as long as it has not expired.
        """
        try:
            async with timeout(self._clock, REQUEST_SECONDS):
                fresh = await self._request(pod, audience, seconds)
        except (StatusError, TransportError, TimeoutError) as error:
            if known is None or self._clock.now() >= known.expires_at:
                raise
            logger.warning("a token of pod %s was not renewed: %s", pod["metadata"]["name"], error)
            return known
        self._tokens[key] = fresh
        return fresh

    def forget(self, uid: str) -> None:
        for key in [key for key in self._tokens if key[0] == uid]:
            del self._tokens[key]

    async def _request(self, pod: Mapping[str, Any], audience: str, seconds: int) -> _Token:
        meta = pod["metadata"]
        bound = {"kind": "Pod", "apiVersion": "v1", "name": meta["name"], "uid": meta["uid"]}
        spec: JSONObject = {"expirationSeconds": seconds, "boundObjectRef": bound}
        if audience:
            spec["audiences"] = [audience]
        body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
        account = pod["spec"].get("serviceAccountName") or "default"
        reply = await self._client.post_subresource(SERVICEACCOUNTS, account, "token", body, meta["namespace"])
        now = self._clock.now()
        life = parse_rfc3339(reply["status"]["expirationTimestamp"]) - now
        return _Token(reply["status"]["token"], now, now + life * RENEW_AT, now + life)
