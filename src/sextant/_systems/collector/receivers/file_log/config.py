"""Configuration of the ``file_log`` receiver."""

import logging
from typing import Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.foundation.path_access import ReadPath
from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.receivers.file_log.matcher import Criteria, Ordering
from sextant._systems.collector.receivers.stanza.operators.base import template
from sextant._systems.collector.receivers.stanza.outputs.config import Operators
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._systems.collector.receivers.stanza.sizes import ByteSize
from sextant._systems.collector.receivers.stanza.splitter import Multiline, Splitter

LEAST_FINGERPRINT = 16


class Header(Config, frozen=True):
    """``header``: lines at the start of a file that operators parse into attributes for its records."""

    pattern: str = ""
    metadata_operators: Operators = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.metadata_operators:
            raise ValueError("at least one operator must be specified for `metadata_operators`")
        LogPipeline(
            self.metadata_operators, logging.getLogger("sextant.telemetry.receivers.file_log.config"), warns=False
        )
        try:
            Regex(self.pattern)
        except PatternError as error:
            raise ValueError(f"failed to compile `pattern`: {error}") from error


class FileLogConfig(Config, frozen=True):
    """Configuration of the ``file_log`` receiver: the files, how to read them, and the operators."""

    include: ReadPath[list[str]] = msgspec.field(default_factory=list)
    exclude: list[str] = msgspec.field(default_factory=list)
    exclude_older_than: Duration = Duration(0)
    ordering_criteria: Ordering = Ordering()
    include_file_name: bool = True
    include_file_path: bool = False
    include_file_name_resolved: bool = False
    include_file_path_resolved: bool = False
    include_file_owner_name: bool = False
    include_file_owner_group_name: bool = False
    include_file_permissions: bool = False
    include_file_record_number: bool = False
    include_file_record_offset: bool = False
    poll_interval: Duration = Duration(0.2)
    max_concurrent_files: int = 1024
    max_batches: int = 0
    start_at: Literal["end", "beginning"] = "end"
    fingerprint_size: ByteSize = ByteSize(1000)
    initial_buffer_size: ByteSize = ByteSize(16 << 10)
    max_log_size: ByteSize = ByteSize(1 << 20)
    max_log_size_behavior: Literal["split", "truncate"] = "split"
    encoding: str = "utf-8"
    multiline: Multiline = Multiline()
    preserve_leading_whitespaces: bool = False
    preserve_trailing_whitespaces: bool = False
    force_flush_period: Duration = Duration(0.5)
    header: Header | None = None
    delete_after_read: bool = False
    compression: Literal["", "gzip", "auto"] = ""
    polls_to_archive: int = 0
    acquire_fs_lock: bool = False
    file_cache_advise: bool = False
    on_truncate: Literal["ignore", "read_whole_file", "read_new"] = "ignore"
    skip_unmodified_files: bool = False
    attributes: dict[str, str] = msgspec.field(default_factory=dict)
    resource: dict[str, str] = msgspec.field(default_factory=dict)
    operators: Operators = msgspec.field(default_factory=list)
    storage: str | None = None
    retry_on_failure: RetryConfig = RetryConfig(
        enabled=False, initial_interval=Duration(1), max_interval=Duration(30), max_elapsed_time=Duration(300)
    )

    def __post_init__(self) -> None:
        self.criteria.check()
        if self.fingerprint_size < LEAST_FINGERPRINT:
            raise ValueError(f"'fingerprint_size' must be at least {LEAST_FINGERPRINT} bytes")
        for name in ("max_log_size", "poll_interval", "max_concurrent_files"):
            if getattr(self, name) <= 0:
                raise ValueError(f"'{name}' must be positive")
        if self.max_batches < 0:
            raise ValueError("'max_batches' must not be negative")
        if self.start_at == "end":
            if self.delete_after_read:
                raise ValueError("'delete_after_read' cannot be used with 'start_at: end'")
            if self.header is not None:
                raise ValueError("'header' cannot be specified with 'start_at: end'")
        self.splitter()
        LogPipeline(self.operators, logging.getLogger("sextant.telemetry.receivers.file_log.config"), warns=False)
        for value in (*self.attributes.values(), *self.resource.values()):
            template(value)

    @property
    def criteria(self) -> Criteria:
        return Criteria(self.include, self.exclude, self.exclude_older_than, self.ordering_criteria)

    def splitter(self) -> Splitter:
        """Return the record splitter.

        Raises:
            ValueError: the encoding is unknown.

        """
        return Splitter(
            self.encoding,
            self.multiline,
            keeps_leading=self.preserve_leading_whitespaces,
            keeps_trailing=self.preserve_trailing_whitespaces,
        )
