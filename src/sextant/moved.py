"""Backward-compatible imports: the module paths and names of earlier releases resolve to today's code."""

import sys
from collections.abc import Callable, Sequence
from functools import wraps
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from types import ModuleType
from typing import Any

MOVED: dict[str, str | tuple[str, ...]] = {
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
    "sextant.cli.describe": "sextant.cli.kubectl.describe",
    "sextant.cli.describe.containers": "sextant.cli.kubectl.describe.containers",
    "sextant.cli.describe.data": "sextant.cli.kubectl.describe.data",
    "sextant.cli.describe.generic": "sextant.cli.kubectl.describe.generic",
    "sextant.cli.describe.network": "sextant.cli.kubectl.describe.network",
    "sextant.cli.describe.node": "sextant.cli.kubectl.describe.node",
    "sextant.cli.describe.pod": "sextant.cli.kubectl.describe.pod",
    "sextant.cli.describe.text": "sextant.cli.kubectl.describe.text",
    "sextant.cli.describe.workloads": "sextant.cli.kubectl.describe.workloads",
    "sextant.cli.printing": "sextant.cli.kubectl.printing",
    "sextant.cli.printing.custom_columns": "sextant.cli.kubectl.printing.custom_columns",
    "sextant.cli.printing.formats": "sextant.cli.kubectl.printing.formats",
    "sextant.cli.printing.server_table": "sextant.cli.kubectl.printing.server_table",
    "sextant.cli.printing.sorting": "sextant.cli.kubectl.printing.sorting",
    "sextant.cli.applying": "sextant.cli.kubectl.apply",
    "sextant.cli.awaiting": "sextant.cli.kubectl.wait",
    "sextant.cli.deleting": "sextant.cli.kubectl.delete",
    "sextant.cli.describing": "sextant.cli.kubectl.describer",
    "sextant.cli.executing": "sextant.cli.kubectl.remote_command",
    "sextant.cli.getting": "sextant.cli.kubectl.get",
    "sextant.cli.manifests": "sextant.cluster.manifests",
    "sextant.cli.podlogs": "sextant.cli.kubectl.podlogs",
    "sextant.cli.pods": "sextant.cli.kubectl.pods",
    "sextant.cli.server_warnings": "sextant.cli.kubectl.server_warnings",
    "sextant.cli.session": "sextant.cli.kubectl.session",
    "sextant.cli.targets": "sextant.cli.kubectl.targets",
    "sextant.cli.terminal": "sextant.cli.kubectl.terminal",
    "sextant.cli.parts": "sextant.cluster.supervision.process_status",
    "sextant.cli.ports": "sextant.cluster.supervision.ports",
    "sextant.cli.readiness": "sextant.cluster.supervision.readiness",
    "sextant.cli.supervisor": "sextant.cluster.supervision.supervisor",
    "sextant.cli.waiting": "sextant.cluster.supervision.waiting",
    "sextant.cli.controlplane": "sextant.cluster.wiring.controlplane",
    "sextant.cli.etcdflags": "sextant.cli.etcd_flags",
    "sextant.cli.identity": "sextant.cluster.wiring.identity",
    "sextant.cli.nodeconfig": "sextant.cluster.wiring.nodeconfig",
    "sextant.dashboard": (),
    "sextant.runtime.content": "sextant.images.content",
    "sextant.runtime.oci": "sextant.images.oci",
    "sextant.runtime.oci.layout": "sextant.images.oci.layout",
    "sextant.runtime.oci.manifest": "sextant.images.oci.manifest",
    "sextant.runtime.oci.platform": "sextant.images.oci.platform",
    "sextant.runtime.oci.reference": "sextant.images.oci.reference",
    "sextant.runtime.registry": "sextant.images.remote.client",
    "sextant.node.actions": "sextant.node.pod.actions",
    "sextant.node.admission": "sextant.node.pod.admission",
    "sextant.node.containers": "sextant.node.lifecycle.containers",
    "sextant.node.containerstatus": "sextant.node.pod.containerstatus",
    "sextant.node.criconfig": "sextant.node.pod.criconfig",
    "sextant.node.ending": "sextant.node.lifecycle.termination",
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
    "sextant.node.portforward": ("sextant.runtime.streaming.portforward", "sextant.cri.spdy_transports"),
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
    "sextant.node.statuswriter": "sextant.node.lifecycle.status_manager",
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
    "sextant.runtime.keyed": "sextant.runtime.system.keyed_lock",
    "sextant.runtime.monitor_link": "sextant.runtime.tasks.monitor_link",
    "sextant.runtime.mounts": "sextant.runtime.system.mounts",
    "sextant.runtime.records": "sextant.runtime.system.records",
    "sextant.runtime.runc": "sextant.runtime.tasks.runc",
    "sextant.runtime.sandboxes": "sextant.runtime.pods.sandboxes",
    "sextant.runtime.snapshots": "sextant.runtime.image.snapshots",
    "sextant.runtime.state": "sextant.runtime.pods.state",
    "sextant.runtime.transfer": "sextant.runtime.image.transfer",
    "sextant.store.etcd_api.messages": "sextant.store.etcd_proto.messages",
    "sextant.store.etcd_api.convert": "sextant.store.etcd_proto.convert",
    "sextant.store.etcd_api.decode": "sextant.store.etcd_proto.decode",
    "sextant.store.etcd_api.encode": "sextant.store.etcd_proto.encode",
    "sextant.store.adoption": "sextant.store.etcd_directory",
    "sextant.store.appending": "sextant.store.disk.appender",
    "sextant.store.filelog": ("sextant.store.disk.segmentlog", "sextant.store.local"),
    "sextant.store.filesystems": "sextant.store.disk.filesystems",
    "sextant.store.frame": "sextant.store.disk.frame",
    "sextant.store.ledger": "sextant.store.disk.ledger",
    "sextant.store.mark": "sextant.store.disk.commit_mark",
    "sextant.store.rewriting": "sextant.store.disk.compaction",
    "sextant.store.segment": "sextant.store.disk.segment",
    "sextant.store.takeover": "sextant.store.disk.sqlite_upgrade",
    "sextant.telemetry.ottl.functions.murmur": ("sextant.telemetry.ottl.functions.hashes",),
    "sextant.telemetry.ottl.functions.xxh3": ("sextant.telemetry.ottl.functions.hashes",),
    "sextant.wire.http.telemetry": "sextant.wire.http.observer",
    "sextant.store.crc32c": "sextant.foundation.crc32c",
    "sextant.api.strategies.fixed": "sextant.api.strategies.immutable",
    "sextant.apimachinery.cel.checking": "sextant.apimachinery.cel.checker",
    "sextant.apimachinery.cel.estimation": "sextant.apimachinery.cel.cost_estimate",
    "sextant.apimachinery.cel.foresight": "sextant.apimachinery.cel.cost_bound",
    "sextant.apimachinery.managed": "sextant.apimachinery.managedfields",
    "sextant.apimachinery.schema.shaping": "sextant.apimachinery.schema.defaulting_pruning",
    "sextant.apimachinery.schema.validating": "sextant.apimachinery.schema.validator",
    "sextant.apiserver.admission.followed": "sextant.apiserver.admission.config_cache",
    "sextant.apiserver.admission.live": "sextant.apiserver.admission.listers",
    "sextant.apiserver.admission.rounds": "sextant.apiserver.admission.reinvocation",
    "sextant.apiserver.admission.shaping": "sextant.apiserver.admission.normalization",
    "sextant.apiserver.edges": "sextant.apiserver.assembly",
    "sextant.apiserver.handlers.turns": "sextant.apiserver.handlers.cooperative",
    "sextant.apiserver.objects.pacing": "sextant.apiserver.objects.cel_timeslices",
    "sextant.apiserver.policies.asking": "sextant.apiserver.policies.dispatcher",
    "sextant.apiserver.proxy.links": "sextant.apiserver.proxy.link_rewriter",
    "sextant.cli.cluster": "sextant.cluster.settings",
    "sextant.cli.commands.store.access": "sextant.cli.commands.store.auth",
    "sextant.cli.commands.store.forms": "sextant.cli.commands.store.printers",
    "sextant.cli.commands.store.places": "sextant.cli.commands.store.locations",
    "sextant.cli.commands.store.refusals": "sextant.cli.commands.store.errors",
    "sextant.cli.commands.store.upkeep": "sextant.cli.commands.store.maintenance",
    "sextant.cli.commands.store.watching": "sextant.cli.commands.store.watch",
    "sextant.cli.commands.supply.building": "sextant.cli.commands.supply.build",
    "sextant.cli.commands.supply.upkeep": "sextant.cli.commands.supply.registry_maintenance",
    "sextant.cli.exit_codes": "sextant.foundation.exit_codes",
    "sextant.cli.installed": "sextant.cluster.installed",
    "sextant.cli.invocation": "sextant.cluster.invocation",
    "sextant.cli.layout": "sextant.cluster.layout",
    "sextant.cli.merging": "sextant.cluster.kubeconfig_merge",
    "sextant.cli.refusals": "sextant.cli.errors",
    "sextant.cli.rootless": "sextant.cluster.rootless",
    "sextant.cli.serve": "sextant.cluster.serve",
    "sextant.cli.supervision": "sextant.cluster.supervision",
    "sextant.cli.supervision.leftovers": "sextant.cluster.supervision.orphans",
    "sextant.cli.supervision.occupancy": "sextant.cluster.supervision.node_resources",
    "sextant.cli.supervision.parts": "sextant.cluster.supervision.process_status",
    "sextant.cli.supervision.requirements": "sextant.cluster.supervision.preflight",
    "sextant.cli.supervision.starting": "sextant.cluster.supervision.startup",
    "sextant.cli.systems": "sextant.cluster.systems",
    "sextant.cli.verbs": "sextant.cli.kubectl",
    "sextant.cli.verbs.applying": "sextant.cli.kubectl.apply",
    "sextant.cli.verbs.awaiting": "sextant.cli.kubectl.wait",
    "sextant.cli.verbs.deleting": "sextant.cli.kubectl.delete",
    "sextant.cli.verbs.describing": "sextant.cli.kubectl.describer",
    "sextant.cli.verbs.executing": "sextant.cli.kubectl.remote_command",
    "sextant.cli.verbs.getting": "sextant.cli.kubectl.get",
    "sextant.cli.verbs.portforwarding": "sextant.cli.kubectl.port_forward",
    "sextant.cli.verbs.reasons": "sextant.cli.kubectl.scheduling_report",
    "sextant.cli.wiring": "sextant.cluster.wiring",
    "sextant.cli.wiring.etcdflags": "sextant.cli.etcd_flags",
    "sextant.cli.wiring.joining": "sextant.cluster.wiring.join",
    "sextant.cli.wiring.nodeending": "sextant.cluster.wiring.node_shutdown",
    "sextant.controllers.batches": "sextant.controllers.slow_start",
    "sextant.controllers.garbage.verdicts": "sextant.controllers.garbage.decisions",
    "sextant.controllers.joining": "sextant.controllers.bootstrap_tokens",
    "sextant.controllers.nodes.ranges": "sextant.controllers.nodes.ipam",
    "sextant.controllers.tally": "sextant.controllers.incremental_sums",
    "sextant.cri.carriers": "sextant.cri.spdy_transports",
    "sextant.foundation.durations": "sextant.foundation.go.durations",
    "sextant.foundation.flows": "sextant.foundation.conntrack",
    "sextant.imagepolicy": "sextant.addons.imagepolicy",
    "sextant.images.signing.evidence": "sextant.images.signing.lookup",
    "sextant.inference": "sextant.addons.inference",
    "sextant.inference.figures": "sextant.addons.inference.stats",
    "sextant.inference.runners": "sextant.addons.inference.workers",
    "sextant.mesh.server.traffic": "sextant.mesh.server.load_reports",
    "sextant.mesh.sources.keysets": "sextant.mesh.sources.jwks",
    "sextant.mesh.validation.standins": "sextant.mesh.validation.fail_closed",
    "sextant.metrics.configuring": "sextant.metrics.config_loader",
    "sextant.metrics.notifier.figures": "sextant.metrics.notifier.metrics",
    "sextant.metrics.notifier.sending": "sextant.metrics.notifier.send_loop",
    "sextant.metrics.promql.columns.natives": "sextant.metrics.promql.columns.native_histograms",
    "sextant.metrics.promql.evaluation.classic": "sextant.metrics.promql.evaluation.histogram_quantile",
    "sextant.metrics.promql.evaluation.labeling": "sextant.metrics.promql.evaluation.label_functions",
    "sextant.metrics.promql.evaluation.matching": "sextant.metrics.promql.evaluation.vector_matching",
    "sextant.metrics.promql.evaluation.sampling": "sextant.metrics.promql.evaluation.limit_ratio",
    "sextant.metrics.promql.evaluation.selection": "sextant.metrics.promql.evaluation.selectors",
    "sextant.metrics.promql.notation": "sextant.metrics.promql.series_notation",
    "sextant.metrics.promql.syntax.patterns": "sextant.metrics.promql.syntax.regex_errors",
    "sextant.metrics.promql.syntax.tree": "sextant.metrics.promql.syntax.ast_json",
    "sextant.metrics.promql.values.totals": "sextant.metrics.promql.values.histogram_stats",
    "sextant.metrics.promtool.asking": "sextant.metrics.promtool.query",
    "sextant.metrics.promtool.buckets": "sextant.metrics.promtool.query_analyze",
    "sextant.metrics.promtool.checking": "sextant.metrics.promtool.check",
    "sextant.metrics.promtool.line": "sextant.metrics.promtool.command_line",
    "sextant.metrics.promtool.linting": "sextant.metrics.promtool.lint",
    "sextant.metrics.promtool.pushing": "sextant.metrics.promtool.push",
    "sextant.metrics.promtool.tsdb_texts": "sextant.metrics.promtool.tsdb_format",
    "sextant.metrics.remote.answers": "sextant.metrics.remote.read_response",
    "sextant.metrics.remote.asking": "sextant.metrics.remote.read_client",
    "sextant.metrics.remote.bodies": "sextant.metrics.remote.compression",
    "sextant.metrics.remote.endpoint": "sextant.metrics.remote.write_client",
    "sextant.metrics.remote.figures": "sextant.metrics.remote.metrics",
    "sextant.metrics.remote.frames": "sextant.metrics.remote.chunked",
    "sextant.metrics.remote.history": "sextant.metrics.remote.backfill",
    "sextant.metrics.remote.lanes": "sextant.metrics.remote.shards",
    "sextant.metrics.remote.messages": "sextant.prometheus.prompb",
    "sextant.metrics.remote.otlp.receiving": "sextant.metrics.remote.otlp.handler",
    "sextant.metrics.remote.otlp.translating": "sextant.metrics.remote.otlp.translator",
    "sextant.metrics.remote.parts": "sextant.metrics.remote.write_batches",
    "sextant.metrics.remote.reading": "sextant.metrics.remote.read_handler",
    "sextant.metrics.remote.receiving": "sextant.metrics.remote.write_handler",
    "sextant.metrics.remote.subscription": "sextant.metrics.remote.fanout",
    "sextant.metrics.remote.templates": "sextant.metrics.remote.write_request",
    "sextant.metrics.remote.writer": "sextant.metrics.remote.queue_manager",
    "sextant.metrics.remote.writers": "sextant.metrics.remote.write_storage",
    "sextant.metrics.rules.checking": "sextant.metrics.rules.check",
    "sextant.metrics.rules.loading": "sextant.metrics.rules.loader",
    "sextant.metrics.rules.restoring": "sextant.metrics.rules.restore",
    "sextant.metrics.rules.testfiles": "sextant.metrics.rules.unittest_files",
    "sextant.metrics.rules.trials": "sextant.metrics.rules.unittest",
    "sextant.metrics.rules.unittests": "sextant.metrics.rules.unittest_command",
    "sextant.metrics.templates.executing": "sextant.metrics.templates.executor",
    "sextant.metrics.templates.parsing": "sextant.metrics.templates.parser",
    "sextant.metrics.templates.printing": "sextant.metrics.templates.printf",
    "sextant.metrics.templates.tokens": "sextant.metrics.templates.lexer",
    "sextant.metrics.tsdb.appending": "sextant.metrics.tsdb.appender",
    "sextant.metrics.tsdb.core.deletions": "sextant.metrics.tsdb.core.tombstones",
    "sextant.metrics.tsdb.core.joining": "sextant.metrics.tsdb.core.merge",
    "sextant.metrics.tsdb.core.patterns": "sextant.metrics.tsdb.core.regex_matcher",
    "sextant.metrics.tsdb.core.pieces": "sextant.metrics.tsdb.core.series_set",
    "sextant.metrics.tsdb.core.querying": "sextant.metrics.tsdb.core.querier",
    "sextant.metrics.tsdb.core.resets": "sextant.metrics.tsdb.core.counter_resets",
    "sextant.metrics.tsdb.core.selection": "sextant.metrics.tsdb.core.postings",
    "sextant.metrics.tsdb.core.validity": "sextant.metrics.tsdb.core.histogram_validation",
    "sextant.metrics.tsdb.figures": "sextant.metrics.tsdb.stats",
    "sextant.metrics.tsdb.heads": "sextant.metrics.tsdb.head",
    "sextant.metrics.tsdb.heads.earlier": "sextant.metrics.tsdb.head.last_timestamps",
    "sextant.metrics.tsdb.heads.loose": "sextant.metrics.tsdb.head.sample_buffer",
    "sextant.metrics.tsdb.heads.panel": "sextant.metrics.tsdb.head.column_block",
    "sextant.metrics.tsdb.prometheus.bits": "sextant.metrics.tsdb.prometheus.bitstream",
    "sextant.metrics.tsdb.prometheus.floats": "sextant.metrics.tsdb.prometheus.xor_reader",
    "sextant.metrics.tsdb.prometheus.floatwriter": "sextant.metrics.tsdb.prometheus.xor_writer",
    "sextant.metrics.tsdb.prometheus.lanes": "sextant.metrics.tsdb.prometheus.parallel_bitstreams",
    "sextant.metrics.tsdb.prometheus.takeover": "sextant.metrics.tsdb.prometheus.migration",
    "sextant.metrics.tsdb.prometheus.writing": "sextant.metrics.tsdb.prometheus.blockwriter",
    "sextant.metrics.tsdb.targets": "sextant.metrics.tsdb.scrape_appender",
    "sextant.metrics.tsdb.upkeep": "sextant.metrics.tsdb.compaction",
    "sextant.metrics.tsdb.view": "sextant.metrics.tsdb.readonly",
    "sextant.metrics.tsdb.wal.keepsakes": "sextant.metrics.tsdb.wal.checkpoint",
    "sextant.metrics.web.answers": "sextant.metrics.web.responses",
    "sextant.metrics.web.building": "sextant.metrics.web.builder",
    "sextant.metrics.web.own": "sextant.metrics.web.self_metrics",
    "sextant.metrics.web.site": "sextant.metrics.web.router",
    "sextant.metrics.web.values": "sextant.metrics.web.result_json",
    "sextant.metrics.zeros": "sextant.metrics.created_timestamps",
    "sextant.node.lifecycle.ending": "sextant.node.lifecycle.termination",
    "sextant.node.lifecycle.reporting": "sextant.node.lifecycle.status_manager",
    "sextant.node.lifecycle.timing": "sextant.node.lifecycle.metrics",
    "sextant.node.machine.enrolment": "sextant.node.machine.tls_bootstrap",
    "sextant.node.observed": "sextant.node.runtime_status",
    "sextant.node.operations": "sextant.node.runtime_metrics",
    "sextant.node.pod.rounds": "sextant.node.pod.restart_all",
    "sextant.node.services.stale": "sextant.node.services.conntrack",
    "sextant.node.usage.measures": "sextant.node.usage.summary",
    "sextant.node.volumes.payload": "sextant.node.volumes.atomic_writer",
    "sextant.pipelines": "sextant.addons.pipelines",
    "sextant.policies": "sextant.addons.admissionpolicy",
    "sextant.runtime.shim.standin": "sextant.runtime.shim.process_proxy",
    "sextant.runtime.system.keyed": "sextant.runtime.system.keyed_lock",
    "sextant.scheduler.columns.census": "sextant.scheduler.columns.pod_counts",
    "sextant.scheduler.columns.tally": "sextant.scheduler.columns.sparse_sums",
    "sextant.scheduler.explain.picture": "sextant.scheduler.explain.cluster_snapshot",
    "sextant.scheduler.explain.rehearsal": "sextant.scheduler.explain.simulated_pods",
    "sextant.scheduler.live.writing": "sextant.scheduler.live.api_writer",
    "sextant.scheduler.ranking": "sextant.scheduler.score_cache",
    "sextant.scheduler.volumeneeds": "sextant.scheduler.volume_requirements",
    "sextant.scrape": "sextant.prometheus",
    "sextant.scrape.admission": "sextant.prometheus.scrape.metric_relabeling",
    "sextant.scrape.batch": "sextant.prometheus.model.batch",
    "sextant.scrape.batching": "sextant.prometheus.scrape.batch_builder",
    "sextant.scrape.casing": "sextant.foundation.go.casing",
    "sextant.scrape.config": "sextant.prometheus.scrape.config",
    "sextant.scrape.discovery.elsewhere": "sextant.prometheus.discovery.unsupported",
    "sextant.scrape.discovery.finder": "sextant.prometheus.discovery.manager",
    "sextant.scrape.discovery.groups": "sextant.prometheus.discovery.target_group",
    "sextant.scrape.discovery.listed": "sextant.prometheus.discovery.target_group_json",
    "sextant.scrape.discovery.refreshing": "sextant.prometheus.discovery.refresh",
    "sextant.scrape.exposition": "sextant.prometheus.textparse",
    "sextant.scrape.exposition.lines": "sextant.prometheus.textparse.line_cache",
    "sextant.scrape.exposition.series_text": "sextant.prometheus.textparse.series_parser",
    "sextant.scrape.failures": "sextant.prometheus.scrape.failure_log",
    "sextant.scrape.fetching": "sextant.prometheus.scrape.scraper",
    "sextant.scrape.figures": "sextant.prometheus.scrape.metrics",
    "sextant.scrape.histogram": "sextant.prometheus.model.histogram",
    "sextant.scrape.http": "sextant.prometheus.httpclient",
    "sextant.scrape.http.dialing": "sextant.prometheus.httpclient.dialer",
    "sextant.scrape.labels": "sextant.prometheus.model.labels",
    "sextant.scrape.loop": "sextant.prometheus.scrape.loop",
    "sextant.scrape.manager": "sextant.prometheus.scrape.manager",
    "sextant.scrape.names": "sextant.prometheus.model.names",
    "sextant.scrape.pool": "sextant.prometheus.scrape.pool",
    "sextant.scrape.report": "sextant.prometheus.scrape.report",
    "sextant.scrape.resolution": "sextant.prometheus.scrape.bucket_limit",
    "sextant.scrape.settings": "sextant.prometheus.config",
    "sextant.scrape.settings.declared": "sextant.prometheus.config.fields",
    "sextant.scrape.settings.quantities": "sextant.prometheus.config.scalars",
    "sextant.scrape.targets": "sextant.prometheus.scrape.targets",
    "sextant.scrape.translation": "sextant.prometheus.otlptranslator.names",
    "sextant.store.boot": "sextant.store.recovery",
    "sextant.store.checks": "sextant.store.validation",
    "sextant.store.disk.appending": "sextant.store.disk.appender",
    "sextant.store.disk.mark": "sextant.store.disk.commit_mark",
    "sextant.store.disk.rewriting": "sextant.store.disk.compaction",
    "sextant.store.etcd_api.quick": "sextant.store.etcd_api.fast_path",
    "sextant.store.etcd_api.waiting": "sextant.store.etcd_api.wait_queue",
    "sextant.store.measures": "sextant.store.stats",
    "sextant.store.reading": "sextant.store.log_reader",
    "sextant.store.room": "sextant.store.nospace",
    "sextant.store.selection": "sextant.store.ranges",
    "sextant.store.upkeep": "sextant.store.maintenance",
    "sextant.telemetry.connectors.routing.sorting": "sextant.telemetry.connectors.routing.splitter",
    "sextant.telemetry.exporters.counting": "sextant.telemetry.exporters.obsreport",
    "sextant.telemetry.exporters.explorer.site": "sextant.telemetry.exporters.explorer.router",
    "sextant.telemetry.exporters.loadbalancing.parting": "sextant.telemetry.exporters.loadbalancing.routing",
    "sextant.telemetry.exporters.loadbalancing.ring": "sextant.telemetry.exporters.loadbalancing.hash_ring",
    "sextant.telemetry.extending": "sextant.telemetry.extension_manager",
    "sextant.telemetry.extensions.basicauth.passwords": "sextant.telemetry.extensions.basicauth.htpasswd",
    "sextant.telemetry.extensions.watched": "sextant.telemetry.extensions.credentials_file",
    "sextant.telemetry.gates": "sextant.telemetry.feature_gates",
    "sextant.telemetry.kept": "sextant.telemetry.reload_state",
    "sextant.telemetry.loading": "sextant.telemetry.config_loader",
    "sextant.telemetry.net.answers": "sextant.telemetry.net.responses",
    "sextant.telemetry.net.listening": "sextant.telemetry.net.listeners",
    "sextant.telemetry.net.posting": "sextant.telemetry.net.http_client",
    "sextant.telemetry.net.resolving": "sextant.telemetry.net.dns_resolver",
    "sextant.telemetry.net.serving": "sextant.telemetry.net.servers",
    "sextant.telemetry.ottl.functions.agents": "sextant.telemetry.ottl.functions.user_agent",
    "sextant.telemetry.ottl.functions.calendars": "sextant.telemetry.ottl.functions.strptime",
    "sextant.telemetry.ottl.functions.formatting": "sextant.telemetry.ottl.functions.sprintf",
    "sextant.telemetry.ottl.functions.markup": "sextant.telemetry.ottl.functions.xml_tree",
    "sextant.telemetry.ottl.functions.replacing": "sextant.telemetry.ottl.functions.replace",
    "sextant.telemetry.ottl.functions.separated": "sextant.telemetry.ottl.functions.csv",
    "sextant.telemetry.ottl.functions.texts": "sextant.telemetry.ottl.functions.strings",
    "sextant.telemetry.ottl.paths.sender": "sextant.telemetry.ottl.paths.client_metadata",
    "sextant.telemetry.overview": "sextant.telemetry.introspection",
    "sextant.telemetry.own": "sextant.telemetry.self_telemetry",
    "sextant.telemetry.own.measuring": "sextant.telemetry.self_telemetry.metric_readers",
    "sextant.telemetry.own.reporting": "sextant.telemetry.self_telemetry.periodic_reader",
    "sextant.telemetry.pdata.checking": "sextant.telemetry.pdata.validation",
    "sextant.telemetry.pdata.expansion": "sextant.telemetry.pdata.decode_limits",
    "sextant.telemetry.pipeline.hosting": "sextant.telemetry.pipeline.host",
    "sextant.telemetry.processors.probabilistic_sampler.carriers": "sextant.telemetry.processors.probabilistic_sampler.sampling_state",
    "sextant.telemetry.processors.redaction.paths": "sextant.telemetry.processors.redaction.url_sanitizer",
    "sextant.telemetry.processors.redaction.statements": "sextant.telemetry.processors.redaction.db_sanitizer",
    "sextant.telemetry.processors.redaction.values": "sextant.telemetry.processors.redaction.masking",
    "sextant.telemetry.processors.resource_detection.servers": "sextant.telemetry.processors.resource_detection.remote_detectors",
    "sextant.telemetry.processors.surroundings": "sextant.telemetry.processors.ottl_environment",
    "sextant.telemetry.processors.tail_sampling.limits": "sextant.telemetry.processors.tail_sampling.rate_policies",
    "sextant.telemetry.processors.tail_sampling.measurements": "sextant.telemetry.processors.tail_sampling.metrics",
    "sextant.telemetry.processors.tail_sampling.memory": "sextant.telemetry.processors.tail_sampling.decision_cache",
    "sextant.telemetry.receivers.counting": "sextant.telemetry.receivers.obsreport",
    "sextant.telemetry.receivers.file_log.matching": "sextant.telemetry.receivers.file_log.matcher",
    "sextant.telemetry.receivers.file_log.reading": "sextant.telemetry.receivers.file_log.reader",
    "sextant.telemetry.receivers.file_log.tracking": "sextant.telemetry.receivers.file_log.checkpoints",
    "sextant.telemetry.receivers.fitting": "sextant.telemetry.receivers.sanitize",
    "sextant.telemetry.receivers.k8s_objects.following": "sextant.telemetry.receivers.k8s_objects.watch",
    "sextant.telemetry.receivers.kubelet_stats.collecting": "sextant.telemetry.receivers.kubelet_stats.accumulator",
    "sextant.telemetry.receivers.kubelet_stats.facts": "sextant.telemetry.receivers.kubelet_stats.pod_metadata",
    "sextant.telemetry.receivers.leading": "sextant.telemetry.receivers.leader_election",
    "sextant.telemetry.receivers.prometheus.allocation": "sextant.telemetry.receivers.prometheus.target_allocator",
    "sextant.telemetry.receivers.stanza.operators.blocks": "sextant.telemetry.receivers.stanza.operators.field_parsers",
    "sextant.telemetry.receivers.stanza.operators.changes": "sextant.telemetry.receivers.stanza.operators.transformers",
    "sextant.telemetry.receivers.stanza.sending": "sextant.telemetry.receivers.stanza.emitter",
    "sextant.telemetry.receivers.stanza.splitting": "sextant.telemetry.receivers.stanza.splitter",
    "sextant.telemetry.receivers.zipkin.first": "sextant.telemetry.receivers.zipkin.v1",
    "sextant.telemetry.sending.channel": "sextant.telemetry.sending.queue_sender",
    "sextant.telemetry.sending.log": "sextant.telemetry.sending.persistent_queue",
    "sextant.telemetry.sending.retry": "sextant.telemetry.sending.retry_sender",
    "sextant.testing.http_answers": "sextant.testing.http_stub",
    "sextant.testing.promqltest.comparing": "sextant.testing.promqltest.compare",
    "sextant.testing.promqltest.running": "sextant.testing.promqltest.runner",
    "sextant.wire.grpc.shapes": "sextant.wire.grpc.streaming",
    "sextant.wire.http.h2.guard": "sextant.wire.http.h2.flood_limits",
    "sextant.wire.http.h2.reading": "sextant.wire.http.h2.reader",
    "sextant.wire.http.h2.sending": "sextant.wire.http.h2.writer",
    "sextant.wire.http.handling": "sextant.wire.http.dispatch",
    "sextant.wire.http.repeats": "sextant.wire.http.head_cache",
    "sextant.wire.http.seam": "sextant.wire.http.stream_handlers",
    "sextant.cli.kubectl.manifests": "sextant.cluster.manifests",
    "sextant.metrics.remote.otlp.values": "sextant.prometheus.otlptranslator.values",
}
"""Old module path to new path, or to several if the module was split or removed.

A package's row is a prefix rule for the modules below it. The longest matching prefix wins.
"""

RENAMED: dict[str, str] = {
    "sextant.apimachinery.cel.library.standard:shortest": "sextant.foundation.go.floats:format_sample",
    "sextant.foundation.crc32c:checksums": "sextant.metrics.tsdb.prometheus.decoding:checksums",
    "sextant.metrics.promql.syntax.text:MAX_DURATION": "sextant.prometheus.model.durations:MAX_DURATION",
    "sextant.metrics.promql.syntax.text:format_duration": "sextant.prometheus.model.durations:format_duration",
    "sextant.metrics.promql.syntax.text:format_float": "sextant.foundation.go.floats:format_float",
    "sextant.metrics.promql.syntax.text:format_general": "sextant.foundation.go.floats:format_general",
    "sextant.metrics.promql.syntax.text:format_sample": "sextant.foundation.go.floats:format_sample",
    "sextant.metrics.promql.syntax.text:parse_duration": "sextant.prometheus.model.durations:parse_duration",
    "sextant.metrics.promql.syntax.text:quote": "sextant.foundation.go.quoting:quote",
    "sextant.metrics.promtool.tsdb_format:shown_float": "sextant.foundation.go.floats:format_general",
    "sextant.metrics.remote.otlp.exemplars:MOST_CHARACTERS": "sextant.prometheus.otlptranslator.points:MAX_EXEMPLAR_CHARACTERS",
    "sextant.metrics.remote.otlp.exemplars:NANOSECONDS": "sextant.prometheus.otlptranslator.points:NANOSECONDS",
    "sextant.metrics.remote.otlp.histograms:NO_VALUE": "sextant.prometheus.otlptranslator.points:NO_VALUE",
    "sextant.metrics.remote.otlp.histograms:SCHEMAS": "sextant.prometheus.otlptranslator.points:SCHEMAS",
    "sextant.metrics.remote.otlp.histograms:ZERO_THRESHOLD": "sextant.prometheus.otlptranslator.points:ZERO_THRESHOLD",
    "sextant.prometheus.otlptranslator.values:plain_number": "sextant.foundation.go.floats:format_float",
    "sextant.node.cleanup.sweep:Housekeeper": "Sweeper",
    "sextant.node.machine.heartbeat:NodeStatusKeeper": "NodeHeartbeat",
    "sextant.runtime.pods.sandboxes:Keeper": "SandboxContainers",
    "sextant.store.raft_log.records:crc32c": "sextant.foundation.crc32c:checksum",
    "sextant.cli.commands.up:require_ports": "sextant.cluster.supervision.preflight:require_ports",
    "sextant.cli.commands.up:can_run_node": "sextant.cluster.supervision.preflight:can_run_node",
    "sextant.cli.commands.up:can_run_rootless": "sextant.cluster.supervision.preflight:can_run_rootless",
    "sextant.cli.commands.up:install_programs": "sextant.cluster.supervision.preflight:install_programs",
    "sextant.cli.commands.up:start_detached": "sextant.cluster.supervision.startup:start_detached",
    "sextant.cli.commands.up:join_running": "sextant.cluster.supervision.startup:join_running",
    "sextant.cli.commands.up:run_in_foreground": "sextant.cluster.supervision.startup:supervise",
    "sextant.cli.commands.up:cluster_parts": "sextant.cluster.supervision.startup:parts_of",
    "sextant.telemetry.exporters.prometheus.naming:IDENTIFYING": "sextant.prometheus.otlptranslator.resources:IDENTIFYING",
    "sextant.telemetry.exporters.prometheus.naming:SERVICE_INSTANCE": "sextant.prometheus.otlptranslator.resources:SERVICE_INSTANCE",
    "sextant.telemetry.exporters.prometheus.naming:SERVICE_NAME": "sextant.prometheus.otlptranslator.resources:SERVICE_NAME",
    "sextant.telemetry.exporters.prometheus.naming:SERVICE_NAMESPACE": "sextant.prometheus.otlptranslator.resources:SERVICE_NAMESPACE",
    "sextant.telemetry.exporters.prometheus.naming:identifying_labels": "sextant.prometheus.otlptranslator.resources:identifying_labels",
    "sextant.telemetry.exporters.prometheus.naming:kind_of": "sextant.prometheus.otlptranslator.points:kind_of",
    "sextant.telemetry.exporters.prometheusremotewrite.histograms:CUSTOM_BUCKETS": "sextant.prometheus.model.histogram:CUSTOM_BUCKETS",
    "sextant.telemetry.extensions.basicauth.extension:MOST_KNOWN": "sextant.wire.http.passwords:MAX_CACHED",
    "sextant.wire.grpc.protofields:varint": "sextant.wire.proto.codec:encode_varint",
    "sextant.api.strategies.policy:DefinitionStrategy": "CRDStrategy",
    "sextant.api.strategies.immutable:FixedSpecStrategy": "ImmutableSpecStrategy",
    "sextant.api.strategies.immutable:DriverStrategy": "CSIDriverStrategy",
    "sextant.api.strategies.podgroups:WorkloadStrategy": "PodGroupWorkloadStrategy",
    "sextant.apiserver.admission.chain:PassivePlugin": "BasePlugin",
    "sextant.apiserver.admission.config_cache:Followed": "ConfigCache",
    "sextant.apiserver.admission.expressions:Conditions": "MatchConditions",
    "sextant.apiserver.admission.expressions:at_once": "run_without_suspending",
    "sextant.apiserver.admission.normalization:shaped": "prune_and_default",
    "sextant.apiserver.admission.normalization:replaced": "replace_object",
    "sextant.apiserver.admission.reinvocation:Rounds": "ReinvocationContext",
    "sextant.apiserver.aggregation.backend:Backend": "APIServiceProxy",
    "sextant.apiserver.authn.impersonation:Wanted": "ImpersonationRequest",
    "sextant.apiserver.authn.serviceaccount:TokenOrder": "TokenSpec",
    "sextant.apiserver.authn.serviceaccount:Reference": "BoundObjectReference",
    "sextant.apiserver.authn.tokens:TokenAnswer": "TokenResult",
    "sextant.apiserver.cache.collection:KindStorage": "ResourceStorage",
    "sextant.apiserver.cache.reader:Listed": "ListResult",
    "sextant.apiserver.cache.reader:Reader": "ListReader",
    "sextant.apiserver.crd.rules:Node": "RuleNode",
    "sextant.apiserver.flowcontrol.seats:Level": "PriorityLevel",
    "sextant.apiserver.flowcontrol.seats:Seats": "SeatAllocator",
    "sextant.apiserver.handlers.cooperative:Turns": "TimeSlice",
    "sextant.apiserver.handlers.patch_errors:inapplicable": "json_patch_error",
    "sextant.apiserver.handlers.patch_errors:unusable": "invalid_result_error",
    "sextant.apiserver.objects.cel_timeslices:paced": "run_in_slices",
    "sextant.apiserver.objects.contract:Written": "WriteResult",
    "sextant.apiserver.objects.deletion:Outcome": "DeletionAction",
    "sextant.apiserver.objects.deletion:Verdict": "DeletionDecision",
    "sextant.apiserver.openapi.operations:Described": "DescribedResource",
    "sextant.apiserver.policies.compiled:Compiled": "CompiledPolicy",
    "sextant.apiserver.policies.compiled:Policies": "PolicyCache",
    "sextant.apiserver.policies.compiled:worded": "evaluate_message",
    "sextant.apiserver.policies.dispatcher:Asked": "PolicyInvocation",
    "sextant.apiserver.policies.validating:Finding": "PolicyViolation",
    "sextant.apiserver.proxy.link_rewriter:ProxiedLinks": "LinkRewriter",
    "sextant.apiserver.proxy.passthrough:answered": "error_from_upstream",
    "sextant.apiserver.request.body:complain": "apply_field_validation",
    "sextant.apiserver.request.negotiation:Accepted": "ResponseFormat",
    "sextant.apiserver.subresources.pods:charged": "decrement_budget",
    "sextant.apiserver.webhooks.admission:Hook": "Webhook",
    "sextant.apiserver.webhooks.admission:Seen": "VersionedRequest",
    "sextant.apiserver.webhooks.review:Answer": "AdmissionResponse",
    "sextant.controllers.autoscaling.behavior:History": "ScaleHistory",
    "sextant.controllers.autoscaling.replicas:Workload": "ReplicaCalculator",
    "sextant.controllers.autoscaling.usage:Subject": "ContainerKey",
    "sextant.controllers.cronjob.planning:Due": "MissedSchedules",
    "sextant.controllers.cronjob.planning:what_is_due": "most_recent_schedule",
    "sextant.controllers.disruption:UncountableError": "UnknownScaleError",
    "sextant.controllers.disruption:Scales": "ScaleFinder",
    "sextant.controllers.garbage.decisions:Verdict": "CollectionDecision",
    "sextant.controllers.garbage.graph:Attention": "PendingWork",
    "sextant.controllers.history:History": "ControllerHistory",
    "sextant.controllers.incremental_sums:Tally": "IncrementalSum",
    "sextant.controllers.job.accounting:Ledger": "PodCounters",
    "sextant.controllers.job.accounting:take_stock": "update_counters",
    "sextant.controllers.job.failures:Ending": "FinishedCondition",
    "sextant.controllers.job.perindex:look_at": "index_failures",
    "sextant.controllers.ownership:Claims": "AdoptionPlan",
    "sextant.controllers.ownership:Claimer": "ControllerRefManager",
    "sextant.controllers.podcontrol:Owned": "OwnedPods",
    "sextant.controllers.quotas:is_other_usage": "affects_usage",
    "sextant.controllers.statefulset.planning:Situation": "StatefulSetState",
    "sextant.controllers.statefulset.planning:Step": "StatefulSetPlan",
    "sextant.client.controller.reconciliation:Surroundings": "OperatorDependencies",
    "sextant.client.workqueue:QueuePolicy": "QueueState",
    "sextant.client.workqueue:DelayPolicy": "DelayedKeys",
    "sextant.apimachinery.cel:Least": "MinimumCost",
    "sextant.apimachinery.cel.cost_bound:Least": "MinimumCost",
    "sextant.apimachinery.cel:Maker": "Compiler",
    "sextant.apimachinery.cel.evaluation:Maker": "Compiler",
    "sextant.apimachinery.cel.evaluation:turn_cost": "iteration_cost",
    "sextant.apimachinery.cel.library.authorization:Question": "PendingCheck",
    "sextant.apimachinery.cel.syntax:Loop": "Comprehension",
    "sextant.apimachinery.managedfields:Writer": "ManagerKey",
    "sextant.apimachinery.managedfields:Owned": "VersionedSet",
    "sextant.apimachinery.managedfields:misfit": "schema_mismatch_error",
}
"""Old name to new name. The module is given by its current path, or by its old one if it was split or removed.

- ``"module:Old": "New"``, or ``"other.module:New"`` if the name moved to another module;
- ``"module:Class.old": "new"`` for a method or attribute;
- ``"module:function(old)": "new"`` for a keyword argument, also of ``Class.method`` and of ``Class`` itself.
"""


def _new_path(name: str) -> str | tuple[str, ...] | None:
    """Return where the module ``name`` is today, or None if no rule leads to an existing module."""
    if name in MOVED:
        return MOVED[name]
    prefix = name
    while prefix := prefix.rpartition(".")[0]:
        if isinstance(package := MOVED.get(prefix), str):
            path = package + name.removeprefix(prefix)
            return path if find_spec(path) else None
    return None


def _add_old_names(module: ModuleType, renames: dict[str, str]) -> None:
    """Add aliases to a module. Those of top-level names are resolved on first use, so they import nothing early."""
    fallback = vars(module).get("__getattr__")

    def find_alias(name: str) -> Any:
        if name in renames:
            home, _, new = renames[name].rpartition(":")
            return _lookup(import_module(home) if home else module, new)
        if fallback is None:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return fallback(name)

    vars(module)["__getattr__"] = find_alias
    for old, new in renames.items():
        path, _, keyword = old.removesuffix(")").partition("(")
        if keyword and isinstance(_lookup(module, path), type):
            path += ".__init__"
        owner_path, _, member = path.rpartition(".")
        owner = _lookup(module, owner_path)
        if keyword:
            setattr(owner, member, _with_old_keyword(vars(owner)[member], keyword, new))
        elif owner_path:
            setattr(owner, member, _MemberAlias(new))


def _lookup(root: Any, path: str) -> Any:
    for name in filter(None, path.split(".")):
        root = getattr(root, name)
    return root


def _with_old_keyword(function: Callable[..., Any], old: str, new: str) -> Callable[..., Any]:
    @wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        if old in keywords:
            keywords[new] = keywords.pop(old)
        return function(*arguments, **keywords)

    return call


class _MemberAlias:
    """Descriptor that forwards an old method or attribute name to the new one."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> Any:
        return getattr(owner if instance is None else instance, self._name)

    def __set__(self, instance: object, value: Any) -> None:
        setattr(instance, self._name, value)


class _AliasingLoader:
    """Wraps a module's real loader, and adds the old names once the module has run."""

    def __init__(self, loader: Any, renames: dict[str, str]) -> None:
        self._loader = loader
        self._renames = renames

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        _add_old_names(module, self._renames)


class MovedModules:
    """Import hook that applies ``MOVED`` and ``RENAMED``."""

    def __init__(self) -> None:
        self._renames: dict[str, dict[str, str]] = {}
        for key, new in RENAMED.items():
            module, _, old = key.partition(":")
            self._renames.setdefault(module, {})[old] = new

    def find_spec(self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        if not name.startswith("sextant."):
            return None
        # importlib.abc.Loader is not the loaders' base class, as importing it would slow every start
        if _new_path(name) is not None:
            return ModuleSpec(name, self, is_package=True)  # type: ignore[arg-type]
        if name in self._renames and (spec := PathFinder.find_spec(name, _path)):
            spec.loader = _AliasingLoader(spec.loader, self._renames[name])  # type: ignore[assignment]
            return spec
        return None

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        paths = _new_path(name) or ()
        targets = [import_module(path) for path in ((paths,) if isinstance(paths, str) else paths)]
        if isinstance(paths, str) and not hasattr(targets[0], "__path__"):
            sys.modules[name] = targets[0]
            return

        # An old package stays a separate object, because its submodules may have moved to different packages.
        def find_attribute(attribute: str) -> Any:
            if f"{name}.{attribute}" in MOVED:
                return import_module(f"{name}.{attribute}")
            for target in targets:
                if hasattr(target, attribute):
                    return getattr(target, attribute)
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")

        for target in reversed(targets):
            members = vars(target).items()
            vars(module).update(
                {key: value for key, value in members if not key.startswith("__") and f"{name}.{key}" not in MOVED}
            )
        vars(module)["__getattr__"] = find_attribute
        _add_old_names(module, self._renames.get(name, {}))


def install() -> None:
    """Register the hook first, or a module of a moved package would be loaded a second time under its old name."""
    sys.meta_path.insert(0, MovedModules())
