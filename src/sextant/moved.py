"""Import paths of earlier releases: a module that has moved can still be imported by its old name."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED: dict[str, str | tuple[str, ...]] = {
    # apiserver
    "sextant.apiserver.admission.certificates": "sextant.apiserver.admission.plugins.certificates",
    "sextant.apiserver.admission.limits": "sextant.apiserver.admission.plugins.limits",
    "sextant.apiserver.admission.namespace": "sextant.apiserver.admission.plugins.namespace",
    "sextant.apiserver.admission.nodes": "sextant.apiserver.admission.plugins.nodes",
    "sextant.apiserver.admission.priority": "sextant.apiserver.admission.plugins.priority",
    "sextant.apiserver.admission.protection": "sextant.apiserver.admission.plugins.protection",
    "sextant.apiserver.admission.quota": "sextant.apiserver.admission.plugins.quota",
    "sextant.apiserver.admission.serviceaccount": "sextant.apiserver.admission.plugins.serviceaccount",
    "sextant.apiserver.admission.storageclass": "sextant.apiserver.admission.plugins.defaultclass",
    "sextant.apiserver.allocators": "sextant.apiserver.objects.allocators",
    "sextant.apiserver.authorization": "sextant.apiserver.request.authorization",
    "sextant.apiserver.cacher": "sextant.apiserver.cache.cacher",
    "sextant.apiserver.chain": "sextant.apiserver.request.chain",
    "sextant.apiserver.codec": "sextant.apiserver.request.body",
    "sextant.apiserver.compaction": "sextant.apiserver.persistence.compaction",
    "sextant.apiserver.context": (
        "sextant.apiserver.request.user",
        "sextant.apiserver.request.authorization",
        "sextant.apiserver.request.context",
        "sextant.apiserver.request.routes",
        "sextant.apiserver.objects.contract",
        "sextant.apiserver.cache.listing",
        "sextant.apiserver.persistence.versionview",
        "sextant.apiserver.objects.resources",
        "sextant.apiserver.request.path",
    ),
    "sextant.apiserver.deletion": "sextant.apiserver.objects.deletion",
    "sextant.apiserver.dispatch": "sextant.apiserver.handlers.dispatch",
    "sextant.apiserver.encoders": ("sextant.apiserver.handlers.encoders", "sextant.apiserver.cache.watchers"),
    "sextant.apiserver.keys": "sextant.apiserver.persistence.keys",
    "sextant.apiserver.kindstorage": "sextant.apiserver.cache.collection",
    "sextant.apiserver.kubelet_proxy": "sextant.apiserver.proxy.kubelets",
    "sextant.apiserver.leases": "sextant.apiserver.persistence.leases",
    "sextant.apiserver.listing": "sextant.apiserver.cache.listing",
    "sextant.apiserver.lookup": "sextant.apiserver.objects.lookup",
    "sextant.apiserver.negotiation": "sextant.apiserver.request.negotiation",
    "sextant.apiserver.objectmeta": "sextant.apiserver.objects.metadata",
    "sextant.apiserver.passthrough": "sextant.apiserver.proxy.passthrough",
    "sextant.apiserver.protobuf": "sextant.apimachinery.protobuf",
    "sextant.apiserver.reader": "sextant.apiserver.cache.reader",
    "sextant.apiserver.registry": "sextant.apiserver.objects.builder",
    "sextant.apiserver.replies": "sextant.apiserver.request.replies",
    "sextant.apiserver.requestinfo": "sextant.apiserver.request.path",
    "sextant.apiserver.reviews": "sextant.apiserver.authz.reviews",
    "sextant.apiserver.served": "sextant.apiserver.request.served",
    "sextant.apiserver.storage": "sextant.apiserver.persistence.keyrange",
    "sextant.apiserver.store": "sextant.apiserver.objects.verbs",
    "sextant.apiserver.stored": "sextant.apiserver.persistence.encoded",
    "sextant.apiserver.view": "sextant.apiserver.persistence.versionview",
    "sextant.apiserver.watchers": "sextant.apiserver.cache.watchers",
    # apimachinery, api
    # cli
    "sextant.cli.describe": "sextant.cli.verbs.describe",
    "sextant.cli.describe.containers": "sextant.cli.verbs.describe.containers",
    "sextant.cli.describe.data": "sextant.cli.verbs.describe.data",
    "sextant.cli.describe.generic": "sextant.cli.verbs.describe.generic",
    "sextant.cli.describe.network": "sextant.cli.verbs.describe.network",
    "sextant.cli.describe.node": "sextant.cli.verbs.describe.node",
    "sextant.cli.describe.pod": "sextant.cli.verbs.describe.pod",
    "sextant.cli.describe.text": "sextant.cli.verbs.describe.text",
    "sextant.cli.describe.workloads": "sextant.cli.verbs.describe.workloads",
    "sextant.cli.printing": "sextant.cli.verbs.printing",
    "sextant.cli.printing.custom_columns": "sextant.cli.verbs.printing.custom_columns",
    "sextant.cli.printing.formats": "sextant.cli.verbs.printing.formats",
    "sextant.cli.printing.server_table": "sextant.cli.verbs.printing.server_table",
    "sextant.cli.printing.sorting": "sextant.cli.verbs.printing.sorting",
    "sextant.cli.applying": "sextant.cli.verbs.applying",
    "sextant.cli.awaiting": "sextant.cli.verbs.awaiting",
    "sextant.cli.deleting": "sextant.cli.verbs.deleting",
    "sextant.cli.describing": "sextant.cli.verbs.describing",
    "sextant.cli.executing": "sextant.cli.verbs.executing",
    "sextant.cli.getting": "sextant.cli.verbs.getting",
    "sextant.cli.manifests": "sextant.cli.verbs.manifests",
    "sextant.cli.podlogs": "sextant.cli.verbs.podlogs",
    "sextant.cli.pods": "sextant.cli.verbs.pods",
    "sextant.cli.server_warnings": "sextant.cli.verbs.server_warnings",
    "sextant.cli.session": "sextant.cli.verbs.session",
    "sextant.cli.targets": "sextant.cli.verbs.targets",
    "sextant.cli.terminal": "sextant.cli.verbs.terminal",
    "sextant.cli.parts": "sextant.cli.supervision.parts",
    "sextant.cli.ports": "sextant.cli.supervision.ports",
    "sextant.cli.readiness": "sextant.cli.supervision.readiness",
    "sextant.cli.supervisor": "sextant.cli.supervision.supervisor",
    "sextant.cli.waiting": "sextant.cli.supervision.waiting",
    "sextant.cli.controlplane": "sextant.cli.wiring.controlplane",
    "sextant.cli.etcdflags": "sextant.cli.wiring.etcdflags",
    "sextant.cli.identity": "sextant.cli.wiring.identity",
    "sextant.cli.nodeconfig": "sextant.cli.wiring.nodeconfig",
    "sextant.dashboard": (),
    # controllers, scheduler
    # images
    "sextant.runtime.content": "sextant.images.content",
    "sextant.runtime.oci": "sextant.images.oci",
    "sextant.runtime.oci.layout": "sextant.images.oci.layout",
    "sextant.runtime.oci.manifest": "sextant.images.oci.manifest",
    "sextant.runtime.oci.platform": "sextant.images.oci.platform",
    "sextant.runtime.oci.reference": "sextant.images.oci.reference",
    "sextant.runtime.registry": "sextant.images.remote.client",
    # node, runtime
    "sextant.node.actions": "sextant.node.pod.actions",
    "sextant.node.admission": "sextant.node.pod.admission",
    "sextant.node.containers": "sextant.node.lifecycle.containers",
    "sextant.node.containerstatus": "sextant.node.pod.containerstatus",
    "sextant.node.criconfig": "sextant.node.pod.criconfig",
    "sextant.node.ending": "sextant.node.lifecycle.ending",
    "sextant.node.environment": "sextant.node.pod.environment",
    "sextant.node.forwarder": "sextant.node.net.forwarder",
    "sextant.node.handlers": "sextant.node.lifecycle.handlers",
    "sextant.node.hooks": "sextant.node.lifecycle.hooks",
    "sextant.node.hostsfile": "sextant.node.pod.hostsfile",
    "sextant.node.housekeeping": "sextant.node.cleanup.sweep",
    "sextant.node.imagegc": "sextant.node.cleanup.imagegc",
    "sextant.node.images": "sextant.node.lifecycle.images",
    "sextant.node.logreader": "sextant.node.logs.reader",
    "sextant.node.logrotation": "sextant.node.logs.rotation",
    "sextant.node.network": "sextant.node.net.network",
    "sextant.node.objects": "sextant.node.volumes.objects",
    "sextant.node.podcgroup": "sextant.node.lifecycle.cgroup",
    "sextant.node.podlogs": "sextant.node.kubeletapi.podlogs",
    "sextant.node.podservices": "sextant.node.lifecycle.shared",
    "sextant.node.podspec": "sextant.node.pod.spec",
    "sextant.node.podworker": "sextant.node.lifecycle.worker",
    "sextant.node.portforward": ("sextant.runtime.streaming.portforward", "sextant.cri.carriers"),
    "sextant.node.probes": "sextant.node.lifecycle.probes",
    "sextant.node.pullsecrets": "sextant.node.pod.pullsecrets",
    "sextant.node.registration": "sextant.node.machine.registration",
    "sextant.node.requesterror": "sextant.node.kubeletapi.requesterror",
    "sextant.node.resources": "sextant.node.pod.resources",
    "sextant.node.server": "sextant.node.kubeletapi.server",
    "sextant.node.spdycommand": "sextant.runtime.streaming.spdycommand",
    "sextant.node.stats": "sextant.node.usage.stats",
    "sextant.node.status": "sextant.node.pod.status",
    "sextant.node.statuskeeper": "sextant.node.machine.heartbeat",
    "sextant.node.statuswriter": "sextant.node.lifecycle.reporting",
    "sextant.node.streaming": "sextant.node.kubeletapi.streaming",
    "sextant.node.terminationlog": "sextant.node.logs.termination",
    "sextant.node.tokens": "sextant.node.volumes.tokens",
    "sextant.runtime.archive": "sextant.runtime.image.archive",
    "sextant.runtime.containers": "sextant.runtime.pods.containers",
    "sextant.runtime.cri.streaming": "sextant.runtime.streaming.server",
    "sextant.runtime.descriptors": "sextant.runtime.system.descriptors",
    "sextant.runtime.events": "sextant.runtime.pods.events",
    "sextant.runtime.execs": "sextant.runtime.pods.execs",
    "sextant.runtime.images": ("sextant.runtime.image.store", "sextant.runtime.image.differ"),
    "sextant.runtime.keyed": "sextant.runtime.system.keyed",
    "sextant.runtime.monitor_link": "sextant.runtime.tasks.monitor_link",
    "sextant.runtime.mounts": "sextant.runtime.system.mounts",
    "sextant.runtime.records": "sextant.runtime.system.records",
    "sextant.runtime.runc": "sextant.runtime.tasks.runc",
    "sextant.runtime.sandboxes": "sextant.runtime.pods.sandboxes",
    "sextant.runtime.snapshots": "sextant.runtime.image.snapshots",
    "sextant.runtime.state": "sextant.runtime.pods.state",
    "sextant.runtime.transfer": "sextant.runtime.image.transfer",
    # store, wire
    "sextant.store.etcd_api.messages": "sextant.store.etcd_proto.messages",
    "sextant.store.etcd_api.convert": "sextant.store.etcd_proto.convert",
    "sextant.store.etcd_api.decode": "sextant.store.etcd_proto.decode",
    "sextant.store.etcd_api.encode": "sextant.store.etcd_proto.encode",
    "sextant.store.adoption": "sextant.store.etcd_directory",
    "sextant.store.appending": "sextant.store.disk.appending",
    "sextant.store.filelog": ("sextant.store.disk.segmentlog", "sextant.store.local"),
    "sextant.store.filesystems": "sextant.store.disk.filesystems",
    "sextant.store.frame": "sextant.store.disk.frame",
    "sextant.store.ledger": "sextant.store.disk.ledger",
    "sextant.store.mark": "sextant.store.disk.mark",
    "sextant.store.rewriting": "sextant.store.disk.rewriting",
    "sextant.store.segment": "sextant.store.disk.segment",
    "sextant.store.takeover": "sextant.store.disk.sqlite_upgrade",
    "sextant.wire.http.telemetry": "sextant.wire.http.observer",
    "sextant.store.crc32c": "sextant.foundation.crc32c",
}
"""Old name to new name; to several where a module was split."""

RENAMED: dict[str, dict[str, str]] = {
    "sextant.node.housekeeping": {"Housekeeper": "Sweeper"},
    "sextant.node.statuskeeper": {"NodeStatusKeeper": "NodeHeartbeat"},
    "sextant.runtime.sandboxes": {"Keeper": "SandboxContainers"},
}
"""Names that changed with the move, by the module's old name."""


class MovedModules:
    """The finder and loader of old names."""

    def find_spec(self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        # importlib.abc.Loader is not the base class, as importing it would slow every start
        return ModuleSpec(name, self, is_package=True) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        places = MOVED[module.__name__]
        if isinstance(places, str):
            sys.modules[module.__name__] = moved = import_module(places)
            vars(moved).update({old: getattr(moved, new) for old, new in RENAMED.get(module.__name__, {}).items()})
            return
        for place in reversed(places):
            found = vars(import_module(place))
            vars(module).update({name: value for name, value in found.items() if not name.startswith("__")})


def install() -> None:
    """Go first among the finders, or a module of a moved package would be loaded a second time under its old name."""
    sys.meta_path.insert(0, MovedModules())
