"""The server against a dictionary: whatever the order of writes, reads, lists and watches agree."""

import asyncio
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from .conftest import running_api

pytestmark = pytest.mark.slow

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"

names = st.sampled_from(["a", "b", "c", "d"])
values = st.sampled_from(["1", "2", "3"])
steps = st.lists(
    st.one_of(
        st.tuples(st.just("create"), names, values),
        st.tuples(st.just("patch"), names, values),
        st.tuples(st.just("apply"), names, values),
        st.tuples(st.just("delete"), names, values),
    ),
    max_size=25,
)


async def run_steps(api, model, actions):
    for action, name, value in actions:
        path = f"{CONFIG_MAPS}/{name}"
        labels = {"v": value}
        if action == "create":
            reply = await api.post(CONFIG_MAPS, {"metadata": {"name": name, "labels": labels}})
            assert reply.status == (409 if name in model else 201)
            model.setdefault(name, value)
        elif action == "delete":
            reply = await api.delete(path)
            assert reply.status == (200 if name in model else 404)
            model.pop(name, None)
        elif action == "patch":
            reply = await api.patch(path, {"metadata": {"labels": labels}})
            assert reply.status == (200 if name in model else 404)
            if name in model:
                model[name] = value
        else:
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": labels}}
            reply = await api.apply(path, body, "m", force=True)
            assert reply.status == (200 if name in model else 201)
            model[name] = value


async def replay(events, until):
    """The state a watch leads to, as of a revision."""
    state = {}
    while True:
        event = await events.next()
        metadata = event["object"]["metadata"]
        if event["type"] == "DELETED":
            del state[metadata["name"]]
        elif event["type"] == "ADDED":
            assert metadata["name"] not in state
            state[metadata["name"]] = metadata["labels"]["v"]
        else:
            assert metadata["name"] in state
            state[metadata["name"]] = metadata["labels"]["v"]
        if metadata["name"] == until:
            del state[until]
            return state


async def check(actions):
    with tempfile.TemporaryDirectory() as directory:
        async with running_api(Path(directory)) as api:
            everything = await api.watch(CONFIG_MAPS)
            ones = await api.watch(f"{CONFIG_MAPS}?labelSelector=v+in+(1,end)")
            model = {}
            await run_steps(api, model, actions)
            listed = (await api.get(CONFIG_MAPS)).json["items"]
            assert {item["metadata"]["name"]: item["metadata"]["labels"]["v"] for item in listed} == model
            filtered = (await api.get(f"{CONFIG_MAPS}?labelSelector=v=1")).json["items"]
            assert [item["metadata"]["name"] for item in filtered] == sorted(n for n, v in model.items() if v == "1")
            await api.config_map("z-end", labels={"v": "end"})
            assert await replay(everything, "z-end") == model
            assert await replay(ones, "z-end") == {n: v for n, v in model.items() if v == "1"}


@settings(max_examples=25, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(steps)
def test_lists_and_watches_follow_the_model(actions):
    asyncio.run(check(actions))
