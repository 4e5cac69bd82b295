"""The factory of ``resource_detection``."""

import os

from sextant.telemetry.component import ALL_SIGNALS, Consumer, Settings, Signal, processor
from sextant.telemetry.processors.resource_detection._endpoints import with_default_endpoints
from sextant.telemetry.processors.resource_detection.config import ResourceDetectionConfig
from sextant.telemetry.processors.resource_detection.processor import ResourceDetection


def build(_: Signal, config: ResourceDetectionConfig, settings: Settings, next_: Consumer) -> ResourceDetection:
    return ResourceDetection(with_default_endpoints(config, os.environ), settings, next_)


FACTORY = processor("resource_detection", ResourceDetectionConfig, build, ALL_SIGNALS)
