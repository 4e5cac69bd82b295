"""The cluster's certificate authority and the certificates that it issues.

Everything is in one directory (mode 0700), private keys have mode 0600, and files are written atomically. A certificate
is renewed when a fifth of its lifetime is left or its names or CA change. This package does not write kubeconfigs, sign
CSRs or revoke certificates. Upstream counterpart: kubeadm's certificate phase.
"""
