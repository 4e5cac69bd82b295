"""Container processes (tasks): the OCI runtime that creates them, and the pod monitor (shim) that is their parent."""
