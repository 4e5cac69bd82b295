"""Light queries run on the event loop, and all others in threads."""

import threading

import pytest

from sextant._systems.prometheus.web import light_queries, queries


@pytest.fixture
def on_loop(monkeypatch):
    """Tell for each result whether it was encoded on the event loop. However slow the machine, queries are light."""
    places, render, loop_thread = [], queries.render_pieces, threading.get_ident()
    monkeypatch.setattr(light_queries, "LIGHT_SECONDS", 60.0)
    monkeypatch.setattr(
        queries,
        "render_pieces",
        lambda *arguments: places.append(threading.get_ident() == loop_thread) or render(*arguments),
    )
    return places


async def test_a_repeated_query_runs_on_the_loop_until_there_are_new_series(client, on_loop):
    answers = [(await client.found("count(up)"))[0]["value"][1] for _ in range(2)]
    client.add("up", [1], job="new")
    later = [(await client.found("count(up)"))[0]["value"][1] for _ in range(2)]

    assert on_loop == [False, True, False, True]
    assert [*answers, *later] == ["2", "2", "3", "3"]


@pytest.mark.parametrize("matchers", ['job=~"a|c",zone=""', 'job!~"b|d",zone!="z"', 'job=~"a|c",zone!~"z.*"'])
async def test_new_series_that_cannot_match_leave_a_query_on_the_loop(client, on_loop, matchers):
    query, counts = f"count(up{{{matchers}}})", []
    await client.found(query)
    for name, labels in [("other", {}), ("up", {"job": "d"}), ("up", {"job": "a", "zone": "z"}), ("up", {"job": "c"})]:
        client.add(name, [1], **labels)
        counts.append((await client.found(query))[0]["value"][1])

    assert on_loop == [False, True, True, True, False]
    assert counts == ["1", "1", "1", "2"]


async def test_a_query_that_has_become_heavy_goes_back_to_a_thread(client, on_loop, monkeypatch):
    expected = await client.data("query", query="up", time=client.now / 1000)
    monkeypatch.setattr(light_queries, "LIGHT_SECONDS", -1.0)

    assert [await client.data("query", query="up", time=client.now / 1000) for _ in range(2)] == [expected] * 2
    assert on_loop == [False] * 3


@pytest.mark.usefixtures("on_loop")
async def test_a_query_that_fails_on_the_loop_gets_the_usual_error(client):
    query = "topk(time() * 1e9, vector(1))"
    assert (await client.get("/api/v1/query", query=query, time=1))[0] == 200

    status, answer = await client.get("/api/v1/query", query=query, time=10**11)

    assert (status, answer["errorType"]) == (422, "execution")
    assert "overflows int64" in answer["error"]
