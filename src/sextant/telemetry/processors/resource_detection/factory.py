"""The factory of ``resource_detection``."""

from sextant.telemetry.component import ALL_SIGNALS, Consumer, Settings, Signal, processor
from sextant.telemetry.processors.resource_detection.config import ResourceDetectionConfig
from sextant.telemetry.processors.resource_detection.processor import ResourceDetection


def build(_: Signal, config: ResourceDetectionConfig, settings: Settings, next_: Consumer) -> ResourceDetection:
    return ResourceDetection(config, settings, next_)


FACTORY = processor("resource_detection", ResourceDetectionConfig, build, ALL_SIGNALS)
