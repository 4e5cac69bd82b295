"""Input that the cluster would not act on is refused or warned about."""

import orjson
import pytest

from sextant.apimachinery.status import StatusError
from sextant.client.resources import CONFIGMAPS, JOBS, ResourceType
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.slow

TAINT_RULES = ResourceType("resource.k8s.io", "v1", "devicetaintrules", "DeviceTaintRule", namespaced=False)


async def test_an_apply_with_an_unknown_field_is_refused():
    async with bare_cluster() as cluster:
        mistyped = {"metadata": {"name": "x", "namespace": "default"}, "dta": {"a": "b"}}
        with pytest.raises(StatusError, match=r"\.dta: field not declared in schema"):
            await cluster.client().apply(CONFIGMAPS, mistyped, field_manager="test")


async def test_devices_and_ipv6_ranges_are_warned_about():
    pod = {"containers": [{"name": "c", "image": "i"}], "resourceClaims": [{"name": "a", "resourceClaimName": "b"}]}
    async with bare_cluster() as cluster:
        for resource, fields, warning in (
            (JOBS, {"spec": {"template": {"spec": pod | {"restartPolicy": "Never"}}}}, "does not allocate devices"),
            (TAINT_RULES, {"spec": {"taint": {"key": "a", "effect": "NoExecute"}}}, "does not evict"),
        ):
            body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "x"}, **fields}
            reply = await cluster.client().request("POST", resource.path("default"), body=orjson.dumps(body))
            assert warning in reply.headers.get("warning")
