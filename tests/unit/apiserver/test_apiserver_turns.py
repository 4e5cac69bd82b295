"""One request does not keep the others waiting."""

import pytest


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
