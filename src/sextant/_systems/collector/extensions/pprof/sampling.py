"""A sampling profiler for all threads, with output in the format of ``go tool pprof``."""

import gzip
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_Field = descriptor_pb2.FieldDescriptorProto
_PACKAGE: Final = "sextant.telemetry.pprof"
# name -> fields: (name, number, whether repeated, type of message or "" for a number)
_MESSAGES: Final = {
    "ValueType": [("type", 1, False, ""), ("unit", 2, False, "")],
    "Sample": [("location_id", 1, True, ""), ("value", 2, True, "")],
    "Line": [("function_id", 1, False, ""), ("line", 2, False, "")],
    "Location": [("id", 1, False, ""), ("line", 4, True, "Line")],
    "Function": [
        ("id", 1, False, ""),
        ("name", 2, False, ""),
        ("system_name", 3, False, ""),
        ("filename", 4, False, ""),
    ],
    "Profile": [
        ("sample_type", 1, True, "ValueType"),
        ("sample", 2, True, "Sample"),
        ("location", 4, True, "Location"),
        ("function", 5, True, "Function"),
        ("string_table", 6, True, "string"),
        ("time_nanos", 9, False, ""),
        ("duration_nanos", 10, False, ""),
        ("period_type", 11, False, "ValueType"),
        ("period", 12, False, ""),
    ],
}
type Frame = tuple[str, str, int]
type Stack = tuple[Frame, ...]


def _profile_type() -> Any:
    file = descriptor_pb2.FileDescriptorProto(name="sextant/telemetry/pprof.proto", package=_PACKAGE, syntax="proto3")
    for name, fields in _MESSAGES.items():
        message = file.message_type.add(name=name)
        for field, number, is_many, kind in fields:
            added = message.field.add(name=field, number=number)
            added.label = _Field.LABEL_REPEATED if is_many else _Field.LABEL_OPTIONAL
            added.type = {"": _Field.TYPE_INT64, "string": _Field.TYPE_STRING}.get(kind, _Field.TYPE_MESSAGE)
            if kind in _MESSAGES:
                added.type_name = f".{_PACKAGE}.{kind}"
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{_PACKAGE}.Profile"))


_PROFILE: Final = _profile_type()


class Sampler:
    """Samples the stacks of all other threads 100 times per second, until ``stop``."""

    interval_seconds: Final = 0.01

    def __init__(self) -> None:
        self._stacks: Counter[Stack] = Counter()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run, name="pprof", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> Counter[Stack]:
        """Stop sampling, and return the number of samples of each stack."""
        self._is_over.set()
        self._thread.join()
        return self._stacks

    def _run(self) -> None:
        own, used = threading.get_ident(), time.process_time()
        while not self._is_over.wait(self.interval_seconds):
            before, used = used, time.process_time()
            if used - before < self.interval_seconds / 2:
                continue  # it waited more than it worked
            for thread, frame in sys._current_frames().items():  # noqa: SLF001 - meant for this
                if thread != own:
                    self._stacks[tuple(_frames(frame))] += 1


def _frames(frame: Any) -> Iterator[Frame]:
    """Yield the function, file and line of each stack frame, innermost first."""
    while frame is not None:
        code = frame.f_code
        yield code.co_qualname, code.co_filename, frame.f_lineno
        frame = frame.f_back


def encode(stacks: Counter[Stack], began: float, seconds: float) -> bytes:
    """Encode sample counts by stack as a CPU profile in pprof's format.

    ``began`` is the profile's start in Unix seconds, and ``seconds`` its duration.
    """
    profile = _PROFILE(time_nanos=round(began * 1e9), duration_nanos=round(seconds * 1e9))
    texts: dict[str, int] = {"": 0}
    functions: dict[tuple[str, str], int] = {}
    locations: dict[Frame, int] = {}

    def text(value: str) -> int:
        return texts.setdefault(value, len(texts))

    def location(frame: Frame) -> int:
        if frame not in locations:
            name, file, line = frame
            if (name, file) not in functions:
                functions[name, file] = len(functions) + 1
                profile.function.add(id=len(functions), name=text(name), system_name=text(name), filename=text(file))
            locations[frame] = len(locations) + 1
            profile.location.add(id=len(locations)).line.add(function_id=functions[name, file], line=line)
        return locations[frame]

    period = round(Sampler.interval_seconds * 1e9)
    profile.sample_type.add(type=text("samples"), unit=text("count"))
    profile.sample_type.add(type=text("cpu"), unit=text("nanoseconds"))
    profile.period_type.type, profile.period_type.unit, profile.period = text("cpu"), text("nanoseconds"), period
    for stack, count in stacks.items():
        profile.sample.add(location_id=[location(frame) for frame in stack], value=[count, count * period])
    profile.string_table.extend(texts)
    return gzip.compress(profile.SerializeToString(), 1)
