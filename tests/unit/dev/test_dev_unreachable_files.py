"""A file that cannot be reached is not taken for a missing one."""

import errno
import os

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.preflight import require_protections
from sextant._cluster.wiring.controlplane import _edges
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.images.building.dockerignore import find_ignore_file
from sextant._shared.images.remote.hosts import hosts_of
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.apply.manifests import read_manifests
from sextant._tools.plan.schema_locations import UnavailableError, _read_file
from sextant._tools.project.compose_file.loading import find_compose_files, load_model
from sextant._tools.project.copy_back.declarations import may_be_declared_data
from sextant._tools.project.manifests.rendering import find_manifests
from sextant._tools.project.sources.boundary import Boundary


@pytest.fixture
def unreachable(tmp_path, monkeypatch):
    """A file in a folder that may be listed but not searched, also for root."""
    file, stat = tmp_path / "locked" / "a.json", os.stat
    file.parent.mkdir()
    file.write_text("{}")

    def refusing(path, **options):
        if os.path.dirname(str(path)) == str(file.parent):  # noqa: PTH120 - it may be a descriptor
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", refusing)
    return file


def test_only_what_is_not_there_is_missing(tmp_path, unreachable):
    (tmp_path / "file").touch()
    paths = [tmp_path, tmp_path / "file", tmp_path / "file/below", tmp_path / "absent"]
    assert [presence.exists(path) for path in paths] == [True, True, False, False]
    assert [presence.is_file(path) for path in paths] == [False, True, False, False]
    assert [presence.is_dir(path) for path in paths] == [True, False, False, False]
    with pytest.raises(PermissionError):
        presence.exists(unreachable)


def test_a_copy_of_manifests_does_not_leave_it_out(tmp_path, unreachable):
    with pytest.raises(PermissionError):
        Boundary(tmp_path).copy(unreachable.parent, tmp_path / "copy")


@pytest.mark.parametrize("name", [".env", "compose.override.yaml"])
def test_a_dangling_link_beside_a_compose_file_is_not_absent(tmp_path, name):
    (tmp_path / "compose.yaml").write_text("services: {a: {image: 'x:${TAG:-latest}'}}")
    (tmp_path / name).symlink_to("away")
    with pytest.raises(SextantError, match="is a link to away, which does not exist"):
        load_model(find_compose_files(tmp_path, {}), {})


def test_an_optional_env_file_does_not_count_as_absent(tmp_path, unreachable):
    (tmp_path / "compose.yaml").write_text(
        f"services: {{a: {{image: x, env_file: [{{path: {unreachable}, required: false}}]}}}}"
    )
    with pytest.raises(SextantError, match="Permission denied"):
        load_model([tmp_path / "compose.yaml"], {})


def test_a_schema_does_not_count_as_absent(unreachable):
    with pytest.raises(UnavailableError, match="Permission denied"):
        _read_file(unreachable)


def test_it_may_be_declared_data(unreachable):
    assert may_be_declared_data(unreachable)


def test_the_next_kubeconfig_does_not_take_its_place(tmp_path, unreachable):
    (other := tmp_path / "other").write_text("current-context: production")
    with pytest.raises(PermissionError):
        kubeconfig.load([unreachable, other])


def test_a_deployment_does_not_leave_it_out(tmp_path, unreachable):
    (tmp_path / "a.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    with pytest.raises(PermissionError):
        read_manifests([str(tmp_path)], recursive=True)
    with pytest.raises(PermissionError):
        find_manifests([unreachable.parent])


def test_a_pull_does_not_bypass_the_mirrors(unreachable):
    with pytest.raises(PermissionError):
        hosts_of("registry.example", [unreachable.parent], plain_http=False)


def test_a_build_does_not_skip_the_ignore_file(tmp_path, unreachable):
    with pytest.raises(PermissionError):
        find_ignore_file(tmp_path, unreachable)


@pytest.mark.parametrize("name", ["admission.yaml", "audit-policy.yaml", "authentication.yaml", "encryption.yaml"])
def test_a_cluster_does_not_start_without_a_linked_protection(tmp_path, name):
    require_protections(Layout(tmp_path))
    (tmp_path / name).symlink_to("unmounted/disk")
    with pytest.raises(SextantError, match=name):
        require_protections(Layout(tmp_path))


@pytest.mark.parametrize("name", ["admission.yaml", "audit-policy.yaml", "authentication.yaml"])
def test_a_control_plane_does_not_restart_without_a_linked_protection(tmp_path, name):
    (tmp_path / name).symlink_to("unmounted/disk")
    with pytest.raises(SextantError, match=name):
        _edges(Layout(tmp_path), None, None)
