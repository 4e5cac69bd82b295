"""The parts of the remote write receiver that the remote read client shares."""
