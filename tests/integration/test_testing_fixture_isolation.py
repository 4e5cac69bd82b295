"""Under the ``cluster`` fixture, a client's defaults do not lead to the developer's own cluster."""

import os

import kubernetes
import pytest

from sextant._cluster.layout import default_data_dir
from sextant._shared.kube.client import kubeconfig

OWN_SERVER = "https://own.invalid"


@pytest.fixture
def own_cluster(tmp_path, monkeypatch):
    """The state after a module has imported the official client and loaded the developer's kubeconfig."""
    path = tmp_path / "config"
    kubeconfig.write(path, kubeconfig.single_user(OWN_SERVER, "developer", b"ca", b"certificate", b"key"))
    monkeypatch.setattr(kubernetes.config.kube_config, "KUBE_CONFIG_DEFAULT_LOCATION", str(path))
    monkeypatch.setattr(kubernetes.client.Configuration, "_default", None)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "own.invalid")
    monkeypatch.setenv("HELM_KUBEAPISERVER", OWN_SERVER)
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", OWN_SERVER)
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path))
    kubernetes.config.load_kube_config()


@pytest.mark.ci
@pytest.mark.cluster(controllers=(), scheduler=False)
def test_defaults_lead_to_the_tests_cluster(own_cluster, cluster):
    server = kubeconfig.load_file(cluster.kubeconfig).client_config().server
    assert kubernetes.client.Configuration.get_default_copy().host == server
    for load in (kubernetes.config.load_kube_config, kubernetes.config.load_config):
        load()
        assert kubernetes.client.Configuration.get_default_copy().host == server
    assert not {"KUBERNETES_SERVICE_HOST", "HELM_KUBEAPISERVER", "ETCDCTL_ENDPOINTS"} & os.environ.keys()
    assert default_data_dir().parent == cluster.kubeconfig.parent
