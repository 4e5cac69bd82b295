"""Which refusals of a local program's requests count as missing rights."""

import orjson
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, encode_envelope
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.jws import sign
from sextant._tools.simulation.local.access import ApiAccess

RIGHT = 'User "a" cannot create resource "pods" in API group "" in the namespace "b"'


def credentials(account, pod="first"):
    token = sign({"sub": account, "pod": pod}, ec.generate_private_key(ec.SECP256R1()))
    return [("authorization", f"Bearer {token}")]


@pytest.mark.parametrize(("media_type", "encode"), [("application/json", orjson.dumps), (MEDIA_TYPE, encode_envelope)])
async def test_a_right_is_missing_until_the_request_succeeds(media_type, encode):
    async def answered(code, message="", headers=()):
        async def upstream(_request):
            status = {"apiVersion": "v1", "kind": "Status", "message": message, "reason": "Forbidden", "code": code}
            return Response(code, [("content-type", media_type)], encode(status))

        access.upstream = upstream
        await InProcessTransport(access.handle).request("POST", "/api/v1/namespaces/b/pods", headers=headers)
        return access.missing_rights()

    access = ApiAccess(None, None)
    assert await answered(403, "pods is forbidden: exceeded quota") == []
    assert await answered(403, f"pods is forbidden: {RIGHT}") == [RIGHT]
    assert await answered(401) == [RIGHT]
    assert await answered(201) == []

    assert await answered(403, RIGHT, credentials("a")) == [RIGHT]
    assert await answered(201, headers=credentials("other")) == [RIGHT]
    assert await answered(201, headers=[*credentials("a"), ("impersonate-user", "other")]) == [RIGHT]
    assert await answered(201, headers=credentials("a", pod="second")) == []


@pytest.mark.parametrize(("media_type", "encode"), [("application/json", orjson.dumps), (MEDIA_TYPE, encode_envelope)])
@pytest.mark.parametrize(
    "refusal", ['user "a" (groups=[]) is attempting to grant more', "cannot set an ownerRef on it"]
)
async def test_a_refused_object_is_remembered_until_it_is_written(refusal, media_type, encode):
    async def created(code, verb, **metadata):
        async def upstream(request):
            await request.body(1 << 20)
            return Response(code, [], orjson.dumps({"message": refusal}))

        access.upstream = upstream
        version = "rbac.authorization.k8s.io/v1"
        role = {"apiVersion": version, "kind": "ClusterRole", "metadata": metadata, "rules": [{"verbs": [verb]}]}
        await InProcessTransport(access.handle).request(
            "POST", f"/apis/{version}/clusterroles", headers=[("content-type", media_type)], body=encode(role)
        )
        return access.missing_rights()

    access = ApiAccess(None, None)
    assert await created(403, "delete", name="a") == [refusal]
    assert await created(201, "delete", name="b") == [refusal]
    assert await created(201, "get", name="a") == [refusal]
    assert await created(201, "delete", name="a", labels={"attempt": "2"}) == []
