"""Loads a collector configuration from its URIs, and validates its pipeline graph."""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace

from msgspec import structs

from sextant._systems.collector.catalog import Catalog
from sextant._systems.collector.config import CollectorConfig, CollectorConfigError, ConfiguredComponent, read_config
from sextant._systems.collector.confmap.documents import ConfmapError
from sextant._systems.collector.confmap.providers import providers
from sextant._systems.collector.confmap.resolver import Resolver
from sextant._systems.collector.exporterhelper.config import BatchConfig, QueueConfig
from sextant._systems.collector.feature_gates import APPEND_LISTS, NO_PIPELINES, PROFILES, QUEUE_BATCHES
from sextant._systems.collector.pipeline.graph import plan_of
from sextant._systems.collector.pipeline.plan import PlanError

logger = logging.getLogger("sextant.telemetry")


async def load_config(
    uris: Sequence[str],
    catalog: Catalog,
    gates: Mapping[str, bool],
    *,
    environ: Mapping[str, str] | None = None,
    is_planned: bool = True,
) -> CollectorConfig:
    """Load, merge and validate the collector configuration at ``uris``.

    ``gates`` has the state of each feature gate, and ``environ`` replaces the process environment. With ``is_planned``,
    also check that the pipelines can be connected.

    Raises:
        SextantError: the configuration is invalid; the message follows otelcol's.

    """
    try:
        resolver = Resolver(uris, providers(logger, environ), appends_lists=gates[APPEND_LISTS])
        raw = await resolver.resolve()
    except ConfmapError as error:
        raise CollectorConfigError(f"failed to get config: cannot resolve the configuration: {error}") from error
    config = read_config(
        raw, catalog, allows_no_pipelines=gates[NO_PIPELINES], allows_profiles=gates.get(PROFILES, False)
    )
    if gates[QUEUE_BATCHES]:
        exporters = {id_: _batching(one) for id_, one in config.components["exporters"].items()}
        config = replace(config, components={**config.components, "exporters": exporters})
    if is_planned:
        check_plan(config)
    return config


def _batching(exporter: ConfiguredComponent) -> ConfiguredComponent:
    """Return the exporter with default batching on its sending queue, unless the queue has batch settings."""
    queue = getattr(exporter.config, "sending_queue", None)
    if not isinstance(queue, QueueConfig) or queue.batch is not None:
        return exporter
    batch = (
        BatchConfig(min_size=min(BatchConfig().min_size, queue.queue_size)) if queue.sizer == "items" else BatchConfig()
    )
    return replace(exporter, config=structs.replace(exporter.config, sending_queue=structs.replace(queue, batch=batch)))


def check_plan(config: CollectorConfig) -> None:
    """Check the pipeline graph without creating components.

    Raises:
        CollectorConfigError: the graph is invalid.

    """
    try:
        plan_of(config)
    except PlanError as error:
        raise CollectorConfigError(f"failed to build pipelines: {error}") from error
