"""Metadata, names of types, generated names, tables."""

import random

import pytest

from sextant._shared.kube.apimachinery import meta, names
from sextant._shared.kube.apimachinery.gvk import (
    GroupKind,
    GroupResource,
    GroupVersionKind,
    parse_api_version,
    version_priority_key,
)
from sextant._shared.kube.apimachinery.table import TableColumn, build_table, human_duration, table_row

POD = {
    "metadata": {
        "name": "web",
        "namespace": "shop",
        "ownerReferences": [{"name": "a"}, {"name": "b", "controller": True}],
    }
}


def test_accessors_read_what_is_there_and_tolerate_what_is_not():
    assert meta.key_of(POD) == "shop/web"
    assert meta.key_of({"metadata": {"name": "n1"}}) == "n1"
    assert meta.controller_of(POD) == {"name": "b", "controller": True}
    assert meta.labels({}) == {}
    assert meta.metadata({"metadata": "nonsense"}) == {}
    assert meta.deletion_timestamp(POD) is None


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2026-01-01T00:00:00Z", 1767225600.0),
        ("2026-01-01T01:00:00+01:00", 1767225600.0),
        ("2025-12-31T23:30:00.25-00:30", 1767225600.25),
        ("1969-12-31T23:59:59Z", -1.0),
    ],
)
def test_times_parse_in_any_offset(text, seconds):
    assert meta.parse_rfc3339(text) == seconds


@pytest.mark.parametrize(
    "text", ["", "2026-01-01", "2026-02-30T00:00:00Z", "2026-01-01T24:00:00Z", "2026-01-01T00:00:00", "x"]
)
def test_times_that_are_none_are_refused(text):
    with pytest.raises(ValueError, match="parsing time"):
        meta.parse_rfc3339(text)


def test_times_are_written_in_utc_and_rounded_down():
    assert meta.rfc3339(1767225600.999) == "2026-01-01T00:00:00Z"
    assert meta.rfc3339_micro(1767225600.25) == "2026-01-01T00:00:00.250000Z"
    assert meta.rfc3339(-0.5) == "1969-12-31T23:59:59Z"


def test_api_versions_split_and_join():
    assert parse_api_version("v1") == ("", "v1")
    assert parse_api_version("apps/v1") == ("apps", "v1")
    with pytest.raises(ValueError, match="unexpected GroupVersion string"):
        parse_api_version("a/b/c")
    assert GroupVersionKind("apps", "v1", "Deployment").api_version == "apps/v1"
    assert str(GroupResource("apps", "deployments")) == "deployments.apps"
    assert str(GroupKind("", "Pod")) == "Pod"


def test_versions_are_ordered_by_maturity():
    mixed = ["v1alpha1", "foo1", "v2", "v1beta2", "v10", "v1", "v1beta10", "bar", "v11alpha2"]
    expected = ["v10", "v2", "v1", "v1beta10", "v1beta2", "v11alpha2", "v1alpha1", "bar", "foo1"]
    assert sorted(mixed, key=version_priority_key) == expected


def test_generated_names_fit_a_label_and_use_the_safe_alphabet():
    made = names.generate_name("x" * 80, random.Random(1))
    assert len(made) == 63
    assert set(made[-5:]) <= set(names.ALPHABET)
    assert names.generate_name("a-", random.Random(1)) != names.generate_name("a-", random.Random(2))


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "<invalid>"),
        (-1.5, "0s"),
        (0, "0s"),
        (119.9, "119s"),
        (120, "2m"),
        (125, "2m5s"),
        (600, "10m"),
        (10799, "179m"),
        (10800, "3h"),
        (10860, "3h1m"),
        (8 * 3600 + 60, "8h"),
        (48 * 3600, "2d"),
        (49 * 3600, "2d1h"),
        (8 * 86400 + 3600, "8d"),
        (729 * 86400, "729d"),
        (730 * 86400, "2y"),
        (800 * 86400, "2y70d"),
        (9 * 365 * 86400 + 86400, "9y"),
    ],
)
def test_ages_are_printed_as_kubectl_does(seconds, text):
    assert human_duration(seconds) == text


def test_tables_carry_columns_only_when_asked():
    columns = [TableColumn("Name", format="name"), TableColumn("Age", priority=1)]
    rows = [table_row(["a", "5s"], meta.partial_object_metadata(POD))]
    whole = build_table(columns, rows, list_metadata={"resourceVersion": "7"})
    assert whole["columnDefinitions"][0] == {
        "name": "Name",
        "type": "string",
        "format": "name",
        "description": "",
        "priority": 0,
    }
    assert whole["rows"][0]["object"]["kind"] == "PartialObjectMetadata"
    assert build_table(columns, rows, with_columns=False)["columnDefinitions"] is None


def test_clones_share_nothing():
    copied = meta.clone(POD)
    copied["metadata"]["name"] = "other"
    assert POD["metadata"]["name"] == "web"
