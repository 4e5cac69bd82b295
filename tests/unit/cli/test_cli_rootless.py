"""What an ordinary user's node needs, and what is said where it is missing."""

import os
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.rootless import node, support
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.linux.privileges import is_in_user_namespace


@pytest.fixture
def tables(tmp_path, monkeypatch):
    """Other users' ranges in /etc/subuid and /etc/subgid."""
    monkeypatch.setattr(support, "TABLES", tmp_path)
    find_program = support.find_program
    monkeypatch.setattr(support, "find_program", lambda name: "" if name == "getsubids" else find_program(name))
    (tmp_path / "subuid").write_text("a:100000:65536\nb:165536:65536\n")
    (tmp_path / "subgid").write_text("a:100000:65536\n\n")
    return tmp_path


def test_ids_may_come_from_the_name_service_and_a_comment_is_no_range(tables, monkeypatch):
    (tables / "subuid").write_text(f"# name:first:size\n#{support.user_name()}:1:9\n")
    (tables / "getsubids").write_text(
        '#!/bin/sh\n[ "$1" = -g ] && echo "0: a 300000 70000" || echo "0: a 200000 65536"\n'
    )
    (tables / "getsubids").chmod(0o755)
    monkeypatch.setattr(support, "find_program", lambda name: str(tables / name))
    assert [support.id_range(kind) for kind in ("subuid", "subgid")] == [(200000, 65536), (300000, 70000)]


def test_missing_ids_come_with_the_command_that_gives_free_ones(tables):
    assert support.id_range("subuid") == (0, 0)
    remedies = [one.remedy for one in support.missing() if "/etc/subuid" in one.what]
    ids = "231072-296607"
    assert remedies == [f"usermod --add-subuids {ids} --add-subgids {ids} {support.user_name()}"]


def test_a_range_counts_by_name_and_by_number_and_the_largest_is_taken(tables):
    for kind in ("subuid", "subgid"):
        with (tables / kind).open("a") as table:
            table.write(f"{support.user_name()}:300000:1000\n{os.getuid()}:400000:65536\n")
    assert support.id_range("subuid") == support.id_range("subgid") == (400000, 65536)
    assert support.has_ids()


@pytest.mark.skipif(not support.can_make_namespaces(), reason="user namespaces are switched off")
def test_a_user_namespace_is_noticed():
    question = "from sextant._shared.foundation.linux.privileges import is_in_user_namespace as ask; print(ask())"
    command = ["unshare", "--user", "--map-root-user", sys.executable, "-c", question]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "True\n"


def test_ids_that_are_all_mapped_are_no_user_namespace(tmp_path):
    (tmp_path / "uid_map").write_text("         0          0 4294967295\n")
    assert not is_in_user_namespace(tmp_path / "uid_map")
    assert not is_in_user_namespace(tmp_path / "missing")


def test_the_listeners_use_the_kubeconfig_of_the_node(cli, tmp_path, monkeypatch):
    def listeners(layout, settings, api, keeper, sockets):
        raise SextantError(f"listening to {api.server}")

    save_settings(Layout(tmp_path).create(), ClusterSettings())
    (tmp_path / "other").write_text(
        "{current-context: c, contexts: [{name: c, context: {cluster: c}}],"
        " clusters: [{name: c, cluster: {server: 'https://other.invalid'}}]}"
    )
    monkeypatch.setattr("sextant._tools.cli.commands.run.os", SimpleNamespace(geteuid=lambda: 1000))
    monkeypatch.setattr(node, "ensure_keeper", lambda layout: 0)
    monkeypatch.setattr(node, "sockets_inside", lambda keeper: Mock())
    monkeypatch.setattr(node, "_listeners", listeners)
    result = cli("run", "node", "--data-dir", tmp_path, "--kubeconfig", tmp_path / "other")
    assert result.err == "error: listening to https://other.invalid\n"
