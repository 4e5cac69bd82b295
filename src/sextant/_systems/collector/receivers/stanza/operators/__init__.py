"""The stanza operators, registered by their ``type`` names."""
