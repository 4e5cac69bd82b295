"""One request does not keep the others waiting."""

import pytest

from sextant.compat._cooperative import TURN_SECONDS, TimeSlice


class SteppingClock:
    """Each look at it is a step later."""

    def __init__(self, step):
        self._step, self._time, self.sleeps = step, 0.0, 0

    def now(self):
        return self._time

    def monotonic(self):
        self._time += self._step
        return self._time

    async def sleep(self, _seconds):
        self.sleeps += 1


async def test_long_work_gives_others_a_turn():
    clock = SteppingClock(TURN_SECONDS / 4)
    turns = TimeSlice(clock)
    for _ in range(100):
        await turns.next()
    assert 15 <= clock.sleeps <= 25


@pytest.mark.slow
async def test_a_table_of_many_rows_is_whole(api):
    for number in range(230):
        await api.config_map(f"c{number:03}")
    table = (
        await api.get("/api/v1/namespaces/default/configmaps", accept="application/json;as=Table;g=meta.k8s.io;v=v1")
    ).json
    assert [row["cells"][0] for row in table["rows"]] == [f"c{number:03}" for number in range(230)]


async def test_a_deleted_collection_is_answered_as_metadata(api):
    await api.config_map("one")
    accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    gone = (await api.delete("/api/v1/namespaces/default/configmaps", accept=accept)).json
    assert (gone["kind"], gone["items"][0]["metadata"]["name"], "data" in gone["items"][0]) == (
        "PartialObjectMetadataList",
        "one",
        False,
    )
