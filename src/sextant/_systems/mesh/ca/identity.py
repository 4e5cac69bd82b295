"""Authentication of callers, by service account token or mesh certificate."""

import re
from collections.abc import Container, Iterable
from ipaddress import ip_address
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.messages import Peer, TransportError
from sextant._systems.mesh.ca.authority import has_peer_metadata

AUDIENCE: Final = "istio-ca"


class Identity(NamedTuple):
    """A service account, and the pod that its token is bound to, if any."""

    namespace: str
    account: str
    pod: str = ""


def is_local(peer: Peer) -> bool:
    try:
        return ip_address(peer.address.rpartition(":")[0].strip("[]")).is_loopback
    except ValueError:
        return False


def _refuse_certificate_of_pod(der: bytes) -> None:
    try:
        is_of_pod = has_peer_metadata(der)
    except ValueError as error:
        raise GrpcError(Status.UNAUTHENTICATED, f"the client certificate is malformed: {error}") from error
    if is_of_pod:
        raise GrpcError(
            Status.UNAUTHENTICATED, "a pod's certificate is not enough: its service account's token is required"
        )


class Authenticator:
    """Authenticates and authorizes callers, through the Kubernetes API if there is a cluster."""

    def __init__(self, client: RestClient | None = None) -> None:
        self._client = client

    async def identify(
        self, peer: Peer, metadata: Iterable[tuple[str, str | bytes]], trust_domains: Container[str]
    ) -> Identity | None:
        """Authenticate a caller. Return None for a plaintext caller without credentials.

        Over plaintext, tokens are accepted only from this machine. A certificate of another trust domain is not
        accepted, even if its root is trusted. Nor is a pod's certificate: whoever has copied its key could
        renew it for ever, while the pod's token ends with the pod.

        Raises:
            GrpcError: the credentials are invalid, are missing over TLS, or cannot be checked now.

        """
        token = str(dict(metadata).get("authorization", "")).removeprefix("Bearer ").strip()
        if token and (peer.is_tls or is_local(peer)):
            return await self.review(token)
        if peer.identity and peer.identity.der:
            _refuse_certificate_of_pod(peer.identity.der)
        for uri in peer.identity.uris if peer.identity else ():
            if (found := re.fullmatch(r"spiffe://([^/]+)/ns/([^/]+)/sa/([^/]+)", uri)) and found[1] in trust_domains:
                return Identity(found[2], found[3])
        if peer.is_tls:
            raise GrpcError(Status.UNAUTHENTICATED, "a service account's token or a workload's certificate is required")
        return None

    async def review(self, token: str) -> Identity:
        status = await self._ask("authentication", "TokenReview", {"token": token, "audiences": [AUDIENCE]})
        user = status.get("user") or {}
        found = re.fullmatch(r"system:serviceaccount:([^:]+):([^:]+)", user.get("username", ""))
        if not (found and status.get("authenticated") and AUDIENCE in (status.get("audiences") or ())):
            raise GrpcError(
                Status.UNAUTHENTICATED, f"not a valid token of a service account for the audience {AUDIENCE}"
            )
        return Identity(
            found[1], found[2], "".join((user.get("extra") or {}).get("authentication.kubernetes.io/pod-name", ()))
        )

    async def may_read_secrets(self, identity: Identity) -> bool:
        """Whether an identity may read its namespace's Secrets. Without a cluster, every identity may."""
        if self._client is None:
            return True
        user = f"system:serviceaccount:{identity.namespace}:{identity.account}"
        spec = {
            "user": user,
            "resourceAttributes": {"namespace": identity.namespace, "verb": "list", "resource": "secrets"},
        }
        return bool((await self._ask("authorization", "SubjectAccessReview", spec)).get("allowed"))

    async def _ask(self, group: str, kind: str, spec: JSONObject) -> JSONObject:
        if self._client is None:
            return {}
        review = {"apiVersion": f"{group}.k8s.io/v1", "kind": kind, "spec": spec}
        try:
            return dict(
                (await self._client.call("POST", f"/apis/{group}.k8s.io/v1/{kind.lower()}s", body=review))["status"]
            )
        except (StatusError, TransportError, OSError) as error:
            raise GrpcError(Status.UNAVAILABLE, f"{kind} failed: {error}") from error
