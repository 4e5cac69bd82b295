"""The servers that the Collector's detectors ask by default. No I/O."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from sextant._systems.collector.processors.resource_detection.config import ResourceDetectionConfig

_METADATA_SERVER: Final = "http://169.254.169.254"


def with_default_endpoints(config: ResourceDetectionConfig, environ: Mapping[str, str]) -> ResourceDetectionConfig:
    """Give an endpoint to each listed detector that has none, unless the environment rules its platform out."""
    aws = environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") or _METADATA_SERVER
    if environ.get("AWS_EC2_METADATA_DISABLED", "").lower() == "true":
        aws = ""
    google_host = environ.get("GCE_METADATA_HOST")
    defaults = {
        "docker": environ.get("DOCKER_HOST") or "unix:///var/run/docker.sock",
        "ec2": aws,
        "gcp": f"http://{google_host}" if google_host else _METADATA_SERVER,
        "azure": _METADATA_SERVER,
    }
    if environ.get("KUBERNETES_SERVICE_HOST"):
        defaults |= {"eks": aws, "aks": _METADATA_SERVER}
    for name in defaults.keys() & set(config.detectors):
        section = getattr(config, name)
        config = replace(config, **{name: replace(section, endpoint=section.endpoint or defaults[name])})
    return config
