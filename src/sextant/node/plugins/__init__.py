"""Programs that extend a node over unix sockets, as they extend a kubelet: device plug-ins and CSI drivers."""
