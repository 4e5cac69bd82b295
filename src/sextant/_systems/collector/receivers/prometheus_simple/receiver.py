"""The ``prometheus_simple`` receiver: translates one target's settings to a ``prometheus`` receiver configuration."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from sextant._shared.foundation.path_access import NoAccess, ReadPath
from sextant._systems.collector.component import Config, Consumer, Duration, Settings, Signal
from sextant._systems.collector.receivers.prometheus.config import PrometheusReceiverConfig
from sextant._systems.collector.receivers.prometheus.receiver import PrometheusReceiver

_ACCOUNT: Final = "/var/run/secrets/kubernetes.io/serviceaccount"


class TargetTLS(Config, frozen=True):
    """TLS settings of the target. ``insecure`` disables TLS unless a CA is configured."""

    insecure: bool = True
    insecure_skip_verify: bool = False
    ca_file: ReadPath[str] = ""
    cert_file: ReadPath[str] = ""
    key_file: ReadPath[str] = ""


class SimpleConfig(Config, frozen=True):
    """Configuration of ``prometheus_simple``: the target and how to scrape it."""

    endpoint: str = "localhost:9090"
    collection_interval: Duration = Duration(10)
    metrics_path: NoAccess[str] = "/metrics"
    params: dict[str, list[str]] = msgspec.field(default_factory=dict)
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    job_name: str = ""
    use_service_account: bool = False
    tls: TargetTLS = TargetTLS()

    def __post_init__(self) -> None:
        if any(name.startswith("__") for name in self.labels):
            raise ValueError("labels that begin with __ are reserved")
        if not self.metrics_path.startswith("/"):
            raise ValueError(f'metrics_path must begin with /, found "{self.metrics_path}"')
        self.whole()

    def whole(self) -> PrometheusReceiverConfig:
        interval = f"{round(self.collection_interval * 1000)}ms"
        job: dict[str, Any] = {
            "job_name": self.job_name or f"prometheus_simple/{self.endpoint}",
            "scrape_interval": interval,
            "scrape_timeout": interval,
            "metrics_path": self.metrics_path,
            "params": self.params,
            "follow_redirects": False,
            "static_configs": [{"targets": [self.endpoint], "labels": self.labels}],
        }
        if self.tls.ca_file or not self.tls.insecure:
            tls = {key: value for key, value in msgspec.structs.asdict(self.tls).items() if value and key != "insecure"}
            job |= {"scheme": "https", "tls_config": tls}
        if self.use_service_account:
            job["authorization"] = {"credentials_file": f"{_ACCOUNT}/token"}
        return PrometheusReceiverConfig(config={"scrape_configs": [job]})


def build(config: SimpleConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> PrometheusReceiver:
    return PrometheusReceiver(config.whole(), settings, next_)
