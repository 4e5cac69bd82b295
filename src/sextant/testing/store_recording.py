"""Records a store's writes and watches."""

from sextant._tools.testkit.store_recording import EVERYTHING, RecordedWatch, RecordingEngine, is_verifying

__all__ = ["EVERYTHING", "RecordedWatch", "RecordingEngine", "is_verifying"]
