"""Applies to the OCI spec what a pod cannot express. Upstream counterpart: moby's ``daemon/oci_linux.go``."""
