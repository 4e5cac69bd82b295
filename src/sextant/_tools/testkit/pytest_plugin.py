"""The pytest plug-in: the ``cluster`` fixture gives each test a separate cluster.

Tests that do not use the fixture import none of Sextant's servers.
"""

import os
import sys
from collections.abc import Generator, Iterator
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from sextant._tools.testkit.environment import overriding_variables

if TYPE_CHECKING:
    from sextant._tools.testkit.background import BackgroundCluster

_CLUSTER = pytest.StashKey["BackgroundCluster"]()
_OFFICIAL_CLIENTS = ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "cluster(*manifests, **options): what Sextant's cluster fixture starts with")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the reconciles and events of a failed test's operators to its report."""
    report = yield
    if report.when == "call" and report.failed and (running := item.stash.get(_CLUSTER, None)):
        report.sections += [(f"Operator {operator.name}", operator.report()) for operator in running.operators]
    return report


@pytest.fixture
def cluster(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[BackgroundCluster]:
    """A fixture with a fresh Kubernetes control plane. KUBECONFIG points to it during the test."""
    markers = list(request.node.iter_markers("cluster"))[::-1]
    options = {name: value for marker in markers for name, value in marker.kwargs.items()}
    options.setdefault("kubernetes_version", os.environ.get("SEXTANT_KUBERNETES_VERSION", ""))
    for name in ("nodes", "pod_rules"):
        if isinstance(options.get(name), str | Path):
            options[name] = request.config.rootpath / options[name]
    manifests = [arg for marker in markers for arg in marker.args]
    with import_module("sextant._tools.testkit.background").BackgroundCluster(**options) as running:
        request.node.stash[_CLUSTER] = running
        _redirect_clients(monkeypatch, str(running.kubeconfig))
        running.apply(
            *(manifest if isinstance(manifest, dict) else request.config.rootpath / manifest for manifest in manifests)
        )
        yield running
        for operator in running.operators:
            operator.require_no_new_crash()


def _redirect_clients(monkeypatch: pytest.MonkeyPatch, kubeconfig: str) -> None:
    """Keep the defaults of clients from leading to the developer's own cluster.

    The official clients read ``KUBECONFIG`` only when they are imported, and keep the configuration last loaded.
    """
    monkeypatch.setenv("KUBECONFIG", kubeconfig)
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(Path(kubeconfig).with_name("sextant-data")))
    for name in overriding_variables(os.environ):
        monkeypatch.delenv(name)
    for package in _OFFICIAL_CLIENTS:
        if config := sys.modules.get(f"{package}.config"):
            client = import_module(f"{package}.client")
            for module in (config, config.kube_config):
                monkeypatch.setattr(module, "KUBE_CONFIG_DEFAULT_LOCATION", kubeconfig, raising=False)
            for holder in (client.Configuration, client.ApiClient):
                monkeypatch.setattr(holder, "_default", None, raising=False)
    if config := sys.modules.get("kubernetes.config"):
        config.load_kube_config(kubeconfig)
