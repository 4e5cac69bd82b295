"""Protobuf's wire format, read and written in place by compiled decoders and encoders."""
