import json
import re

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.cli.kubectl.printing.sorting import sort_key

pytestmark = pytest.mark.slow

NAMESPACES = ["default", "kube-node-lease", "kube-public", "kube-system"]


def test_table_is_the_servers(kube):
    result = kube("get", "ns")
    lines = result.out.splitlines()
    assert result.code == 0
    assert lines[0].split() == ["NAME", "STATUS", "AGE"]
    assert [line.split()[:2] for line in lines[1:]] == [[name, "Active"] for name in NAMESPACES]
    assert re.fullmatch(r"kube-node-lease   Active   \d+\w+", lines[2])


@pytest.mark.parametrize("word", ["ns", "namespace", "namespaces", "Namespace", "namespaces.v1."])
def test_types_have_several_names(kube, word):
    assert kube("get", word.rstrip("."), "-o", "name").out.split() == [f"namespace/{name}" for name in NAMESPACES]


def test_several_types_have_a_table_each(kube):
    result = kube("get", "svc,cm")
    tables = result.out.strip().split("\n\n")
    assert [table.splitlines()[1].split()[0] for table in tables] == [
        "service/kubernetes",
        "configmap/kube-root-ca.crt",
    ]


def test_all_namespaces_have_a_column(kube):
    header, first, *_ = kube("get", "serviceaccounts", "-A").out.splitlines()
    assert header.split()[0] == "NAMESPACE"
    assert first.split()[:2] == ["default", "default"]


def test_options_stand_before_or_after_the_verb(kube):
    before = kube("-n", "kube-system", "get", "cm", "-o", "name").out
    assert before == kube("get", "cm", "-n", "kube-system", "-o", "name").out
    assert kube("get", "cm", "-n", "nowhere").err == "No resources found in nowhere namespace.\n"


def test_what_is_there_is_shown_though_something_is_missing(kube):
    result = kube("get", "ns", "default", "nope")
    assert result.code == 1
    assert result.out.splitlines()[1].startswith("default")
    assert result.err == 'Error from server (NotFound): namespaces "nope" not found\n'
    assert kube("get", "ns", "nope", "--ignore-not-found").code == 0


def test_names_of_groups_are_in_the_text(kube):
    assert kube("get", "deploy/x").err == 'Error from server (NotFound): deployments.apps "x" not found\n'


def test_unknown_types_and_formats(kube):
    assert kube("get", "foo").err == 'error: the server doesn\'t have a resource type "foo"\n'
    result = kube("get", "ns", "-o", "xml")
    assert result.code == 1
    assert 'unable to match a printer suitable for the output format "xml", allowed formats are: custom-columns,' in (
        result.err
    )


def test_one_name_gives_an_object_and_more_a_list(kube):
    one = json.loads(kube("get", "ns", "default", "-o", "json").out)
    assert (one["kind"], one["metadata"]["name"]) == ("Namespace", "default")
    assert "managedFields" not in one["metadata"]
    many = yamlio.load(kube("get", "ns/default", "ns/kube-public", "-o", "yaml").out)
    assert many["kind"] == "List"
    assert [item["kind"] for item in many["items"]] == ["Namespace", "Namespace"]


def test_output_is_byte_stable(kube):
    assert kube("get", "ns", "-o", "json").out == kube("get", "ns", "-o", "json").out


def test_managed_fields_on_request(kube, manifest):
    path = manifest("{apiVersion: v1, kind: ConfigMap, metadata: {name: managed}, data: {a: b}}")
    assert kube("apply", "-f", path).code == 0
    found = json.loads(kube("get", "cm", "managed", "-o", "json", "--show-managed-fields").out)
    assert [entry["manager"] for entry in found["metadata"]["managedFields"]] == ["sextant"]


@pytest.mark.parametrize(
    ("output", "text"),
    [
        ("jsonpath={.items[*].metadata.name}", "default kube-node-lease kube-public kube-system"),
        (
            "jsonpath={range .items[*]}{.metadata.name}={.status.phase};{end}",
            "".join(f"{n}=Active;" for n in NAMESPACES),
        ),
        ("jsonpath=.kind", "List"),
        ("custom-columns=N:.metadata.name,X:.spec.zz", "N                 X\n"),
    ],
)
def test_templates(kube, output, text):
    assert kube("get", "ns", "-o", output).out.startswith(text)


@pytest.mark.parametrize(
    "output", ["jsonpath", "jsonpath=", "jsonpath={.items[", "custom-columns=A", "custom-columns="]
)
def test_bad_templates(kube, output):
    result = kube("get", "ns", "-o", output)
    assert result.code == 1
    assert result.err.startswith("error: ")
    assert "-v shows where" not in result.err


def test_missing_columns_are_none(kube):
    rows = kube("get", "ns", "-o", "custom-columns=N:.metadata.name,X:.spec.zz", "--no-headers").out.splitlines()
    assert [row.split() for row in rows] == [[name, "<none>"] for name in NAMESPACES]


def test_selectors(kube):
    label = "kubernetes.io/metadata.name=default"
    assert kube("get", "ns", "-l", label, "-o", "name").out == "namespace/default\n"
    assert kube("get", "ns", "--field-selector", "metadata.name!=default", "-o", "name").out.split() == [
        f"namespace/{name}" for name in NAMESPACES[1:]
    ]
    assert kube("get", "ns", "-l", "a in").code == 1


def test_labels_as_columns(kube):
    header, first, *_ = kube("get", "ns", "--show-labels", "-L", "kubernetes.io/metadata.name").out.splitlines()
    assert header.split() == ["NAME", "STATUS", "AGE", "METADATA.NAME", "LABELS"]
    assert first.split()[3:] == ["default", "kubernetes.io/metadata.name=default"]


def test_sorting(kube):
    descending = kube("get", "ns", "--sort-by", "{.metadata.name}", "-o", "name").out.split()
    assert descending == sorted(descending)
    assert kube("get", "ns", "--sort-by", ".metadata.name").out.splitlines()[1].startswith("default")


@pytest.mark.parametrize(
    "ordered", [[None, "500Mi", "1.5Gi", "2Gi", "1Ti"], ["250m", "1", 2, "10"], ["", "web-2", "web-10"]]
)
def test_quantities_are_sorted_by_amount(ordered):
    key = sort_key(".size")
    backwards = ordered[::-1]
    assert sorted(backwards, key=lambda size: key({"size": size})) == ordered


@pytest.mark.parametrize("ordered", [[None, "", "500Mi", "1Ti"], ["1.2.3", "1.9", "1.10.1", "2.0"], [1, "25%", 30]])
def test_amounts_are_compared_only_between_quantities(ordered):
    key = sort_key(".size")
    backwards = ordered[::-1]
    assert sorted(backwards, key=lambda size: key({"size": size})) == ordered


def test_small_pages_make_the_same_table(kube):
    whole = [line.split()[:2] for line in kube("get", "clusterroles").out.splitlines()]
    assert [line.split()[:2] for line in kube("get", "clusterroles", "--chunk-size=7").out.splitlines()] == whole


def test_raw(kube):
    assert json.loads(kube("get", "--raw", "/version").out)["major"] == "1"
    assert "NotFound" in kube("get", "--raw", "/nope").err


@pytest.mark.parametrize(
    "words",
    [
        "get ns default -l a=b",
        "get ns/default --field-selector metadata.name=b",
        "describe ns default -l a=b",
        "wait ns default -l a=b --for=create",
    ],
)
def test_a_name_and_a_selector_exclude_each_other(kube, words):
    result = kube(*words.split())
    assert (result.code, result.err) == (1, "error: name cannot be provided when a selector is specified\n")


def test_a_watch_says_that_it_does_not_sort(kube):
    assert "warning: --sort-by has no effect" in kube("get", "ns", "-w", "--sort-by=.kind", "--as", "bob").err


def test_acting_as_somebody_else(kube):
    result = kube("get", "secrets", "--as", "bob")
    assert result.code == 1
    assert result.err.startswith('Error from server (Forbidden): secrets is forbidden: User "bob" cannot list')
    assert kube("get", "secrets", "--as", "bob", "--as-group", "system:masters").code == 0


def test_a_group_is_impersonated_only_with_a_user(kube, cluster, tmp_path):
    result = kube("get", "secrets", "--as-group", "viewers")
    assert (result.code, result.err) == (1, "error: --as-group needs --as\n")
    document = yamlio.load(cluster.kubeconfig.read_bytes())
    document["users"][0]["user"]["as"] = "bob"
    (path := tmp_path / "as-bob").write_text(yamlio.dump(document))
    assert "Forbidden" in kube("get", "secrets", "--kubeconfig", path).err
    assert kube("get", "secrets", "--kubeconfig", path, "--as-group", "system:masters").code == 0


def test_names_need_one_namespace(kube):
    assert "across all namespaces" in kube("get", "cm", "x", "-A").err


def test_category(kube):
    assert kube("get", "all", "-o", "name").out.split().count("service/kubernetes") == 1


def test_api_resources(kube):
    rows = [line.split() for line in kube("api-resources", "--api-group=apps", "--no-headers").out.splitlines()]
    assert ["deployments", "deploy", "apps/v1", "true", "Deployment"] in rows
    assert kube("api-resources", "--api-group=batch", "-o", "name").out.split() == ["cronjobs.batch", "jobs.batch"]


def test_versions(kube):
    client, server = kube("version").out.splitlines()
    assert client.startswith("Client Version: v")
    assert server.startswith("Server Version: v1.")
