"""What ``why`` finds odd in a pod's variables and storage."""

import pytest

from sextant._cluster.addons.instrumentation.distributions import NODEJS
from sextant._cluster.addons.instrumentation.injection import instrument
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.suspicions import _odd_variables, unsaved_data


def test_only_the_users_own_references_are_suspected():
    container = {"name": "web", "env": [{"name": "URL", "value": "http://$(HOST)/"}]}
    pod = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"containers": [container]}}
    assert not instrument(pod, container, NODEJS)
    assert any("$(NODE_OPTIONS)" in variable.get("value", "") for variable in container["env"])
    assert [hint.text.split()[0] for hint in _odd_variables(pod)] == ["$(HOST)"]


@pytest.mark.parametrize(
    ("image", "path", "unsaved"),
    [
        ("bitnami/mysql:8.4", "/bitnami/mysql", ""),
        ("docker.io/bitnamilegacy/mariadb", "/bitnami/mariadb/data", ""),
        ("bitnami/mysql", "/var/lib/mysql", "/bitnami/mysql"),
        ("mysql", "/var/lib/mysql", ""),
        ("mysql", "/data", "/var/lib/mysql"),
    ],
)
def test_a_database_is_expected_to_keep_its_data_where_its_image_does(image, path, unsaved):
    container = {"name": "db", "image": image, "volumeMounts": [{"name": "data", "mountPath": path}]}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {
            "containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}],
        },
        "status": {"containerStatuses": [{"name": "db", "restartCount": 1}]},
    }
    notes = list(unsaved_data(Snapshot(now=0, objects={}), pod))
    assert [word for note in notes for word in note.split() if word.startswith("/")] == unsaved.split()
