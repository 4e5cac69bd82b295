"""A webhook that hangs, calls itself through the API, or is gone costs its own requests and no others."""

import asyncio

import orjson
import pytest

from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS
from sextant._shared.wire.http.messages import Response
from tests.support.apiservers import bare_cluster, https_server
from tests.support.stalls import ignoring_stalls

CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
OBJECT = {"metadata": {"generateName": "o"}}


@pytest.mark.parametrize(("policy", "code"), [("Fail", 500), ("Ignore", 201)])
@ignoring_stalls
async def test_the_failure_policy_decides(tmp_path, policy, code):
    async def create():
        return (await client.transport.request("POST", CONFIGMAPS.path("default"), body=orjson.dumps(OBJECT))).status

    async def looping_then_hanging(_request):
        await (create() if next(turns, 0) else asyncio.Event().wait())
        return Response(500)

    turns = iter(range(1, 6))
    async with bare_cluster() as cluster:
        client = cluster.client()
        async with https_server(tmp_path, looping_then_hanging) as server:
            hook = {
                "name": "bad.a.example",
                "clientConfig": {"url": server.url, "caBundle": server.bundle},
                "rules": [{"apiGroups": [""], "apiVersions": ["*"], "operations": ["*"], "resources": ["configmaps"]}],
                "admissionReviewVersions": ["v1"],
                "sideEffects": "None",
                "timeoutSeconds": 1,
                "failurePolicy": policy,
            }
            await client.call("POST", CONFIGURATIONS, body={"metadata": {"name": "bad"}, "webhooks": [hook]})
            await client.call("GET", CONFIGURATIONS)
            held, other = await asyncio.gather(create(), client.create(SECRETS, OBJECT, "default"))
            assert (held, other["kind"]) == (code, "Secret")
            turns = iter(())
            assert await create() == code
        assert await create() == code
