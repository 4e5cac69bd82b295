"""The ``container`` operator, which parses the log file formats of Docker, containerd and CRI-O."""

import logging
from datetime import UTC
from typing import Any, Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.functions.strptime import strptime_layout
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.fields import MISSING, Field
from sextant._systems.collector.receivers.stanza.operators.base import Operator, OperatorError
from sextant._systems.collector.receivers.stanza.operators.config import RecombineConfig
from sextant._systems.collector.receivers.stanza.operators.parser_config import ContainerConfig
from sextant._systems.collector.receivers.stanza.operators.parsers import ParserOperator
from sextant._systems.collector.receivers.stanza.operators.routing import Recombine
from sextant._systems.collector.receivers.stanza.operators.standard import parse_json, text_of
from sextant._systems.collector.receivers.stanza.times import LayoutReader

_PATH: Final = Regex(
    r".*[/\\](?P<namespace>[^_/\\]+)_(?P<pod>[^_/\\]+)_(?P<uid>[a-f0-9-]+)[/\\](?P<container>[^._/\\]+)[/\\]"
    r"(?P<restart_count>\d+)\.log(\.\d{8}-\d{6})?"
)
_RESOURCE: Final = {
    "namespace": "k8s.namespace.name",
    "pod": "k8s.pod.name",
    "uid": "k8s.pod.uid",
    "container": "k8s.container.name",
    "restart_count": "k8s.container.restart_count",
}
_FILE: Final = "log.file.path"


class Container(ParserOperator):
    """The ``container`` operator: parses time, stream and message, and recombines partial lines."""

    def __init__(self, config: ContainerConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._format: str = config.format
        self._reads_path = config.add_metadata_from_filepath
        self._is_docker = False
        """The format of the last entry."""
        self._path = ""
        self._metadata: dict[str, Any] | None = None
        """What ``_path``, the last entry's, says of its container."""
        self._time = LayoutReader(strptime_layout("%Y-%m-%dT%H:%M:%S%j"), UTC, {})
        parts = RecombineConfig(
            type="recombine",
            id=f"{config.name}-parts",
            is_last_entry='attributes.logtag == "F"',
            combine_field=Field("body"),
            combine_with="",
            max_log_size=config.max_log_size,
            max_batch_size=0,
            max_unmatched_batch_size=0,
        )
        self._parts = Recombine(parts, logger)
        self._parts.outputs = [_Out(self, parts)]

    def process(self, entry: Entry, now: int) -> None:
        try:
            applies = self.applies(entry)
            if applies:
                entry = self.change(entry, now)
        except Exception as error:  # noqa: BLE001 - whatever it is, on_error decides
            self.fail(entry, now, error)
            return
        tag = entry.attributes.get("logtag") if applies and not self._is_docker else None
        if tag is None:
            self.send(entry, now)
        else:
            self._parts.combine(entry, now, is_match=tag == "F")

    def parse(self, value: Any) -> Any:
        text = text_of(value, "container logs")
        self._is_docker = self._format == "docker" or (not self._format and text.startswith("{"))
        if self._is_docker:
            try:
                found = parse_json(text)
            except (ValueError, RecursionError) as error:
                raise OperatorError(f"failed to process the docker log: {error}") from error
            if not isinstance(found, dict):
                raise OperatorError("failed to process the docker log: it is no object")
            return found
        parts = text.split(" ", 3)
        if len(parts) < 3 or parts[1] not in {"stdout", "stderr"}:
            raise OperatorError("failed to detect a valid container log format")
        return {"time": parts[0], "stream": parts[1], "logtag": parts[2], "log": parts[3] if len(parts) > 3 else ""}

    def finish(self, entry: Entry, now: int) -> None:
        attributes = entry.attributes
        try:
            entry.time = self._time.read(attributes.get("time"), now)
            del attributes["time"]
            entry.body = attributes.pop("log")
            attributes["log.iostream"] = attributes.pop("stream")
        except ValueError as error:
            raise OperatorError(f"failed to parse time: {error}") from error
        except KeyError as missing:
            raise OperatorError(f"move: field {missing.args[0]} does not exist") from missing
        if self._reads_path:
            self._read_path(entry)
        super().finish(entry, now)

    def _read_path(self, entry: Entry) -> None:
        path = entry.attributes.get(_FILE, MISSING)
        if path is MISSING:
            raise OperatorError(
                f"operator '{self.name}' has 'add_metadata_from_filepath' enabled, but the log record attribute"
                f" '{_FILE}' is missing. Perhaps enable the 'include_file_path' option?"
            )
        if str(path) != self._path:
            self._path = str(path)
            found = _PATH.named_groups(self._path)
            self._metadata = None if found is None else {key: found[name] for name, key in _RESOURCE.items()}
        if self._metadata is None:
            raise OperatorError("failed to detect a valid log path")
        entry.resource.update(self._metadata)

    def flush(self, now: int, *, is_end: bool = False) -> None:
        self._parts.flush(now, is_end=is_end)


class _Out(Operator):
    """Forwards recombined entries to the operator's outputs."""

    def __init__(self, owner: Operator, config: RecombineConfig) -> None:
        super().__init__(config, owner.logger)
        self._owner = owner

    def process(self, entry: Entry, now: int) -> None:
        self._owner.send(entry, now)
