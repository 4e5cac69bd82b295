"""The keys of containerd's ``config.toml`` that are not applied. A table stands for all keys in it.

Only a hint is ignored. A key that protects something or changes a result is refused, unless it asks for what is done.
"""

import os
from fnmatch import fnmatchcase

from sextant._shared.foundation.reasons import by_name

KEYS = by_name(
    {
        "the service manager decides this for the process": "oom_score cgroup",
        "`TMPDIR` decides": "temp",
        "the API is served on one Unix socket, which belongs to the runtime's user": """
            grpc.tcp_tls_ca grpc.tcp_tls_cert grpc.tcp_tls_key
            grpc.tcp_tls_common_name disable_tcp_service ttrpc
        """,
        "there is no Go profiler or tracing": "debug.address debug.uid debug.gid debug.log_trace_id",
        "the runtime has no listener for metrics": "metrics",
        "these limits are fixed": """
            grpc.max_recv_message_size grpc.max_send_message_size timeouts
            drain_exec_sync_io_timeout max_container_log_line_size
        """,
        "plug-ins are Python packages, not other processes": "proxy_plugins stream_processors",
        "there is one way to pull and unpack, which is not tunable": """
            max_concurrent_downloads concurrent_layer_fetch_buffer image_pull_progress_timeout image_pull_with_sync_fs
            use_local_image_pull disable_snapshot_annotations discard_unpacked_layers
        """,
        "sandboxes are built in, and need no image": """
            sandbox_image pinned_images.sandbox disable_pause_image_pull netns_mounts_under_state_dir
        """,
        "one CNI configuration is used, and loopback is set up without a plug-in": """
            cni.setup_serially cni.use_internal_loopback
        """,
        "the cgroup driver is cgroupfs": "SystemdCgroup systemd_cgroup",
        "a container's streams are always pipes": "io_type",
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

REFUSED: dict[str, tuple[object, ...]] = dict.fromkeys(
    """
    base_runtime_spec cgroup_writable cni.conf_template cni_conf_dir configs container_annotations default_runtime
    device_ownership_from_security_context disable_proc_mount enable_selinux enable_tls_streaming grpc.tcp_address
    mirrors no_pivot pinned_images pod_annotations privileged_without_host_devices registry.auths registry.headers
    runtime_engine runtime_platforms runtimes.*.options unset_seccomp_profile untrusted_workload_runtime
    io.containerd.nri.v1.nri.default_validator.enable io.containerd.transfer.v1.local.config_path
    io.containerd.snapshotter.v1.overlayfs.mount_options io.containerd.snapshotter.v1.overlayfs.root_path
    io.containerd.snapshotter.v1.native.root_path blockio_config_file rdt_config_file
    """.split(),  # noqa: SIM905 - easier to read
    (),
) | {
    "cni.ip_pref": ("ipv4",),
    "cni.max_conf_num": (1,),
    "cni_max_conf_num": (1,),
    "content_sharing_policy": ("shared",),
    "grpc.gid": (os.getegid(),),
    "grpc.uid": (os.geteuid(),),
    "image_decryption": ("node",),
    "runtimes.*.snapshotter": ("overlayfs",),
    "sandbox_mode": ("podsandbox",),
    "sandboxer": ("podsandbox",),
    "stream_idle_timeout": ("4h", "4h0m0s"),
}
"""With the values that are accepted, besides false and the empty ones. They are containerd's defaults."""


def is_refused(path: str, value: object) -> bool:
    """Whether the dotted key ``path`` has a value that would protect something or change a result."""
    if any(_is_at(path, key) for key in KEYS):
        return False
    # True equals 1, so the texts are compared
    return any(_is_at(path, key) and repr(value) not in map(repr, accepted) for key, accepted in REFUSED.items())


def explained(path: str) -> str:
    """Return a dotted key with the reason why it has no effect."""
    reasons = (reason for key, reason in KEYS.items() if _is_at(path, key))
    is_default = any(_is_at(path, key) for key in REFUSED)
    return f"{path} ({next(reasons, 'the only value that is supported' if is_default else 'unknown key')})"


def _is_at(path: str, key: str) -> bool:
    return fnmatchcase(f".{path}.", f"*.{key}.*")
