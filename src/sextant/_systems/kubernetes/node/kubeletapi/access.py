"""Kubelet API authorization. The API server and cluster admins have full access; others need RBAC for metrics and pods.

Unlike in the kubelet, ``nodes/proxy`` grants neither logs nor streams, so those always pass through the API server's
admission and audit.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.reviews import ReviewClient
from sextant._shared.wire.http.messages import Request, TransportError
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError

ALLOWED_NAMES = frozenset({"kube-apiserver-kubelet-client", "system:kube-apiserver"})
ALLOWED_GROUP = "system:masters"
_SUBRESOURCES = {
    "metrics": ("metrics",),
    "stats": ("stats",),
    "pods": ("pods", "proxy"),
    "configz": ("configz", "proxy"),
}


async def authorize(request: Request, section: str, node: str, reviews: ReviewClient | None) -> None:
    """Authorize a kubelet API request; raise RequestError if it is denied.

    ``section`` is the first segment of the URL path. The API server and cluster admins always pass. Other callers need
    ``get`` on the section's subresource of the Node named ``node``, checked by a SubjectAccessReview through
    ``reviews``; without ``reviews`` they are denied.
    """
    identity = request.peer.identity
    if identity is not None and (identity.common_name in ALLOWED_NAMES or ALLOWED_GROUP in identity.organizations):
        return
    subresources = _SUBRESOURCES.get(section, ())
    try:
        subject = await _subject(request, reviews)
        for subresource in subresources:
            asked = {"verb": "get", "version": "v1", "resource": "nodes", "subresource": subresource, "name": node}
            if reviews and (await reviews.access({**subject, "resourceAttributes": asked})).get("allowed") is True:
                return
    except (StatusError, TransportError) as error:
        raise RequestError(503, "the API server could not be asked about this request") from error
    named = subresources[0] if subresources else "proxy"
    raise RequestError(403, f"Forbidden (user={subject['user']}, resource=nodes, subresource={named})")


async def _subject(request: Request, reviews: ReviewClient | None) -> JSONObject:
    """Return the caller's identity as SubjectAccessReview fields."""
    if (identity := request.peer.identity) is not None:
        return {"user": identity.common_name, "groups": [*identity.organizations, "system:authenticated"]}
    scheme, _, token = (request.headers.get("authorization") or "").partition(" ")
    if reviews and scheme.lower() == "bearer" and token.strip() and token.isascii():
        answer = await reviews.token({"token": token.strip()})
        if answer.get("authenticated") is True:
            return {"user" if key == "username" else key: value for key, value in answer["user"].items()}
    raise RequestError(401, "Unauthorized")
