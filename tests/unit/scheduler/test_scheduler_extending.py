"""Profiles, other packages' plug-ins and extenders."""

import asyncio
import re
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.kubernetes.scheduler.config.file import parse_configuration
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.framework import Plugin
from sextant._systems.kubernetes.scheduler.profiles import profiles_of
from sextant._tools.testkit.ports import free_port
from tests.support.simulation import by_name, create, simulated
from tests.unit.scheduler.clusters import bound, pod, refusal, scheduling, until

pytestmark = pytest.mark.slow

MANUAL = Path(__file__).parents[3] / "docs/reference/extension-points.md"


def factory(plugin):
    return Factory("scheduler_plugin", type(plugin).__name__, dict, lambda config, requires: plugin)


def profile(**fields):
    return profiles_of(SchedulerConfig(configuration=parse_configuration({"profiles": [fields]})))["default-scheduler"]


def test_an_extension_point_overrides_multi_point_which_overrides_the_defaults():
    everywhere = {
        "enabled": [{"name": "NodeAffinity", "weight": 7}, {"name": "ImageLocality", "weight": 4}],
        "disabled": [{"name": "TaintToleration"}],
    }
    found = profile(
        plugins={
            "multiPoint": everywhere,
            "score": {"enabled": [{"name": "ImageLocality", "weight": 9}]},
            "postFilter": {"disabled": [{"name": "*"}]},
            "filter": None,
        }
    )
    assert {one.name: one.weight for one in found.scores}.items() >= {
        "NodeAffinity": 7,
        "ImageLocality": 9,
        "InterPodAffinity": 2,
    }.items()
    assert "TaintToleration" not in found.plugins
    assert "DefaultPreemption" not in found.stages


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"plugin": {}}, r"unknown field `plugin` - at `\$.profiles\[0\]`"),
        ({"plugins": {"score": {"enabled": [{"name": "Nope"}]}}}, '"Nope" does not exist'),
        ({"plugins": {"score": {"enabled": [{"name": "NodePorts"}]}}}, "does not extend score"),
        ({"plugins": {"bind": {"disabled": [{"name": "*"}]}}}, "DefaultBinder cannot be disabled"),
        ({"pluginConfig": [{"name": "InterPodAffinity", "args": {"hardPodAffinityWeight": 101}}]}, "<= 100"),
    ],
)
def test_a_wrong_profile_is_refused(fields, text):
    with pytest.raises(ConfigError, match=text):
        profile(**fields)


async def test_each_profile_scores_in_its_own_way():
    packing = {
        "schedulerName": "packer",
        "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}],
    }
    async with scheduling("a", "b", profiles=[{}, packing]) as client:
        for one in (pod("first", nodeName="a"), pod("packed", schedulerName="packer"), pod("spread")):
            await client.create(PODS, one)
        assert await bound(client, "packed", "spread") == ["a", "b"]


async def test_the_manuals_plug_in_is_found_by_its_entry_point(tmp_path, monkeypatch):
    (tmp_path / "kernels.py").write_text(
        re.search(r"## Scheduler plug-ins.*?```python\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    )
    (info := tmp_path / "kernels-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: kernels\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[sextant.factories]\nscheduler_plugin/Kernel = kernels:KERNEL\n")
    monkeypatch.syspath_prepend(tmp_path)
    async with scheduling("a", "b") as client:
        wanted = pod("p")
        wanted["metadata"]["annotations"] = {"example.com/kernel": "6."}
        await client.create(PODS, wanted)
        await refusal(client, "p", "2 node(s) had another kernel")
        await client.patch(NODES, "b", {"status": {"nodeInfo": {"kernelVersion": "6.12"}}}, subresource="status")
        assert await bound(client, "p") == ["b"]


async def test_a_plug_in_needs_no_base_class_and_its_fault_fails_one_pod():
    class Plain:
        name, weight = "Plain", 5

        def score(self, pod, columns, feasible):
            return columns.where([columns.slot_of["b"]]) * {"good": 100, "high": 101}[pod.name]

    async with scheduling("a", "b", plugins=[factory(Plain())]) as client:
        for name in ("bad", "high", "good"):
            await client.create(PODS, pod(name))
        await refusal(client, "bad", 'running score of plugin "Plain": KeyError')
        await refusal(client, "high", "score 101 is not in the range")
        assert await bound(client, "good") == ["b"]


async def test_what_was_reserved_is_given_back_when_a_held_pod_is_deleted():
    calls = []

    class Holding(Plugin):
        def reserve(self, pod, node):
            calls.append(f"+{pod.name}")

        def unreserve(self, pod, node):
            calls.append(f"-{pod.name}")

        async def pre_bind(self, pod, node):
            if pod.name == "held":
                await asyncio.Event().wait()

    async with scheduling("a", plugins=[factory(Holding())]) as client:
        for name in ("held", "next"):
            await client.create(PODS, pod(name, "4"))
        await refusal(client, "next", "Insufficient cpu")
        await client.delete(PODS, "held", "default")
        await bound(client, "next")
        await until(client, lambda _: sorted(calls) == ["+held", "+next", "-held"])


@pytest.mark.parametrize("has_cache", [True, False])
async def test_an_extender_filters_scores_reviews_victims_and_binds(has_cache):
    binds = []

    async def answer(verb, asked):
        if verb == "bind":
            binds.append(name := asked["PodName"])
            await client.post_subresource(
                PODS, name, "binding", {"metadata": {"name": name}, "target": {"name": asked["Node"]}}, "default"
            )
            return {}
        if verb == "preempt":
            victims = asked["NodeNameToMetaVictims" if has_cache else "NodeNameToVictims"]["c"]["Pods"]
            return {
                "NodeNameToMetaVictims": {
                    "c": {"Pods": [{"UID": one.get("UID") or one["metadata"]["uid"]} for one in victims]}
                }
            }
        if verb == "prioritize":
            return [{"Host": "c", "Score": 10}]
        names = asked["NodeNames"] if has_cache else map(key_of, asked["Nodes"]["items"])
        return (
            []
            if asked["Pod"]["metadata"]["name"] == "odd"
            else {"nodenames": [one for one in names if one != "a"], "failedNodes": {"a": "too warm"}}
        )

    async def handle(request):
        prefix, _, verb = request.path.rpartition("/")
        return (
            Response(body=orjson.dumps(await answer(verb, orjson.loads(await request.body(1 << 20)))))
            if prefix == "/x"
            else Response(500)
        )

    port = free_port()
    extenders = [
        {"urlPrefix": f"http://127.0.0.1:{port}/broken", "filterVerb": "filter", "ignorable": True},
        {"urlPrefix": f"http://127.0.0.1:{port}/x/", "weight": 1, "nodeCacheCapable": has_cache}
        | {f"{verb}Verb": verb for verb in ("filter", "prioritize", "preempt", "bind")},
    ]
    async with (
        running({"extender": HttpServer(handle, [TCPListener("127.0.0.1", port)])}),
        scheduling("a", "b", "c", extenders=extenders) as client,
    ):
        for name in ("one", "two", "three", "odd"):
            await client.create(PODS, pod(name, "4"))
        assert await bound(client, "one", "two") == ["c", "b"]
        await refusal(client, "three", "1 too warm, 2 Insufficient cpu")
        await refusal(client, "odd", "unexpected answer")
        await client.create(PODS, pod("vip", "4", priorityClassName="high"))
        assert await bound(client, "vip") == ["c"]
        assert sorted(binds) == ["one", "two", "vip"]


async def test_settling_waits_for_the_pods_that_queue_behind_an_extenders_call():
    async def handle(_request):
        await SystemClock().sleep(0.1)
        return Response(body=orjson.dumps({"nodenames": ["node-1"]}))

    port = free_port()
    file = parse_configuration({"extenders": [{"urlPrefix": f"http://127.0.0.1:{port}", "filterVerb": "filter"}]})
    async with (
        running({"extender": HttpServer(handle, [TCPListener("127.0.0.1", port)])}),
        simulated(scheduler_config=SchedulerConfig(configuration=file)) as cluster,
    ):
        await create(cluster, PODS, *(pod(name, "1m") for name in "abc"))
        assert [one["spec"].get("nodeName") for one in (await by_name(cluster)).values()] == ["node-1"] * 3
