"""Two collectors and one lease: one works, the other goes on when it ends."""

from contextlib import AsyncExitStack

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Duration
from sextant._systems.collector.extensions.k8s_leader_elector.extension import KubernetesLeadership, LeaderElectorConfig
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import settings_for
from tests.support.collectors import eventually


async def test_one_of_two_works() -> None:
    working: list[str] = []
    clock = SystemClock()

    async def work(name: str) -> None:
        working.append(name)
        while True:
            await clock.sleep(1)

    async with (
        Cluster(ClusterOptions(listen=True, scheduler=False)) as cluster,
        StandaloneHost("one") as one,
        StandaloneHost("two") as two,
    ):
        config = LeaderElectorConfig(
            auth_type="kubeConfig",
            kube_config_path=str(cluster.kubeconfig),
            lease_name="collector",
            lease_namespace="default",
            lease_duration=Duration(30),
            renew_deadline=Duration(20),
            retry_period=Duration(0.2),
        )
        first, second = (KubernetesLeadership(config, settings_for("k8s_leader_elector")) for _ in range(2))
        await first.start(one)
        one.spawn(first.while_leading(lambda: work("first")), name="work")
        while working != ["first"]:
            await clock.sleep(0.02)
        await second.start(two)
        two.spawn(second.while_leading(lambda: work("second")), name="work")
        await clock.sleep(0.6)
        assert working == ["first"]
        await first.stop()
        while working != ["first", "second"]:
            await clock.sleep(0.02)
        await second.stop()


async def test_receivers_work_in_the_collector_that_leads() -> None:
    async with Cluster(ClusterOptions(listen=True, scheduler=False)) as cluster, AsyncExitStack() as first_runs:
        access = f"auth_type: kubeConfig, kube_config_path: {cluster.kubeconfig}"
        config = f"""
extensions::k8s_leader_elector: {{{access}, lease_name: one, lease_namespace: default, retry_period: 100ms}}
receivers::k8s_cluster: {{{access}, k8s_leader_elector: k8s_leader_elector, collection_interval: 50ms}}
exporters: {{sink: }}
service: {{extensions: [k8s_leader_elector], pipelines: {{metrics: {{receivers: [k8s_cluster], exporters: [sink]}}}}}}
"""
        first = (await first_runs.enter_async_context(collector(config))).sinks["sink"].payloads
        await eventually(lambda: first)
        async with collector(config) as second:
            first.clear()
            await eventually(lambda: len(first) > 10)
            assert second.sinks["sink"].payloads == []
            await first_runs.aclose()
            await eventually(lambda: second.sinks["sink"].payloads)
