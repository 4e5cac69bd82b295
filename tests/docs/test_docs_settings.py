"""Every flag and key that a drop-in server accepts is read by its code, or listed with a reason for having no effect.

"Read" is judged from the source: the name occurs as an attribute or a string in the server's own code. That finds a
setting that was declared and forgotten. What each one does is left to the systems' tests.
"""

import re
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path

import msgspec
import pytest

from scripts.manual import settings_reference as reference
from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.fields import Settings, declared
from sextant._systems.collector.catalog import SECTIONS, Catalog
from sextant._systems.collector.component import Config
from sextant._systems.collector.config import ServiceConfig
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.receivers.otlp.config import GRPCProtocol
from sextant._systems.collector.without_effect import KEYS, ignored_keys, part_of
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.configfile import configured
from sextant._systems.kubernetes.controllers.program import flags as controllers
from sextant._systems.kubernetes.node import kubeletconfig
from sextant._systems.kubernetes.scheduler.config import file as scheduler_file
from sextant._systems.kubernetes.scheduler.program import flags as scheduler
from sextant._systems.mesh import program as istiod
from sextant._systems.mesh.model.settings import MeshSettings, read_settings
from sextant._systems.prometheus.config import document, sections, web
from sextant._systems.prometheus.flags import FLAGS
from sextant._tools.cli import etcd_flags
from sextant._tools.cli.kubeapiserver import flags as apiserver

SOURCE = Path(__file__).parents[2] / "src/sextant"
COLLECTOR = "_systems/collector"


@cache
def source(*places):
    paths = [SOURCE / place for place in places]
    return "".join(file.read_text() for path in paths for file in (path.rglob("*.py") if path.is_dir() else [path]))


@cache
def mentions(*places):
    """Count the attributes, as in ``config.timeout``, and the strings, as in ``"data-dir"``, of files or folders."""
    text = source(*places)
    return Counter(re.findall(r"\.(\w+)", text) + re.findall(r'"([\w.-]+)"', text))


def composed(*places):
    """Return the names that a string such as ``f"audit-log-{name}"`` makes of the other strings."""
    templates = re.findall(r'f"([\w.-]*)\{\w+\}([\w.-]*)"', source(*places))
    return {before + word + after for before, after in templates if before or after for word in mentions(*places)}


def descendants(base):
    found = {one for child in base.__subclasses__() for one in (child, *descendants(child))}
    return {one for one in found if one.__module__.startswith("sextant.")}


def unread_keys(struct, *places):
    own = [field for field in msgspec.structs.fields(struct) if not hasattr(struct.__base__, field.name)]
    return {field.encode_name for field in own if field.name not in mentions(*places)}


def test_etcd():
    assert mentions("_tools/cli/etcd_flags.py", "_tools/cli/originals.py").keys() >= etcd_flags._APPLIED
    tables = (etcd_flags._APPLIED, etcd_flags._MEANINGLESS, etcd_flags._REPLACED, etcd_flags._REFUSED)
    assert sum(map(len, tables)) == len(etcd_flags.KNOWN)
    for name in etcd_flags._REFUSED:
        with pytest.raises(ConfigError, match="cannot be done"):
            etcd_flags.read([f"--{name}=true"], {})


def test_kube_apiserver():
    assert (
        apiserver.OBEYED.keys() - mentions("_tools/cli/kubeapiserver").keys() - composed("_tools/cli/kubeapiserver")
        == set()
    )
    assert apiserver.WITHOUT_EFFECT.keys() == reference.REASONS.keys()


@pytest.mark.parametrize(
    ("program", "folder"),
    [(controllers, "_systems/kubernetes/controllers/program"), (scheduler, "_systems/kubernetes/scheduler")],
)
def test_flags_of_the_controller_manager_and_the_scheduler(program, folder):
    read = mentions(folder, "_systems/kubernetes/extension/flags.py")
    unread = {name.replace("_", "-") for name in vars(program._parser().parse_args([])) if name not in read}
    assert unread - reference.COMPONENT_FLAGS.keys() <= {"resource-lock"}, "it has one valid value"


def test_the_schedulers_configuration():
    structs = [one for one in descendants(scheduler_file.Section) if one.__module__ == scheduler_file.__name__]
    structs.remove(scheduler_file.ExtenderTLS)  # passed on whole
    unread = {key for struct in structs for key in unread_keys(struct, "_systems/kubernetes/scheduler")}
    assert unread - reference.SCHEDULER_KEYS.keys() == {"resourceLock"}, "it has one valid value"


def test_kubelet(tmp_path):
    assert not unread_keys(kubeletconfig._Document, "_systems/kubernetes/node/kubeletconfig.py")
    (tmp_path / "kubelet.yaml").write_text("other: 1")
    with pytest.raises(ConfigError, match="not supported: other"):
        kubeletconfig.read_kubelet_configuration(tmp_path / "kubelet.yaml")


def test_containerd(tmp_path, caplog):
    base = RuntimeConfig(tmp_path, tmp_path)
    configured(base, {"other": 1, "plugins": {"io.containerd.grpc.v1.cri": {"cni": {"another": 2}}}})
    assert caplog.messages == ["these settings are without effect: other (unknown key), cri.cni.another (unknown key)"]
    for key in reference.CONTAINERD_REFUSED:
        with pytest.raises(ConfigError, match=key):
            configured(base, {"plugins": {"io.containerd.grpc.v1.cri": {key: True}}})


def test_containerd_says_why_a_key_has_no_effect(tmp_path, caplog):
    for key, reason in reference.CONTAINERD_KEYS.items():
        table = "" if key.startswith("grpc.") else '[plugins."io.containerd.grpc.v1.cri"]\n'
        line = key.replace("runtimes.*", "containerd.runtimes.runc")
        configured(RuntimeConfig(tmp_path, tmp_path), tomllib.loads(f"{table}{line} = 1"))
        assert caplog.messages[-1].endswith(f"{key.replace('*', 'runc')} ({reason})")


def test_prometheus():
    read = mentions("_systems/prometheus", "_shared/promlib")
    only_declared = {flag.name for flag in FLAGS if flag.has_effect and read[flag.name] < 2}
    assert only_declared - composed("_systems/prometheus/server.py", "_systems/prometheus/config_loader.py") == set()
    assert not [flag.name for flag in FLAGS if not flag.has_effect and read[flag.name] > 1]
    assert {document.Config, web.WebConfig} < descendants(Settings)
    whole = {
        one.__name__
        for one in (sections.Tracing, sections.AzureAD, sections.AzureCertificate, sections.WorkloadIdentity)
    }  # listed or refused
    checked = [
        one
        for one in descendants(Settings)
        if one.__name__ not in whole and not one.__module__.endswith((".unsupported", ".vendors"))
    ]
    unread = {field.key for one in checked for field in declared(one) if field.name not in read}
    assert unread - reference.PROMETHEUS_KEYS.keys() == set()


READ_INDIRECTLY = {
    # by a name that is computed
    "exporters.kafka": {"traces", "metrics", "logs", "profiles", "partition_metrics_by_resource_attributes"},
    "receivers.host_metrics": {"load"},
    "receivers.kafka": {"traces", "metrics", "logs", "profiles", "partition_processing"},
    # by the code that the section is passed to
    "receivers.k8s_cluster": {"k8s_leader_elector"},
    "receivers.k8s_events": {"k8s_leader_elector", "storage"},
    "receivers.k8s_objects": {"k8s_leader_elector"},
    "receivers.prometheus_simple": {"insecure_skip_verify", "cert_file", "key_file"},
    # it has one valid value
    "extensions.oauth2client": {"grant_type"},
}
COMPILED_PARTS = {
    "connectors.service_graph": ["_systems/collector/wiresteps/calls.py"],
    "processors.metricstransform": ["_systems/collector/datapoints"],
}


def test_otelcol():
    catalog = Catalog(Registry(BUILTIN_FACTORIES))
    roots = {factory.config for kind in SECTIONS.values() for factory in catalog.all(kind)}
    structs = [one for one in descendants(Config) | roots | {ServiceConfig} if ".collector." in one.__module__]
    unread = set()
    for struct in structs:
        part = part_of(struct)
        folder = f"{COLLECTOR}/{part.replace('.', '/')}"
        places = [folder, *COMPILED_PARTS.get(part, ())] if (SOURCE / folder / "factory.py").exists() else [COLLECTOR]
        keys = unread_keys(struct, *places)
        unread |= {(part, key) for key in keys.difference(KEYS.get(part, ()), READ_INDIRECTLY.get(part, ()))}
    assert unread == set()
    accepted = {(part_of(struct), key) for struct in structs for key in struct.__struct_encode_fields__}
    assert {(part, key) for part, keys in KEYS.items() for key in keys} <= accepted


def test_otelcol_names_the_ignored_keys_that_are_set():
    config = decode({"read_buffer_size": 1, "tls": {"client_ca_file_reload": True, "min_version": "1.3"}}, GRPCProtocol)
    assert dict(ignored_keys(config, "grpc")).keys() == {"grpc::read_buffer_size", "grpc::tls::client_ca_file_reload"}


def test_istiod():
    assert set(istiod._FLAGS.values()) <= mentions("_systems/mesh/server", "_systems/mesh/factory.py").keys()
    options = {option.name for option in istiod.discovery.params}
    assert options - istiod._IDLE_FLAGS.keys() <= mentions("_systems/mesh/program.py").keys()
    assert not unread_keys(MeshSettings, "_systems/mesh")
    _, idle = read_settings("{other: 1, defaultConfig: {another: 2}}", MeshSettings())
    assert idle == ["defaultConfig.another", "other"]
