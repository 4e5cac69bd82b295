import io
import os
import sys
import textwrap
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest
import yaml

from sextant._tools.cli.kubectl import wait
from sextant._tools.cli.kubectl.delete import DeletionRequest

pytestmark = pytest.mark.slow

CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {greeting: %s}}\n"


def test_created_unchanged_configured(kube, manifest):
    path = manifest(CONFIG_MAP % ("words", "Hello"))
    assert kube("apply", "-f", path).out == "configmap/words created\n"
    assert kube("apply", "-f", path).out == "configmap/words unchanged\n"
    path = manifest(CONFIG_MAP % ("words", "Servus"))
    assert kube("apply", "-f", path, "--dry-run=server").out == "configmap/words configured (server dry run)\n"
    assert kube("apply", "-f", path, "--dry-run=client").out == "configmap/words configured (dry run)\n"
    assert kube("get", "cm", "words", "-o", "jsonpath={.data.greeting}").out == "Hello"
    assert kube("apply", "-f", path).out == "configmap/words configured\n"
    assert kube("apply", "-f", path, "-o", "jsonpath={.data.greeting}").out == "Servus"


def test_apply_prints_a_yaml_document_for_each_object(kube, manifest):
    path = manifest(CONFIG_MAP % ("first", "Hello") + "---\n" + CONFIG_MAP % ("second", "Servus"))
    printed = yaml.safe_load_all(kube("apply", "-f", path, "-o", "yaml").out)
    assert [document["metadata"]["name"] for document in printed] == ["first", "second"]


def test_an_unchanged_file_is_no_conflict_with_whoever_applied_it_first(kube, manifest):
    """The server adds a default to fieldRef, which is atomic."""
    pod = """
    apiVersion: v1
    kind: PodTemplate
    metadata: {name: shared}
    template:
      spec: {containers: [{name: a, image: "%s", env: [{name: N1, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]}]}
    """
    assert kube("apply", "-f", manifest(pod % "a:1"), "--field-manager=other").code == 0
    assert kube("apply", "-f", manifest(pod % "a:1")).out == "podtemplate/shared unchanged\n"
    assert 'with "other"' in kube("apply", "-f", manifest(pod % "a:2")).err


def test_dry_run_creates_nothing(kube, manifest):
    path = manifest(CONFIG_MAP % ("dry", "x"))
    assert kube("apply", "-f", path, "--dry-run=server").out == "configmap/dry created (server dry run)\n"
    assert kube("get", "cm", "dry").code == 1


def test_standard_input_lists_and_empty_documents(kube, monkeypatch):
    items = "".join(f"- {CONFIG_MAP % (name, name)}" for name in ("one", "two"))
    text = f"---\n# nothing\n---\napiVersion: v1\nkind: List\nitems:\n{items}"
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    assert kube("apply", "-f", "-").out == "configmap/one created\nconfigmap/two created\n"


def test_folders(kube, tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "a.yaml").write_text(CONFIG_MAP % ("folder-a", "x"))
    (tmp_path / "b.json").write_text('{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"folder-b"}}')
    (tmp_path / "notes.txt").write_text("not a manifest")
    (tmp_path / "in" / "c.yml").write_text(CONFIG_MAP % ("folder-c", "x"))
    assert kube("apply", "-f", str(tmp_path)).out.split()[::2] == ["configmap/folder-a", "configmap/folder-b"]
    assert kube("apply", "-R", "-f", str(tmp_path)).out.count("created") == 1


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("{kind: ConfigMap, metadata: {name: x}}", "apiVersion not set"),
        ("{apiVersion: v1, metadata: {name: x}}", "kind not set"),
        ("{apiVersion: v1, kind: ConfigMap}", "metadata.name is required"),
        ("[1]", "an object is expected, not list"),
        ("a: 1\na: 2\n", 'key "a" already set'),
        ("", "no objects passed to apply"),
    ],
)
def test_what_is_no_manifest(kube, manifest, text, error):
    result = kube("apply", "-f", manifest(text))
    assert result.code == 1
    assert result.err.startswith("error: ")
    assert error in result.err


def test_missing_file(kube):
    assert kube("apply", "-f", "/nope").err == 'error: the path "/nope" does not exist\n'


def test_unknown_kind(kube, manifest):
    result = kube("apply", "-f", manifest("{apiVersion: x.example/v1, kind: Thing, metadata: {name: a}}"))
    assert result.code == 1
    assert 'no matches for kind "Thing" in version "x.example/v1"\nensure CRDs are installed first' in result.err


def test_unknown_fields(kube, manifest):
    path = manifest("{apiVersion: v1, kind: ConfigMap, metadata: {name: odd}, dota: {a: b}}")
    result = kube("apply", "-f", path)
    assert result.code == 1
    assert 'unknown field "dota"' in result.err
    result = kube("apply", "-f", path, "--validate=warn")
    assert (result.code, result.err) == (0, 'Warning: unknown field "dota"\n')


def test_an_unknown_field_in_a_keyed_list_is_named_by_position(kube, manifest):
    ports = "[{name: a, port: 53, protocol: UDP}, {name: b, port: 53, odd: 1}]"
    path = manifest(f"{{apiVersion: v1, kind: Service, metadata: {{name: odd}}, spec: {{ports: {ports}}}}}")
    result = kube("apply", "-f", path, "--validate=warn", "--dry-run=server")
    assert (result.code, result.err) == (0, 'Warning: unknown field "spec.ports[1].odd"\n')


def test_invalid_objects_in_kubectls_form(kube, manifest):
    text = "{apiVersion: v1, kind: Service, metadata: {name: bad}, spec: {ports: [{port: 0}]}}"
    result = kube("apply", "-f", manifest(text))
    assert result.code == 1
    assert result.err.startswith('The Service "bad" is invalid: spec.ports[0].port: Invalid value: 0:')


def test_one_refusal_does_not_stop_the_others(kube, manifest):
    path = manifest(f"{CONFIG_MAP % ('Not-A-Name', 'x')}---\n{CONFIG_MAP % ('after', 'x')}")
    result = kube("apply", "-f", path)
    assert result.code == 1
    assert result.out == "configmap/after created\n"


def test_fields_of_other_managers(kube, manifest):
    path = manifest(CONFIG_MAP % ("shared", "mine"))
    assert kube("apply", "-f", path, "--field-manager=first").code == 0
    path = manifest(CONFIG_MAP % ("shared", "yours"))
    result = kube("apply", "-f", path)
    assert result.code == 1
    assert 'conflict with "first": .data.greeting' in result.err
    assert "--force-conflicts" in result.err
    assert kube("apply", "-f", path, "--force-conflicts").out == "configmap/shared configured\n"


def test_namespaces_of_files_and_flags(kube, manifest):
    path = manifest("{apiVersion: v1, kind: ConfigMap, metadata: {name: placed, namespace: kube-public}}")
    assert "does not match the namespace" in kube("apply", "-f", path, "-n", "default").err
    assert kube("apply", "-f", path).code == 0
    assert kube("get", "cm", "placed", "-n", "kube-public").code == 0


def test_a_definition_and_its_objects_in_one_file(kube, manifest):
    text = textwrap.dedent("""
        apiVersion: apiextensions.k8s.io/v1
        kind: CustomResourceDefinition
        metadata: {name: widgets.test.example}
        spec:
          group: test.example
          scope: Namespaced
          names: {plural: widgets, singular: widget, kind: Widget, shortNames: [wdg]}
          versions:
          - name: v1
            served: true
            storage: true
            schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer}}}}}}
        ---
        {apiVersion: test.example/v1, kind: Widget, metadata: {name: w}, spec: {size: 3}}
        """)  # noqa: E501
    assert kube("apply", "-f", manifest(text)).out.splitlines()[1] == "widget.test.example/w created"
    assert kube("get", "wdg", "-o", "jsonpath={.items[0].spec.size}").out == "3"
    assert "  Size:  3\n" in kube("describe", "widget", "w").out


def test_delete_by_name_type_and_file(kube, manifest):
    path = manifest(CONFIG_MAP % ("gone", "x"))
    kube("apply", "-f", path)
    assert kube("delete", "cm", "gone").out == 'configmap "gone" deleted from default namespace\n'
    result = kube("delete", "-f", path)
    assert (result.code, result.err) == (1, 'Error from server (NotFound): configmaps "gone" not found\n')
    assert kube("delete", "-f", path, "--ignore-not-found").code == 0


def test_delete_by_selector(kube, manifest):
    for name in ("sel-a", "sel-b"):
        kube(
            "apply",
            "-f",
            manifest(f"{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, labels: {{t: sel}}}}}}"),
        )
    assert kube("delete", "cm", "-l", "t=sel", "--dry-run=server").out.count("(server dry run)") == 2
    assert kube("delete", "cm", "-l", "t=sel", "-o", "name").out == "configmap/sel-a\nconfigmap/sel-b\n"
    assert kube("delete", "cm", "-l", "t=sel").err == "No resources found\n"


def test_delete_takes_from_a_file_only_what_the_labels_select(kube, manifest):
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: part-%s, labels: {part: %s}}}\n"
    path = manifest("---\n".join([text % ("a", "a"), text % ("b", "b"), CONFIG_MAP % ("part-c", "x")]))
    kube("apply", "-f", path)
    assert "may not specify resource arguments" in kube("delete", "-f", path, "cm", "part-a").err
    assert kube("delete", "-f", path, "-l", "part in").err.startswith("error: invalid label selector")
    assert "has no effect" in kube("delete", "-f", path, "--field-selector", "a=b", "--dry-run=client").err
    assert kube("delete", "-f", path, "-l", "part=z").err == "No resources found\n"
    assert kube("delete", "-f", path, "-l", "part=a", "-o", "name").out == "configmap/part-a\n"
    assert kube("get", "cm", "part-b", "part-c").code == 0


@pytest.mark.parametrize(
    ("flags", "seconds"),
    [
        ({}, None),
        ({"grace_period": 0}, 1),
        ({"grace_period": 0, "force": True}, 0),
        ({"force": True}, 0),
        ({"now": True, "force": True}, 1),
        ({"grace_period": 5, "force": True}, 5),
    ],
)
def test_only_force_deletes_without_a_grace_period(flags, seconds):
    assert DeletionRequest(**flags).grace_seconds == seconds


def test_delete_wants_to_know_what(kube):
    assert kube("delete", "cm").err == "error: resource(s) were provided, but no name was specified\n"
    assert "name cannot be provided" in kube("delete", "cm", "x", "--all").err
    assert kube("delete").code == 1


def test_waiting_ends_with_the_timeout(kube, manifest):
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: held, finalizers: [test.example/hold]}}"
    kube("apply", "-f", manifest(text))
    result = kube("delete", "cm", "held", "--timeout=300ms")
    assert result.code == 1
    assert result.err == "error: timed out waiting for the condition on configmap/held\n"
    assert kube("delete", "cm", "held", "--wait=false").code == 0


def test_deleting_a_pod_waits_for_the_node(kube, manifest):
    text = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: x}]}}"
    assert kube("apply", "-f", manifest(text)).code == 0
    assert kube("delete", "pod/p", "--now").out == 'pod "p" deleted from default namespace\n'
    assert kube("get", "pod", "p").code == 1


def test_waiting_for_a_condition(kube, manifest):
    text = "{apiVersion: v1, kind: Pod, metadata: {name: q}, spec: {containers: [{name: c, image: x}]}}"
    assert kube("apply", "-f", manifest(text)).code == 0
    assert kube("wait", "--for=condition=Ready", "pod/q").out == "pod/q condition met\n"
    assert kube("wait", "--for=jsonpath={.status.phase}=Running", "pods", "--all").out.count("condition met") >= 1
    result = kube("wait", "--for=condition=Ready=False", "pod/q", "--timeout=200ms")
    assert (result.code, result.err) == (1, "error: timed out waiting for the condition on pods/q\n")
    assert kube("delete", "pod/q", "--now", "--wait=false").code == 0
    assert kube("wait", "--for=delete", "pod/q").out == "pod/q condition met\n"


@pytest.mark.parametrize("chosen", [("one", "two"), ("-l", "comes=again")])
def test_an_object_that_was_recreated_counts_as_deleted(kube, manifest, monkeypatch, chosen):
    text = "---\n".join(CONFIG_MAP % (f"{name}, labels: {{comes: again}}", "Hello") for name in ("one", "two"))
    assert kube("apply", "-f", manifest(text)).code == 0
    assert kube("wait", "--for=delete", "cm", *chosen, "--timeout=0s").code == 1
    look, looks = wait._look, []

    async def recreating_both_at_the_third_look(session, target, namespace, *rest):
        looks.append(rest)
        for name in ("one", "two") if len(looks) == 3 else ():
            await session.client.delete(target.type, name, namespace)
            await session.client.create(target.type, {"metadata": {"name": name, "namespace": namespace}})
        return await look(session, target, namespace, *rest)

    monkeypatch.setattr(wait, "_look", recreating_both_at_the_third_look)
    result = kube("wait", "--for=delete", "cm", *chosen, "--timeout=60s")
    assert result.out == "configmap/one condition met\nconfigmap/two condition met\n"
    assert kube("delete", "cm", "one", "two").code == 0


def test_waiting_for_what_is_not_there(kube):
    assert "not found" in kube("wait", "--for=condition=Ready", "pod/nope").err
    assert kube("wait", "--for=create", "pod/nope", "--timeout=100ms").code == 1
    assert kube("wait", "--for=condition=Ready", "pods", "-l", "no=body").err == "error: no matching resources found\n"
    result = kube("wait", "--for=create", "pods", "-l", "no=body", "--timeout=100ms")
    assert (result.code, result.err) == (1, "error: timed out waiting for the condition\n")


def test_waiting_for_a_selector_to_match(kube, manifest, monkeypatch):
    assert kube("apply", "-f", manifest(CONFIG_MAP % ("late, labels: {comes: late}", "Hello"))).code == 0
    named, misses = wait._named, [[], []]

    async def at_the_third_look(*arguments):
        return misses.pop() if misses else await named(*arguments)

    monkeypatch.setattr(wait, "_named", at_the_third_look)
    assert kube("wait", "--for=create", "configmaps", "-l", "comes=late").out == "configmap/late condition met\n"


@pytest.mark.parametrize("wish", ["ready", "condition", "condition=", "jsonpath", "jsonpath={.a", "jsonpath=.a"])
def test_what_cannot_be_waited_for(kube, wish):
    assert kube("wait", f"--for={wish}", "pod/x").code == 2


def test_json_has_escapes_that_yaml_does_not_know(kube, manifest):
    text = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "smile"}, "data": {"a": "\\ud83d\\ude00"}}'
    assert kube("apply", "-f", manifest(text)).out == "configmap/smile created\n"
    assert kube("get", "cm", "smile", "-o", "jsonpath={.data.a}").out == "😀"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_stream_of_json_objects(kube, tmp_path, encoding):
    one = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"json"},"data":{"a":"\\ud83d\\ude00"}}\r\n'
    (tmp_path / "x.json").write_bytes((one * 2).encode(encoding))
    assert kube("apply", "-f", tmp_path / "x.json", "--dry-run=client", "-o", "jsonpath={.data.a}").out == "😀😀"


def test_a_pipe_is_a_file(kube):
    reader, writer = os.pipe()
    os.write(writer, (CONFIG_MAP % ("piped", "x")).encode())
    os.close(writer)
    result = kube("apply", "-f", f"/dev/fd/{reader}", "--dry-run=client")
    os.close(reader)
    assert result.out == "configmap/piped created (dry run)\n"


def test_manifests_at_a_url(kube, tmp_path, monkeypatch):
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    (tmp_path / "x.yaml").write_text(CONFIG_MAP % ("fetched", "x"))
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=str(tmp_path))) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        try:
            assert kube("apply", "-f", f"{url}/x.yaml").out == "configmap/fetched created\n"
            assert kube("delete", "-f", f"{url}/x.yaml", "-o", "name").out == "configmap/fetched\n"
            assert f"error: {url}/y.yaml answered with status 404" in kube("apply", "-f", f"{url}/y.yaml").err
        finally:
            server.shutdown()


def test_flags_as_kubectl_spells_them(kube, manifest):
    path = manifest("{apiVersion: v1, kind: ConfigMap, metadata: {name: spelled}}")
    flags = ["-n=kube-public", "-o=jsonpath={.metadata.namespace}", "--validate=false", "--dry-run=server"]
    assert kube("apply", f"-f={path}", *flags).out == "kube-public"


def test_printed_crds_can_be_applied(kube, manifest):
    applied = kube("apply", "-f", manifest(kube("crds", "metrics").out), "--dry-run=server")
    assert (applied.code, applied.err) == (0, "")
