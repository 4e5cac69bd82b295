"""Input that the cluster would not act on is refused or warned about."""

import orjson
import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, ResourceType
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.slow

TAINT_RULES = ResourceType("resource.k8s.io", "v1", "devicetaintrules", "DeviceTaintRule", namespaced=False)


async def test_an_apply_with_an_unknown_field_is_refused():
    async with bare_cluster() as cluster:
        mistyped = {"metadata": {"name": "x", "namespace": "default"}, "dta": {"a": "b"}}
        with pytest.raises(StatusError, match=r"\.dta: field not declared in schema"):
            await cluster.client().apply(CONFIGMAPS, mistyped, field_manager="test")


async def test_a_device_taint_that_would_evict_is_warned_about():
    body = {"apiVersion": TAINT_RULES.api_version, "kind": TAINT_RULES.kind, "metadata": {"name": "x"}}
    body["spec"] = {"taint": {"key": "a", "effect": "NoExecute"}}
    async with bare_cluster() as cluster:
        reply = await cluster.client().request("POST", TAINT_RULES.path("default"), body=orjson.dumps(body))
        assert "does not evict" in reply.headers.get("warning")
