"""Delegated authentication and authorization through TokenReview and SubjectAccessReview."""

import hashlib

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.rest import RestClient

_ANSWERS_KEPT = 4096
_ANSWER_SECONDS = 10.0


class ReviewClient:
    """Sends reviews to the API server and caches each result for ten seconds."""

    def __init__(self, client: RestClient) -> None:
        self._client = client
        self._answers: dict[bytes, tuple[float, JSONObject]] = {}

    async def token(self, spec: JSONObject) -> JSONObject:
        """Send a TokenReview with this ``spec``, or use a cached result, and return its status."""
        return await self._ask("/apis/authentication.k8s.io/v1/tokenreviews", spec)

    async def access(self, spec: JSONObject) -> JSONObject:
        """Send a SubjectAccessReview with this ``spec``, or use a cached result, and return its status."""
        return await self._ask("/apis/authorization.k8s.io/v1/subjectaccessreviews", spec)

    async def _ask(self, path: str, spec: JSONObject) -> JSONObject:
        key, now = hashlib.sha256(orjson.dumps(spec)).digest(), self._client.clock.monotonic()
        known = self._answers.get(key)
        if known is None or known[0] <= now:
            review = await self._client.call("POST", path, body={"spec": spec})
            if len(self._answers) >= _ANSWERS_KEPT:
                del self._answers[next(iter(self._answers))]
            known = self._answers[key] = (now + _ANSWER_SECONDS, review.get("status") or {})
        return known[1]
