"""A block's ``meta.json``, in Prometheus' form, so that tools which list blocks understand it."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from sextant._systems.prometheus.tsdb.core.errors import CorruptionError


@dataclass(frozen=True, slots=True)
class Stats:
    """Block statistics. ``chunks`` counts pages."""

    samples: int = 0
    series: int = 0
    chunks: int = 0
    histograms: int = 0
    """How many of the samples are native histograms."""
    tombstones: int = 0


@dataclass(frozen=True, slots=True)
class Compaction:
    """A block's compaction history. ``level`` is 0 for a flushed head, and grows with each compaction."""

    level: int = 0
    sources: Sequence[str] = ()
    """The ULIDs of the original blocks that the samples were first written to."""
    parents: Sequence[str] = field(default_factory=tuple)
    """The blocks that this one replaces. Any that survive a crash are deleted."""


@dataclass(frozen=True, slots=True)
class BlockMeta:
    """Block metadata. Times are in milliseconds, and ``end`` is exclusive."""

    ulid: str
    start: int
    end: int
    stats: Stats = field(default_factory=Stats)
    compaction: Compaction = field(default_factory=Compaction)


def encode_meta(meta: BlockMeta) -> bytes:
    stats = meta.stats
    document = {
        "ulid": meta.ulid,
        "minTime": meta.start,
        "maxTime": meta.end,
        "stats": {
            "numSamples": stats.samples,
            "numFloatSamples": stats.samples - stats.histograms,
            "numHistogramSamples": stats.histograms,
            "numSeries": stats.series,
            "numChunks": stats.chunks,
        },
        "compaction": {
            "level": meta.compaction.level + 1,
            "sources": list(meta.compaction.sources or (meta.ulid,)),
            "parents": [{"ulid": parent, "minTime": 0, "maxTime": 0} for parent in meta.compaction.parents],
        },
        "version": 1,
    }
    return orjson.dumps(document, option=orjson.OPT_INDENT_2)


def read_meta(directory: Path) -> BlockMeta:
    """Read the ``meta.json`` of a Sextant or Prometheus block.

    Raises:
        CorruptionError: the file is missing or invalid.

    """
    path = directory / "meta.json"
    try:
        document: dict[str, Any] = orjson.loads(path.read_bytes())
        stats = document.get("stats", {})
        compaction = document.get("compaction", {})
        return BlockMeta(
            str(document["ulid"]),
            int(document["minTime"]),
            int(document["maxTime"]),
            Stats(
                stats.get("numSamples", 0),
                stats.get("numSeries", 0),
                stats.get("numChunks", 0),
                stats.get("numHistogramSamples", 0),
                stats.get("numTombstones", 0),
            ),
            Compaction(
                compaction.get("level", 1) - 1,
                tuple(compaction.get("sources", ())),
                tuple(parent["ulid"] for parent in compaction.get("parents") or ()),
            ),
        )
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as exc:
        raise CorruptionError(f"{path}: {exc}") from exc
