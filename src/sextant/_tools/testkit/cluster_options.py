"""The cluster that a session's options describe."""

from pathlib import Path

from sextant._tools.simulation.cluster import ClusterOptions
from sextant._tools.testkit.options import SessionOptions


def cluster_options(options: SessionOptions, audit_log: Path | None = None) -> ClusterOptions:
    create = ClusterOptions.api_only if options.api_only else ClusterOptions
    return create(
        options.controllers,
        listen=True,
        api_endpoints=True,
        nodes=options.nodes,
        pod_rules=options.pod_rules,
        audit_log=audit_log,
        ip_families=options.ip_families,
        kubernetes_version=options.kubernetes_version,
        system_pods=options.system_pods,
        cert_manager=options.cert_manager,
    )
