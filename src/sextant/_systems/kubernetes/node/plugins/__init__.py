"""Kubelet plug-ins over Unix sockets: device plug-ins and CSI drivers."""
