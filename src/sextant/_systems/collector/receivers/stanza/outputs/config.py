"""The settings of the output operators, and who may use them."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Annotated, Any, Final

from sextant._shared.foundation.path_access import Content, OutputFile
from sextant._systems.collector.receivers.stanza.operators.config import OperatorConfig
from sextant._systems.collector.receivers.stanza.tolerance import tolerate

_IS_FROM_ANNOTATIONS: Final = ContextVar("is_from_annotations", default=False)


@contextmanager
def from_annotations() -> Iterator[None]:
    """Refuse the output operators in settings that are decoded within the block: a pod must not write host files."""
    token = _IS_FROM_ANNOTATIONS.set(True)
    try:
        yield
    finally:
        _IS_FROM_ANNOTATIONS.reset(token)


class OutputConfig(OperatorConfig, frozen=True):
    """Configuration of the ``stdout`` operator."""

    def __post_init__(self) -> None:
        if _IS_FROM_ANNOTATIONS.get():
            raise ValueError(f"an annotation may not use the operator {self.type}")
        if self.if_ or self.output:
            tolerate("every record is written and ends here, whatever 'if' and 'output' say")


class FileOutputConfig(OutputConfig, frozen=True):
    """Configuration of the ``file_output`` operator."""

    path: OutputFile[str] = ""
    format: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.path:
            raise ValueError("must provide a path to output to")


Operators = Annotated[list[dict[str, Any]], Content(FileOutputConfig)]
"""The type of a receiver's list of operators. It lets a confined collector write the files that they name."""
