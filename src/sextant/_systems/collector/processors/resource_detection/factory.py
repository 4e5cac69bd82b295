"""The factory of ``resource_detection``."""

import os

from sextant._systems.collector.component import ALL_SIGNALS, Consumer, Settings, Signal, processor
from sextant._systems.collector.processors.resource_detection.config import ResourceDetectionConfig
from sextant._systems.collector.processors.resource_detection.endpoints import with_default_endpoints
from sextant._systems.collector.processors.resource_detection.processor import ResourceDetection


def build(_: Signal, config: ResourceDetectionConfig, settings: Settings, next_: Consumer) -> ResourceDetection:
    return ResourceDetection(with_default_endpoints(config, os.environ), settings, next_)


FACTORY = processor("resource_detection", ResourceDetectionConfig, build, ALL_SIGNALS)
