"""Earlier releases' translation of decoded OTLP messages. Today's is ``prometheus._otlp``, which reads their bytes."""
