"""Builds scrape targets from discovered labels: relabeling, URL, interval and timeout."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib import relabel
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.config.scalars import Duration
from sextant._shared.promlib.discovery.target_group import ADDRESS, META, TargetGroup
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._shared.promlib.model.names import is_text
from sextant._shared.promlib.scrape.config import ScrapeConfig, check_address
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.urls import build_url

SCHEME: Final = "__scheme__"
PATH: Final = "__metrics_path__"
INTERVAL: Final = "__scrape_interval__"
TIMEOUT: Final = "__scrape_timeout__"
UNIX_SOCKET: Final = "__unix_socket__"
CONVERT_CLASSIC: Final = "__convert_classic_histograms_to_nhcb__"
KEEP_CLASSIC: Final = "__always_scrape_classic_histograms__"
NATIVE: Final = "__scrape_native_histograms__"
_PARAMETER: Final = "__param_"
_FLAGS: Final = {
    CONVERT_CLASSIC: "convert classic histograms to nhcb",
    KEEP_CLASSIC: "always scrape classic histograms",
    NATIVE: "scrape native histograms",
}
_TRUE: Final = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FALSE: Final = frozenset({"0", "f", "F", "FALSE", "false", "False"})


class TargetError(SextantError):
    """A target's labels do not give a valid address or valid scrape parameters."""


@dataclass(frozen=True, slots=True)
class Target:
    """A scrape target. Equal targets are deduplicated."""

    all_labels: Labels
    """All labels after relabeling, including those that begin with ``__``."""
    labels: Labels
    """The labels that are attached to samples."""
    url: str
    interval: Duration
    timeout: Duration
    unix_socket: str = ""
    egress: EgressPolicy | None = field(default=None, compare=False, repr=False)

    def flag(self, name: str) -> bool:
        return dict(self.all_labels).get(name, "") in _TRUE


def discovered_labels(job: ScrapeConfig, group: TargetGroup, target: Mapping[str, str]) -> dict[str, str]:
    """Return a target's labels before relabeling: its own, its target group's and the job's defaults."""
    labels = {
        "job": job.job_name,
        INTERVAL: str(job.scrape_interval),
        TIMEOUT: str(job.scrape_timeout),
        PATH: job.metrics_path,
        SCHEME: job.scheme,
        CONVERT_CLASSIC: str(bool(job.convert_classic_histograms_to_nhcb)).lower(),
        KEEP_CLASSIC: str(bool(job.always_scrape_classic_histograms)).lower(),
        NATIVE: str(bool(job.scrape_native_histograms)).lower(),
        **{f"{_PARAMETER}{name}": values[0] for name, values in job.params.items() if values},
    }
    given = {**group.labels, **target}
    labels.update((name, value) for name, value in given.items() if value)
    return {name: value for name, value in labels.items() if value}


def make_target(job: ScrapeConfig, discovered: Mapping[str, str]) -> Target | None:
    """Relabel discovered labels into a target. Return None if relabeling drops it.

    Raises:
        TargetError: the resulting labels are invalid.

    """
    labels = dict(discovered)
    if not relabel.apply(job.relabel_configs, labels):
        return None
    address = labels.get(ADDRESS, "")
    if not address and not labels.get(UNIX_SOCKET):
        raise TargetError("no address")
    try:
        check_address(address)
    except SettingsError as error:
        raise TargetError(str(error)) from error
    interval, timeout = _time(labels, INTERVAL, "interval"), _time(labels, TIMEOUT, "timeout")
    if timeout > interval:
        raise TargetError(
            "scrape timeout cannot be greater than scrape interval "
            f"({quote(labels[TIMEOUT])} > {quote(labels[INTERVAL])})"
        )
    for name, words in _FLAGS.items():
        if labels.get(name, "true") not in _TRUE | _FALSE:
            raise TargetError(f"error parsing {words}: invalid syntax: {quote(labels[name])}")
    kept = {name: value for name, value in labels.items() if not name.startswith(META)}
    kept.setdefault("instance", address)
    for name, value in kept.items():
        if not is_text(value):
            raise TargetError(f"invalid label value for {quote(name)}: {quote(value)}")
    all_labels = labels_of(kept)
    public = tuple((name, value) for name, value in all_labels if not name.startswith("__"))
    return Target(all_labels, public, _url(job, kept), interval, timeout, kept.get(UNIX_SOCKET, ""))


def _time(labels: Mapping[str, str], name: str, word: str) -> Duration:
    try:
        value = Duration.parse(labels.get(name, ""))
    except ValueError as error:
        raise TargetError(f"error parsing scrape {word}: {error}") from error
    if not value:
        raise TargetError(f"scrape {word} cannot be 0")
    return value


def _url(job: ScrapeConfig, labels: Mapping[str, str]) -> str:
    parameters = {name: list(values) for name, values in job.params.items()}
    for name, value in labels.items():
        if name.startswith(_PARAMETER):
            parameters.setdefault(name.removeprefix(_PARAMETER), [""])[:1] = [value]
    query = [(name, value) for name, values in sorted(parameters.items()) for value in values]
    return build_url(labels.get(SCHEME, "http"), labels.get(ADDRESS) or "localhost", labels.get(PATH, ""), query)
