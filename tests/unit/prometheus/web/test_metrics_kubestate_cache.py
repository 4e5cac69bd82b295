"""The kube-state exporter renders each version of an object once."""

from unittest.mock import Mock

from sextant._shared.kube.client.resources import NAMESPACES, PERSISTENTVOLUMECLAIMS
from sextant._systems.prometheus.kubestate import exporter


def namespace(name, phase="Active"):
    return {"metadata": {"name": name}, "status": {"phase": phase}}


def test_only_new_versions_are_rendered_and_deleted_objects_are_forgotten(monkeypatch):
    points = Mock(wraps=exporter.KINDS[NAMESPACES])
    monkeypatch.setitem(exporter.KINDS, NAMESPACES, points)
    renderer, kept, old, new = exporter._Renderer(), namespace("a"), namespace("b"), namespace("b", "Terminating")
    pages = set()
    for objects, renderings in (([kept, old], 2), ([kept, old], 0), ([kept, new], 1), ([kept], 0), ([kept, new], 1)):
        pages.add(expected := exporter.exposition({NAMESPACES: objects}))
        points.reset_mock()
        assert renderer.render({NAMESPACES: objects}) == expected
        assert points.call_count == renderings
    assert len(pages) == 3


def test_a_claim_is_rendered_with_the_class_of_its_annotation():
    metadata = {"namespace": "a", "name": "c", "annotations": {"volume.beta.kubernetes.io/storage-class": "fast"}}
    claim = {"metadata": metadata, "spec": {"storageClassName": "slow"}}
    assert 'storageclass="fast"' in str(exporter.exposition({PERSISTENTVOLUMECLAIMS: [claim]}))
