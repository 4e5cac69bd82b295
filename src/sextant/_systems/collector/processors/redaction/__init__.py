"""The ``redaction`` processor, which removes disallowed attributes and masks sensitive values."""
