"""The keys of containerd's ``config.toml`` that have no effect here. A table stands for all keys in it."""

from fnmatch import fnmatchcase

from sextant.foundation._reasons import by_name

KEYS = by_name(
    {
        "the service manager decides this for the process": "oom_score cgroup",
        "`TMPDIR` decides": "temp",
        "the API is served on one Unix socket, which belongs to the runtime's user": """
            grpc.uid grpc.gid grpc.tcp_address grpc.tcp_tls_ca grpc.tcp_tls_cert grpc.tcp_tls_key
            grpc.tcp_tls_common_name disable_tcp_service ttrpc
        """,
        "there is no Go profiler or tracing": "debug.address debug.uid debug.gid debug.log_trace_id",
        "the runtime has no listener for metrics": "metrics",
        "these limits are fixed": """
            grpc.max_recv_message_size grpc.max_send_message_size timeouts stream_idle_timeout
            drain_exec_sync_io_timeout max_container_log_line_size
        """,
        "plug-ins are Python packages, not other processes": "proxy_plugins stream_processors",
        "there is one way to pull and unpack, which is not tunable": """
            max_concurrent_downloads concurrent_layer_fetch_buffer image_pull_progress_timeout image_pull_with_sync_fs
            use_local_image_pull disable_snapshot_annotations discard_unpacked_layers
        """,
        "logins come from the client, and headers from `hosts.toml`": "registry.auths registry.headers",
        "encrypted images are not supported": "image_decryption",
        "sandboxes are built in, and need no image": """
            sandbox_image pinned_images sandboxer sandbox_mode disable_pause_image_pull netns_mounts_under_state_dir
        """,
        "all handlers share one snapshotter and one network": """
            runtime_platforms runtimes.*.snapshotter cni_conf_dir cni_max_conf_num
        """,
        "one CNI configuration is used, as it is": """
            cni.max_conf_num cni.setup_serially cni.conf_template cni.ip_pref cni.use_internal_loopback
        """,
        "the cgroup driver is cgroupfs": "SystemdCgroup systemd_cgroup",
        "of a handler's options, only runc's `BinaryName` is passed on": "runtimes.*.options io_type no_pivot",
        "how a container's OCI spec is made is not tunable": """
            pod_annotations container_annotations cgroup_writable disable_proc_mount
            device_ownership_from_security_context
        """,
        "the runtime finds out what the host allows": "restrict_oom_score_adj disable_cgroup",
        "limits of huge pages are passed on only if they are above 0": """
            tolerate_missing_hugetlb_controller disable_hugetlb_controller
        """,
        "there are no block I/O classes, RDT classes or checkpoints": """
            ignore_blockio_not_enabled_errors ignore_rdt_not_enabled_errors enable_criu
        """,
        "they qualify a setting that is refused": """
            selinux_category_range x509_key_pair_streaming privileged_without_host_devices_all_devices_allowed
        """,
        "the collection of statistics is not tunable": "stats_collect_period stats_retention_period",
        "no deprecations are reported": "ignore_deprecation_warnings",
    }
)


def explained(path: str) -> str:
    """Return a dotted key with the reason why it has no effect."""
    reasons = (reason for key, reason in KEYS.items() if fnmatchcase(f".{path}.", f"*.{key}.*"))
    return f"{path} ({next(reasons, 'unknown key')})"
