"""Datagram and stream servers for receivers of raw socket protocols."""
