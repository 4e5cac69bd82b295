"""Why each of the flags in ``WITHOUT_EFFECT`` has none."""

from sextant._shared.foundation.reasons import by_name

REASONS = by_name(
    {
        "there is no Go profiler or klog": "profiling contention-profiling vmodule log-flush-frequency",
        "caching, encoding and deletion are not tunable": """
            watch-cache watch-cache-sizes default-watch-cache-size delete-collection-workers storage-media-type
            lease-reuse-duration-seconds
        """,
        "the way to kubelets and extension servers is fixed": """
            enable-aggregator-routing kubelet-preferred-address-types kubelet-timeout
        """,
        "the way in which the server announces its address is fixed": """
            apiserver-count external-hostname
        """,
        "listening and shutting down are not tunable": """
            goaway-chance permit-address-sharing shutdown-delay-duration shutdown-send-retry-after
            shutdown-watch-termination-grace-period
        """,
        "health checks and the store's metrics have fixed timing": """
            livez-grace-period etcd-count-metric-poll-period etcd-db-metric-poll-interval etcd-healthcheck-timeout
            etcd-readycheck-timeout
        """,
        "the rule for a token's lifetime is fixed": "service-account-extend-token-expiration",
        "rotated audit logs are not compressed": "audit-log-compress",
    }
)
