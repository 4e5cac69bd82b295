"""Kubeconfig: merging, contexts, files, refusals, writing."""

import base64
import os
import re

import pytest

from sextant._shared.foundation.platform.files import is_private
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.kubeconfig import Kubeconfig, KubeconfigError

FIRST = """
apiVersion: v1
kind: Config
current-context: one
clusters:
- name: c1
  cluster: {server: "https://first:6443", certificate-authority: ca.crt}
users:
- name: u1
  user: {client-certificate-data: Y2VydA==, client-key-data: a2V5}
contexts:
- name: one
  context: {cluster: c1, user: u1, namespace: team}
"""
SECOND = """
apiVersion: v1
kind: Config
current-context: two
clusters:
- name: c1
  cluster: {server: "https://loses:6443"}
- name: c2
  cluster: {server: "https://second:6443", insecure-skip-tls-verify: true}
users:
- name: u2
  user: {token: secret}
contexts:
- name: two
  context: {cluster: c2, user: u2}
- name: dangling
  context: {cluster: nowhere, user: u2}
"""


@pytest.fixture
def files(tmp_path):
    (tmp_path / "first").write_text(FIRST)
    (tmp_path / "second").write_text(SECOND)
    (tmp_path / "ca.crt").write_bytes(b"CA")
    return [tmp_path / "first", tmp_path / "absent", tmp_path / "second"]


def test_the_first_file_wins_and_relative_names_are_relative_to_the_file(files):
    config = kubeconfig.load(files).client_config()
    assert config.server == "https://first:6443"
    assert config.namespace == "team"
    assert (config.ca_data, config.cert_data, config.key_data) == (b"CA", b"cert", b"key")


def test_another_context(files):
    config = kubeconfig.load(files).client_config("two")
    assert (config.server, config.insecure, config.current_token()) == ("https://second:6443", True, "secret")
    assert config.namespace == "default"


def test_what_is_missing_is_named_with_what_there_is(files):
    config = kubeconfig.load(files)
    with pytest.raises(KubeconfigError, match=r'context "three" does not exist .*one.*two'):
        config.client_config("three")
    with pytest.raises(KubeconfigError, match=r'cluster "nowhere" does not exist'):
        config.client_config("dangling")
    with pytest.raises(KubeconfigError, match="no configuration has been provided"):
        Kubeconfig().client_config()


def test_plugins_are_refused_in_clear_words():
    config = Kubeconfig.from_document(
        {
            "clusters": [{"name": "c", "cluster": {"server": "https://x"}}],
            "users": [{"name": "u", "user": {"exec": {"command": "aws"}}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }
    )
    with pytest.raises(KubeconfigError, match="runs no program"):
        config.client_config()


def test_the_path_list_of_the_environment(tmp_path):
    assert kubeconfig.default_paths({"KUBECONFIG": f"/a{os.pathsep}{os.pathsep}/b"}) == [
        tmp_path.__class__("/a"),
        tmp_path.__class__("/b"),
    ]
    assert kubeconfig.default_paths({})[0].parts[-2:] == (".kube", "config")


def test_merging_into_a_file_keeps_the_others_and_replaces_its_own(files, tmp_path):
    target = tmp_path / "second"
    mine = Kubeconfig.from_document(
        {
            "clusters": [{"name": "c2", "cluster": {"server": "https://new:6443"}}],
            "users": [{"name": "me", "user": {"token": "t"}}],
            "contexts": [{"name": "mine", "context": {"cluster": "c2", "user": "me"}}],
            "current-context": "mine",
        }
    )
    kubeconfig.merge_into(target, mine)
    merged = kubeconfig.load_file(target)
    assert merged.current_context == "mine"
    assert merged.client_config().server == "https://new:6443"
    assert set(merged.contexts) == {"mine", "two", "dangling"}
    assert is_private(target)


def test_in_cluster(tmp_path):
    (tmp_path / "token").write_text("one\n")
    (tmp_path / "ca.crt").write_bytes(b"CA")
    (tmp_path / "namespace").write_text("ns")
    environ = {"KUBERNETES_SERVICE_HOST": "10.0.0.1", "KUBERNETES_SERVICE_PORT": "443"}
    config = kubeconfig.in_cluster(environ, tmp_path)
    assert (config.server, config.namespace, config.current_token()) == ("https://10.0.0.1:443", "ns", "one")
    (tmp_path / "token").write_text("two\n")
    assert config.current_token() == "two"
    with pytest.raises(KubeconfigError, match="not running in a pod"):
        kubeconfig.in_cluster({}, tmp_path)


def test_a_file_that_is_no_kubeconfig_is_named(tmp_path):
    (tmp_path / "x").write_text("a: [")
    with pytest.raises(KubeconfigError, match=re.escape(str(tmp_path / "x"))):
        kubeconfig.load_file(tmp_path / "x")


def test_basic_auth_and_impersonation_are_headers():
    document = {
        "clusters": [{"name": "c", "cluster": {"server": "https://x"}}],
        "users": [{"name": "u", "user": {"username": "a", "password": "b", "as": "jane", "as-groups": ["dev"]}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
    }
    config = Kubeconfig.from_document(document).client_config("x")
    assert config.headers() == (
        ("authorization", f"Basic {base64.b64encode(b'a:b').decode()}"),
        ("impersonate-user", "jane"),
        ("impersonate-group", "dev"),
    )


def test_impersonation_has_all_its_parts():
    user = {"as": "jane", "as-groups": ["dev"], "as-uid": "u-1", "as-user-extra": {"example.com/Scopes": ["a", "b"]}}
    config = Kubeconfig({"c": {"server": "https://s"}}, {"u": user}, {"x": {"cluster": "c", "user": "u"}}, "x")
    assert config.client_config().headers() == (
        ("impersonate-user", "jane"),
        ("impersonate-group", "dev"),
        ("impersonate-uid", "u-1"),
        ("impersonate-extra-example.com%2fscopes", "a"),
        ("impersonate-extra-example.com%2fscopes", "b"),
    )


def test_a_token_file_wins_over_an_inline_token(tmp_path):
    # client-go: "the last successfully read value takes precedence over BearerToken"
    file = tmp_path / "token"
    user = {"token": "inline", "tokenFile": str(file)}
    config = Kubeconfig({"c": {"server": "https://s"}}, {"u": user}, {"x": {"cluster": "c", "user": "u"}}, "x")
    assert config.client_config().current_token() == "inline"
    file.write_text("rotated\n")
    assert config.client_config().current_token() == "rotated"


def test_merging_keeps_what_belongs_to_other_programs(tmp_path):
    path = tmp_path / "config"
    extension = {"name": "example.com/tool", "extension": {"last": "x"}}
    document = "apiVersion: v1\nkind: Config\npreferences: {colors: true}\nextensions:\n"
    path.write_text(document + '- {name: example.com/tool, extension: {last: "x"}}\n')
    kubeconfig.merge_into(path, kubeconfig.single_user("https://s", "u", b"a", b"b", b"c"))
    written = kubeconfig.load_file(path)
    assert (written.preferences, written.extensions) == ({"colors": True}, [extension])
    assert written.current_context == "sextant"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_a_windows_shell_with_an_empty_plug_in(tmp_path, encoding):
    text = "clusters: [{name: c, cluster: {server: s}}]\r\nusers: [{name: u, user: {token: t, exec: null}}]"
    (tmp_path / "config").write_text(text, encoding)
    assert kubeconfig.load_file(tmp_path / "config").client_config(cluster="c", user="u").token == "t"


@pytest.mark.parametrize("users", ["{name: u}", "[u]", "[{name: u, user: me}]"])
def test_a_malformed_section_is_named(tmp_path, users):
    (tmp_path / "config").write_text(f"users: {users}")
    with pytest.raises(KubeconfigError, match="users: want a list"):
        kubeconfig.load_file(tmp_path / "config")


def test_merging_writes_through_a_symbolic_link(tmp_path):
    (tmp_path / "real").write_text(FIRST)
    (tmp_path / "link").symlink_to("real")
    kubeconfig.merge_into(tmp_path / "link", Kubeconfig(current_context="new"))
    assert kubeconfig.load_file(tmp_path / "real").current_context == "new"
