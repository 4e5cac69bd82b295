"""Scheduler plug-ins that are modules."""

import pytest

from sextant._shared.kube.client.resources import PODS
from tests.support.wasmmodules import ENDLESS, GREEDY, call, data, made_by_others
from tests.unit.scheduler.clusters import bound, pod, refusal, scheduling

pytestmark = pytest.mark.slow

LETTER = f"(drop {call('name', 64, 64)}) (i32.load8_u (i32.const 64))"
"""The first letter of the node's name."""


def module(directory, filtering="", scoring="(i32.const 0)"):
    path = directory / "plugin.wat"
    path.write_text(f"""(module
      (import "k8s.io/scheduler" "currentNodeName" (func $name (param i32 i32) (result i32)))
      (import "k8s.io/scheduler" "result.status_reason" (func $reason (param i32 i32)))
      (memory (export "memory") 1) {data(0, b"not today")}
      (func (export "filter") (result i32) {filtering} (i32.const 0))
      (func (export "score") (result i64) (i64.shl (i64.extend_i32_s {scoring}) (i64.const 32))))""")
    return path


def profile(path, **arguments):
    return {
        "plugins": {"multiPoint": {"enabled": [{"name": "guest", "weight": 100}]}},
        "pluginConfig": [{"name": "guest", "args": {"guestURL": path.as_uri(), **arguments}}],
    }


async def test_the_best_node_that_passes_is_chosen(tmp_path):
    not_d = f"(if (i32.eq {LETTER} (i32.const {ord('d')})) (then (return (i32.const 2))))"
    async with scheduling(*"abcd", profiles=[profile(module(tmp_path, not_d, LETTER))]) as client:
        await client.create(PODS, pod("p"))
        assert await bound(client, "p") == ["c"]


@pytest.mark.parametrize(
    ("code", "told"),
    [
        ({"filtering": f"{call('reason', 0, 9)} (return (i32.const 3))"}, "2 not today"),
        ({"filtering": ENDLESS}, "it took more than 1 s"),
        ({"filtering": GREEDY}, "unreachable"),
        ({"filtering": "(return (i32.const 77))"}, "status 77"),
        ({"scoring": "(i32.const -5)"}, "score -5 is not in the range"),
    ],
)
async def test_a_refusal_or_fault_is_told_and_other_profiles_go_on(tmp_path, code, told):
    async with scheduling("a", "b", profiles=[profile(module(tmp_path, **code)), {"schedulerName": "plain"}]) as client:
        await client.create(PODS, pod("p"))
        await refusal(client, "p", told)
        await client.create(PODS, pod("q", schedulerName="plain"))
        assert await bound(client, "q") in (["a"], ["b"])


@pytest.mark.parametrize(("early", "point"), [("preFilter", "filter"), ("preScore", "score")])
async def test_a_module_enabled_only_before_a_point_is_warned_of(tmp_path, caplog, early, point):
    enabled, told = {"enabled": [{"name": "guest"}]}, f'plugins.{early}: "guest" has no effect'
    for points, is_told in (([early, point], False), ([early, "multiPoint"], False), ([early], True)):
        async with scheduling("a", profiles=[profile(module(tmp_path)) | {"plugins": dict.fromkeys(points, enabled)}]):
            assert (told in caplog.text) is is_told


@pytest.mark.timeout(300)
async def test_the_example_of_the_extension():
    async with scheduling("n1", "n2", "n3", profiles=[profile(made_by_others("nodenumber"))]) as client:
        for name in ("p3", "p1", "q3"):
            await client.create(PODS, pod(name))
        assert await bound(client, "p3", "p1", "q3") == ["n3", "n1", "n3"]
