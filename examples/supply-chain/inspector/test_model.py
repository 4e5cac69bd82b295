from onnxruntime import InferenceSession

from camera import frame
from model import build


def test_only_scratched_frames_are_reported() -> None:
    session = InferenceSession(build())
    assert [n for n in range(25) if session.run(None, {"frame": frame(n)})[0][0]] == [0, 10, 20]
