"""In one project's folder, a command says so when its target belongs to another."""

import json

import pytest

pytestmark = pytest.mark.slow


def test_delete_and_logs_name_the_other_project(kube, manifest, tmp_path, monkeypatch):
    objects = []
    for name in ("shop", "blog"):
        (tmp_path / name / "src").mkdir(parents=True)
        record = {"name": f"sextant-dev.{name}", "labels": {"sextant.dev/record-of": name}}
        objects.append(
            {"kind": "ConfigMap", "metadata": record, "data": {"version": "1", "folder": str(tmp_path / name)}}
        )
        service = {"name": f"{name}-db", "labels": {"sextant.dev/project": name}}
        objects.append({"kind": "Service", "metadata": service, "spec": {"selector": {"a": "b"}, "clusterIP": "None"}})
    path = manifest("\n---\n".join(json.dumps({"apiVersion": "v1", **obj}) for obj in objects))
    assert kube("apply", "-f", path).code == 0
    warning = (
        f"warning: service/shop-db belongs to the project shop in {tmp_path / 'shop'}, not to this folder's blog\n"
    )
    monkeypatch.chdir(tmp_path / "blog/src")
    assert kube("logs", "service/shop-db").err.startswith(warning)
    assert kube("delete", "service", "shop-db", "--dry-run=client").err == warning
    assert kube("delete", "service", "blog-db", "--dry-run=client").err == ""
    monkeypatch.chdir(tmp_path)
    assert kube("delete", "-f", path).err == ""
