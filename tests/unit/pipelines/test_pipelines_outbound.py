"""Steps get the controller's proxy and CAs."""

import base64

import pytest

from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.taskrun.outbound import StepOutbound
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.resources import EVENTS, PODS, SECRETS, SERVICEACCOUNTS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.certificates import Authority
from tests.support.pipelines import TASK, create
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

PROXY = "http://ci:sesame@proxy.test:3128"


@pytest.mark.parametrize(("settings", "url"), [({}, "http://proxy.test:3128"), ({"shares_login": True}, PROXY)])
async def test_steps_get_the_proxy_from_a_secret_and_share_one_bundle(tmp_path, settings, url):
    authority = Authority(tmp_path)
    trust = {"SSL_CERT_FILE": authority.ca_file, "SSL_CERT_DIR": str(tmp_path / "absent")}
    outbound = StepOutbound.of({"https_proxy": PROXY, "NO_PROXY": ".svc", **trust}, **settings)
    async with (
        Cluster(ClusterOptions((), scheduler=False)) as cluster,
        running({"pipelines": Pipelines(cluster.client(), PipelinesConfig(), outbound)}),
    ):
        client = cluster.client()

        async def secret(name):
            data = (await client.get(SECRETS, name, "default"))["data"]
            return {key: base64.b64decode(value).decode() for key, value in data.items()}

        async def count():
            return len((await client.list(PODS))["items"])

        async def is_told():
            return "ProxyLoginWithheld" in [event["reason"] for event in (await client.list(EVENTS))["items"]]

        await create(cluster, SERVICEACCOUNTS, "ci")
        for name, env in (("a", {}), ("b", {"HTTPS_PROXY": ""})):
            spec = {"taskSpec": TASK, "serviceAccountName": "ci", "podTemplate": {"env": as_pairs(env)}}
            await create(cluster, TASKRUNS, name, spec=spec)
        await becomes(count, 2)
        await becomes(is_told, url != PROXY)
        plain, own = (pod["spec"] for pod in (await client.list(PODS))["items"])
        assert "sesame" not in str(plain)
        variables = await secret(plain["containers"][0]["envFrom"][0]["secretRef"]["name"])
        assert (variables["HTTPS_PROXY"], variables["https_proxy"], variables["no_proxy"]) == (url, url, ".svc")
        (bundle,) = {v["secret"]["secretName"] for pod in (plain, own) for v in pod["volumes"] if "secret" in v}
        assert await secret(bundle) == {"ca-bundle.pem": authority.cert.decode()}
        assert variables["GIT_SSL_CAINFO"] == "/tekton/ca/ca-bundle.pem"
        assert [entry["name"] for entry in own["containers"][0]["env"]] == ["HTTPS_PROXY", "https_proxy"]


def test_a_proxy_on_loopback_is_only_for_the_hosts_network():
    outbound = StepOutbound({"HTTPS_PROXY": "user:a@localhost:3128"})
    assert (outbound.variables({}), "https_proxy" in outbound.variables({"hostNetwork": True})) == ({}, True)
    outbound = StepOutbound({"HTTPS_PROXY": "http://localhost:3128/"})
    assert (outbound.variables({}, [5000]), "https_proxy" in outbound.variables({}, [3128])) == ({}, True)
    assert StepOutbound.of({}).variables({}) == {}
