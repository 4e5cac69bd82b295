"""The fields of Istio's MeshConfig that are only hints and have no effect here, each with its reason."""

from typing import Final

from sextant._shared.foundation.reasons import by_name

MESH_FIELDS: Final = by_name(
    {
        "there is no ambient mode, and one cluster": "hboneIdleTimeout serviceSettings serviceScopeConfigs",
        "a Telemetry or `defaultProviders` turns traces and logs on and off": """
            enableTracing enableEnvoyAccessLogService
        """,
        "listeners have no access log of their own": "disableEnvoyListenerLog",
        "localities are balanced by `localityLbSetting`": "zoneAwareLbSetting",
        "Envoy's default rate applies": "dnsRefreshRate",
        "metrics have the clusters' own names": "inboundClusterStatName outboundClusterStatName",
    }
)
PROXY_FIELDS: Final = by_name(
    {
        "they configure pilot-agent, which does not run": "binaryPath configPath readinessProbe",
        "Envoy's bootstrap and flags are fixed": """
            drainDuration fileFlushInterval fileFlushMinSizeKb meshId serviceCluster tracingServiceName
        """,
        "deprecated in Istio": "availabilityZone discoveryRefreshDelay envoyMetricsServiceAddress zipkinAddress",
        "all metrics are kept, and served to Prometheus in one form": """
            envoyMetricsService extraStatTags proxyStatsMatcher statNameLength statsCompression statsdUdpAddress
        """,
        "use an `envoyOtelAls` provider": "envoyAccessLogService",
        "injected proxies always reach the control plane over TLS": "controlPlaneAuthPolicy",
        "the image is upstream Envoy, or that of `--proxyImage`": "image privateKeyProvider",
    }
)
"""Those of ``defaultConfig``."""


def explained(paths: list[str]) -> str:
    """Join the paths of ignored fields for a warning, with the reasons that are known."""
    reasons = MESH_FIELDS | {f"defaultConfig.{name}": reason for name, reason in PROXY_FIELDS.items()}
    return ", ".join(f"{path} ({reasons[path]})" if path in reasons else path for path in paths)
