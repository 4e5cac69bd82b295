"""Who may read a node's figures is the cluster's decision."""

from types import SimpleNamespace

import pytest

from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, CLUSTERROLES, SERVICEACCOUNTS
from sextant._shared.kube.client.reviews import ReviewClient
from sextant._shared.wire.http.messages import Peer
from sextant._systems.kubernetes.node.kubeletapi.access import authorize
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError
from tests.support.apiservers import bare_cluster, eventually

pytestmark = pytest.mark.slow


async def test_a_token_opens_what_its_roles_name_and_no_streams():
    async def expect(code, section, token, node="n"):
        request = SimpleNamespace(peer=Peer("in-process"), headers={"authorization": f"Bearer {token}"})
        found = 200
        try:
            await authorize(request, section, node, ReviewClient(client))
        except RequestError as error:
            found = error.status
        assert found == code
        return True

    named = {"metadata": {"name": "reader"}}
    rule = {"apiGroups": [""], "resources": ["nodes/metrics", "nodes/proxy"], "resourceNames": ["n"], "verbs": ["*"]}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "reader"}
    subject = {"kind": "ServiceAccount", "namespace": "default", "name": "reader"}
    async with bare_cluster() as cluster:
        client = cluster.client()
        await client.create(SERVICEACCOUNTS, named, "default")
        await client.create(CLUSTERROLES, {**named, "rules": [rule]})
        await client.create(CLUSTERROLEBINDINGS, {**named, "roleRef": role, "subjects": [subject]})
        issued = await client.call("POST", "/api/v1/namespaces/default/serviceaccounts/reader/token", body={"spec": {}})
        token = issued["status"]["token"]
        await eventually(expect, 200, "metrics", token)
        await expect(200, "pods", token)
        await expect(403, "metrics", token, "other")
        for section in ("stats", "exec", "attach", "containerLogs", "portForward"):
            await expect(403, section, token)
        for wrong in ("", "x", "é"):
            await expect(401, "metrics", wrong)
