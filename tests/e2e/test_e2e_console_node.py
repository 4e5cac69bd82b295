"""A node whose self-test has failed, in Chromium, on a console and an API server in this process."""

import pytest
from playwright.async_api import expect

from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import NODES
from sextant._tools.console.web.config import ConsoleConfig
from sextant._tools.console.web.server import ConsoleServer
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.browsers import require_sound

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
expect.set_options(timeout=60_000)

CAUSE = "a call through a Service fails: the firewall refuses the packets in table inet firewalld, chain filter_FORWARD"
REMEDY = "firewall-cmd --zone=trusted --change-interface=sextant0"


def status(**self_test):
    conditions = [{"type": "ServiceNetworkReady", **self_test}, {"type": "Ready", "status": "True"}]
    return {"conditions": conditions, "allocatable": {"cpu": "2", "memory": "4Gi"}}


async def test_a_node_whose_services_fail_is_not_shown_as_ready(page):
    failed = status(status="False", reason="ServiceNetworkUnavailable", message=f"{CAUSE}; remedy: {REMEDY}")
    async with (
        Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster,
        running({"console": (console := ConsoleServer(ConsoleConfig(0)))}),
    ):
        client = cluster.client()
        await client.create(
            NODES, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "laptop"}, "status": failed}
        )
        await page.goto(await console.link(load_file(cluster.kubeconfig).client_config()))
        await expect(page.locator(".finding h3")).to_contain_text(CAUSE)
        await expect(page.get_by_text(REMEDY)).to_have_count(1)
        await expect(page.locator(".state")).to_have_text("Services fail")
        await require_sound(page)
        for name in ("laptop", "Nodes"):
            await page.get_by_role("link", name=name, exact=True).first.click()
            await expect(page.locator("h1")).to_contain_text(name)
            await expect(page.locator(".state.bad")).to_have_text("Services fail")
        await client.patch(NODES, "laptop", {"status": status(status="True")}, subresource="status")
        await expect(page.locator(".state.good")).to_have_text("Ready")
