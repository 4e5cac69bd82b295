"""Plain and slow implementations, on protobuf's objects, that the fast ones are compared with."""
